//! `mz-wasm-sink inspect`.

use clap::Args;
use mz_sink_http::HttpClient;
use mz_sink_runtime::capabilities::CAPABILITIES;
use mz_sink_runtime::spec::is_leased;
use mz_sink_runtime::{Builtin, Failure, fetch, load};
use mz_sink_sandbox::{Capability, Inspection, SinkComponent, describe_wasi};
use mz_sink_supervisor::locate;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::commands::chosen::Scope;
use crate::commands::runtime::block_on;
use crate::commands::{component, settings};
use crate::config::{self, ComponentPlace, Config};
use crate::output::{self, one_line};

/// How many exports are listed at most. A sink needs no more than three.
const EXPORTS: usize = 50;

/// Arguments of `inspect`.
#[derive(Args)]
pub struct Arguments {
    #[arg(value_name = "SINK", help = component::HELP, conflicts_with = "sink", value_parser = component::argument())]
    component: Option<ComponentPlace>,
    #[command(flatten)]
    scope: Scope,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

/// Shows a component.
///
/// # Errors
/// When it cannot be loaded, the configuration cannot be read, or the schema of its settings cannot
/// be used. In the last case the component is shown nevertheless.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let is_component = |place: &ComponentPlace| match locate::as_name(place) {
        Some(name) => Builtin::named(name).is_some(),
        None => locate::as_config_file(place).is_none(),
    };
    let (place, config) = match &arguments.component {
        Some(place) if arguments.scope.is_empty() && is_component(place) => (place.clone(), None),
        named => {
            let sink = arguments.scope.find(named.as_ref())?;
            (sink.component()?, Some(sink.config))
        }
    };
    let (file, _temporary) = block_on(fetch::scoped(&place, config.as_ref()))?;
    let component = load::component_only(&file, config.as_ref())?;
    let inspection = ask(&component)?;
    if arguments.json {
        let json = as_json(&inspection, config.as_ref());
        output::print(&output::json(&format!("{json}\n")))?;
    } else {
        output::print(&as_text(&inspection, config.as_ref()))?;
    }
    check_schema(&inspection)
}

/// Checks that a host could use the schema of the sink's settings.
///
/// # Errors
/// When it could not.
pub(super) fn check_schema(inspection: &Inspection) -> Result<(), Failure> {
    config::check_schema(&inspection.config_schema)
        .map_err(|e| Failure::usage("component", e.message()))
}

/// Asks a component what it is.
///
/// # Errors
/// When it does not answer.
pub(super) fn ask(component: &SinkComponent) -> Result<Inspection, Failure> {
    let runtime = Runtime::new().map_err(|e| Failure::failed("runtime", e.to_string()))?;
    runtime
        .block_on(component.inspect())
        .map_err(|e| Failure::usage("component", e.message()))
}

/// One import as a permission.
#[derive(serde::Serialize)]
struct Permission<'a> {
    import: &'a str,
    allows: &'static str,
    /// What the configuration grants; `None` when it needs no grant.
    granted: Option<Vec<String>>,
    /// Whether the sink needs the import only with some settings.
    #[serde(skip)]
    is_optional: bool,
}

fn permissions<'a>(inspection: &'a Inspection, config: Option<&Config>) -> Vec<Permission<'a>> {
    inspection
        .imports
        .iter()
        // This interface has only types, so there is nothing to grant.
        .filter(|import| !import.starts_with("materialize:sink/types@"))
        .filter(|import| !import.starts_with("wasi:http/types@"))
        .map(|import| {
            let name = import.split(['/', '@']).nth(1).unwrap_or(import);
            let allows = match name {
                "changes" => "read the rows of a batch",
                "log" => "write log lines (rate-limited)",
                "clock" => "read the time",
                "random" => "get random bytes",
                _ => CAPABILITIES.describe(import).unwrap_or("unknown"),
            };
            let allows = describe_wasi(import).unwrap_or(allows);
            let granted = if HttpClient::provides(import) {
                config.map(HttpClient::granted)
            } else {
                None
            };
            Permission {
                import,
                allows,
                granted,
                is_optional: (inspection.declaration.optional_capabilities.iter())
                    .any(|optional| optional == name),
            }
        })
        .collect()
}

