//! `mz-wasm-sink plan`: what `serve` does with a directory, and what would change with another one.

use std::path::{Path, PathBuf};

use clap::Args;
use mz_sink_message::plural::counted;
use mz_sink_runtime::Failure;
use mz_sink_supervisor::plan::{self, Change, Comparison};
use mz_sink_supervisor::{read_directory, watch_connections};
use serde_json::{Value, json};

use crate::commands::runtime::block_on;
use crate::config::tenants::{Listing, Origin, TenantSink};
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};

/// Arguments of `plan`.
#[derive(Args)]
pub struct Arguments {
    /// The `serve` configuration directory, with `tenants`, `sinks` and optionally `serve.toml`.
    #[arg(long)]
    config_dir: PathBuf,
    /// Show what would change if this directory's files were applied.
    #[arg(long, value_name = "DIRECTORY")]
    from: Option<PathBuf>,
    /// Write the plan to a file for `apply`.
    #[arg(long, value_name = "FILE", requires = "from")]
    out: Option<PathBuf>,
    /// Show all settings of this sink, and where each comes from.
    #[arg(long, value_name = "TENANT/NAME", conflicts_with_all = ["from", "json"])]
    explain: Option<String>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

impl Arguments {
    /// Formats one line of the output: `fields` with `--json`, and otherwise `text`.
    fn line(&self, fields: &Value, text: &str) -> String {
        if self.json {
            return format!("{fields}\n");
        }
        one_line(text) + "\n"
    }
}

/// Prints all sinks, those that would change, or the settings of one.
///
/// # Errors
/// With exit code 1 when a file has a mistake, and 2 when a directory cannot be used.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let listing = read_directory(&arguments.config_dir, None)?;
    if let Some(wanted) = &arguments.explain {
        return explain(find(&listing, wanted)?);
    }
    match &arguments.from {
        Some(from) => compare(arguments, &listing, from),
        None => show(arguments, &listing),
    }
}

/// A sink by its name, `TENANT/NAME`.
///
/// # Errors
/// When there is none, or its file has a mistake.
fn find<'a>(listing: &'a Listing, wanted: &str) -> Result<&'a TenantSink, Failure> {
    let mut sinks = listing.sinks.iter();
    match sinks.find(|(name, _)| name.to_string() == wanted) {
        Some((_, Ok(sink))) => Ok(sink),
        Some((_, Err(error))) => Err(Failure::failed("config", error.message())),
        None => Err(
            Failure::usage("arguments", format!("there is no sink {wanted}"))
                .advise("`plan` lists them as TENANT/NAME"),
        ),
    }
}

/// Shows all sinks.
fn show(arguments: &Arguments, listing: &Listing) -> Result<(), Failure> {
    let mut text = String::new();
    for (name, sink) in &listing.sinks {
        let Ok(sink) = sink else { continue };
        let views = sink.config.source.views();
        let objects: Vec<_> = views.iter().map(|view| view.object.description()).collect();
        let component = sink.component.to_string();
        let watches = watch_connections(sink);
        let fields = json!({
            "sink": name.to_string(),
            "enabled": sink.enabled,
            "objects": objects,
            "component": component,
            "watch_connections": watches,
        });
        let off = if sink.enabled { "" } else { " (disabled)" };
        let mut line = format!("{name}: {} with {component}{off}", objects.join(", "));
        if sink.enabled && watches > 0 {
            let connections = counted(watches, "connection", "connections");
            line.push_str(&format!("; up to {connections} for key watches"));
        }
        text += &arguments.line(&fields, &line);
    }
    let (errors, found) = block_on(plan::review(listing))?;
    finish(arguments, text + &warnings(arguments, &found), &errors)
}

/// Shows the sinks that would change, and writes the plan if nothing speaks against it.
fn compare(arguments: &Arguments, now: &Listing, from: &Path) -> Result<(), Failure> {
    let comparing = plan::compare(&arguments.config_dir, now, from);
    let (comparison, found) = block_on(comparing)?;
    let mut text = String::new();
    for (name, change) in &comparison.changes {
        let effects = comparison
            .effects
            .get(name)
            .filter(|effects| !effects.is_empty());
        if arguments.json {
            let mut line = change.json(name);
            line["effects"] = json!(effects);
            text.push_str(&format!("{line}\n"));
        } else {
            text.push_str(&change.text(name));
            for effect in effects.into_iter().flatten() {
                text.push_str(&format!("    {}\n", one_line(effect)));
            }
        }
    }
    text += &warnings(arguments, &found);
    if !arguments.json {
        if comparison.plan.needs_restart() {
            text.push_str("~ serve.toml: restart `serve` afterwards\n");
        }
        text.push_str(&summary(&comparison));
    }
    finish(arguments, text, &comparison.errors)?;
    match &arguments.out {
        Some(path) => comparison.plan.canonicalize()?.write(path),
        None => Ok(()),
    }
}

fn summary(Comparison { changes, sinks, .. }: &Comparison) -> String {
    let count = |is: fn(&Change) -> bool| changes.values().filter(|change| is(change)).count();
    let added = count(|change| matches!(change, Change::Added));
    let changed = count(|change| matches!(change, Change::Changed { .. }));
    let removed = count(|change| matches!(change, Change::Removed));
    let same = sinks.saturating_sub(added + changed);
    format!("{added} to add, {changed} to change, {removed} to remove, {same} unchanged\n")
}

fn warnings(arguments: &Arguments, warnings: &[String]) -> String {
    let line = |warning| {
        arguments.line(
            &json!({ "warning": warning }),
            &format!("warning: {warning}"),
        )
    };
    warnings.iter().map(line).collect()
}

fn finish(arguments: &Arguments, mut text: String, errors: &[String]) -> Result<(), Failure> {
    for error in errors {
        text += &arguments.line(&json!({ "mistake": error }), &format!("! {error}"));
    }
    output::print(&text)?;
    if errors.is_empty() {
        return Ok(());
    }
    let count = counted(errors.len(), "error", "errors");
    Err(Failure::failed("config", format!("found {count}")).advise("see above"))
}

fn explain(sink: &TenantSink) -> Result<(), Failure> {
    let mut text = String::new();
    for setting in &sink.settings() {
        let origin = match &setting.origin {
            Origin::Default => "default".to_owned(),
            Origin::File(path) => path.display().to_string(),
        };
        let line = format!("{} = {}  # {origin}", setting.name, setting.value);
        text.push_str(&format!("{}\n", one_line(&line)));
    }
    output::print(&text)
}