fn as_text(inspection: &Inspection, config: Option<&Config>) -> String {
    let mut text = format!(
        "{} {}\n  digest     {}\n  size       {} bytes\n  contract   materialize:sink@{}\n  \
         guarantee  {}\n  envelope   {}{}\n\npermissions\n",
        one_line(&inspection.name),
        one_line(&inspection.version),
        inspection.digest,
        inspection.size,
        inspection.wit_version,
        if is_leased(inspection) {
            "leased".into()
        } else {
            word(json!(inspection.guarantee))
        },
        word(json!(inspection.envelope)),
        if inspection.netted { ", netted" } else { "" },
    );
    text += &permissions_text(inspection, config);
    if !inspection.exports.is_empty() {
        let shown = &inspection.exports[..inspection.exports.len().min(EXPORTS)];
        text += &format!("\nexports\n  {}\n", shown.join("\n  "));
        match inspection.exports.len() - shown.len() {
            0 => {}
            more => text += &format!("  and {more} more\n"),
        }
    }
    text += &columns_text(inspection);
    let schema: serde_json::Value =
        serde_json::from_str(&inspection.config_schema).unwrap_or_default();
    text += "\nsettings in [sink]\n";
    text + &settings::list(&schema)
}

/// The declared columns. [`check_schema`] reports an invalid declaration.
fn columns_text(inspection: &Inspection) -> String {
    let declaration = mz_sink_runtime::declared_columns::of(inspection).unwrap_or_default();
    let mut text = String::new();
    for view in declaration
        .iter()
        .flat_map(|declaration| &declaration.views)
    {
        text += &format!(
            "\ncolumns of {}\n",
            one_line(view.name.as_deref().unwrap_or("every view"))
        );
        for column in &view.columns {
            let constraint = if column.nullable { "" } else { " not null" };
            text += &format!(
                "  {} {}{constraint}\n",
                one_line(&column.name),
                one_line(&column.sql_type)
            );
        }
    }
    text
}

/// What the component may ask for, a line each, and what is granted of it.
pub(super) fn permissions_text(inspection: &Inspection, config: Option<&Config>) -> String {
    let mut text = String::new();
    let mut permissions = permissions(inspection, config);
    // Standard toolchains import about 25 WASI interfaces, so each package gets one line.
    for permission in &mut permissions {
        if describe_wasi(permission.import).is_some() {
            permission.import = permission.import.split('/').next().unwrap_or_default();
        }
    }
    permissions.dedup_by_key(|permission| permission.import);
    for permission in permissions {
        text += &format!("  {:<34} {}\n", permission.import, permission.allows);
        match permission.granted {
            Some(granted) if granted.is_empty() && permission.is_optional => {
                text += "      not granted; the sink needs it only with some settings\n";
            }
            Some(granted) if granted.is_empty() => {
                text += "      missing: nothing is granted; add `http = [\"https://...\"]` in [grants]\n";
            }
            Some(granted) => text += &format!("      granted: {}\n", granted.join(", ")),
            None => {}
        }
    }
    text
}

/// The name that the contract has for a case of an enum.
fn word(value: serde_json::Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn as_json(inspection: &Inspection, config: Option<&Config>) -> serde_json::Value {
    json!({
        "name": inspection.name,
        "version": inspection.version,
        "digest": inspection.digest,
        "size": inspection.size,
        "contract": format!("materialize:sink@{}", inspection.wit_version),
        "guarantee": inspection.guarantee,
        "leased": is_leased(inspection),
        "envelope": inspection.envelope,
        "netted": inspection.netted,
        "permissions": permissions(inspection, config),
        "exports": inspection.exports,
        "config_schema": serde_json::from_str::<serde_json::Value>(&inspection.config_schema).ok(),
    })
}
