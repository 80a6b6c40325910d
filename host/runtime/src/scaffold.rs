//! Derives a sink's configuration from source objects and a target address.
//!
//! ```text
//!  --from, --to ─> Scaffold ─┬─> Draft + Overrides (--set, --secret, --allow) ─> Configured
//!                    a file ─┘
//! ```
//!
//! `run --from` and `init` derive the same sink id, so either continues from the other's
//! checkpoint.

mod assignment;
mod catalog;
mod changed_sink;
mod declaration;
mod draft;
mod earlier_keys;
mod grants;
mod key_flag;
mod missing;
mod names;
mod other_rows;
mod overrides;
mod request;
mod source;
#[cfg(test)]
mod tests;
mod value_form;

use std::path::Path;

use mz_sink_builtins::{Builtin, Preset, Protocol, TargetError};
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_core::evolution::address;
use mz_sink_message::Message;
use mz_sink_sandbox::Inspection;
use sha2::{Digest, Sha256};
use toml::{Table, Value};

use crate::dead_letters::keep_by_default;
use crate::escape::one_line;
use crate::failure::Failure;
use crate::load;
use declaration::TargetSetting;
use source::View;

pub use source::SourceObject;
pub use {
    draft::{Configured, load_with},
    key_flag::split_key,
    missing::missing_settings,
    overrides::Overrides,
    request::Request,
};

const URL: &str = "MATERIALIZE_URL";
const PASSWORD: &str = "MATERIALIZE_PASSWORD";

/// The longest object name that is used unchanged for an index or a namespace.
const MAX_NAME_LEN: usize = 40;

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn bad_flag(message: impl Into<Message>) -> Failure {
    Failure::usage("arguments", message)
}

fn bad_target(error: &TargetError, example: &str) -> Failure {
    bad_flag(format!("--to {error}")).advise(format!("for example, --to {example}"))
}

/// Returns the comment that starts a generated configuration file for `component`.
pub fn header(component: &ComponentPlace) -> String {
    let name = one_line(component.to_string().trim_start_matches("builtin:"));
    format!("# Connects to {URL}. More settings: mz-wasm-sink example-config {name}\n")
}

/// A configuration that is derived from source objects and a target address.
pub struct Scaffold {
    /// The derived sink id. It depends only on the sink's name and on the object's full name or the
    /// query's name. For an event sink, it also depends on where the events are sent.
    pub sink_id: String,
    /// The object's full name.
    pub object: String,
    /// The key columns.
    pub key: Vec<String>,
    /// The settings for the target.
    pub preset: Preset,
    component: ComponentPlace,
    /// The declarations of a custom component, or `None` for a built-in sink.
    declaration: Option<TargetSetting>,
    views: Vec<View>,
}

impl Scaffold {
    /// Derives the configuration that writes `source` to `target`. An empty `key` is inferred,
    /// except that the key of a view with at most one row is left to the worker.
    ///
    /// # Errors
    /// Returns an error if the key or the target cannot be used.
    pub fn new(
        sink: &'static Builtin,
        source: &SourceObject,
        key: &[String],
        target: &str,
    ) -> Result<Self, Failure> {
        let key = if key.is_empty() && source.resolved.has_at_most_one_row() {
            Vec::new()
        } else {
            source.key(key)?
        };
        Self::of_builtin(sink, vec![source.view(key)], target)
    }

    /// Creates a configuration with example values.
    ///
    /// # Errors
    /// Returns an error if the sink refuses its own example.
    pub fn example(sink: &'static Builtin) -> Result<Self, Failure> {
        Self::of_builtin(sink, vec![View::example()], sink.example_target)
    }

    /// Like [`Self::example`], but for a component that is not built in.
    pub fn example_of(
        component: &ComponentPlace,
        inspection: &Inspection,
    ) -> Result<Self, Failure> {
        let target = declaration::expected_protocol(inspection).example();
        Self::of_component(
            component.clone(),
            Some(inspection),
            vec![View::example()],
            target,
        )
    }

    fn of_builtin(sink: &'static Builtin, views: Vec<View>, target: &str) -> Result<Self, Failure> {
        let preset = sink.preset_in(target, &portable_name(&views[0].full_name[2]), &variable);
        let preset = preset.map_err(|error| bad_target(&error, sink.example_target))?;
        let receiver = preset.receiver.as_deref().unwrap_or_default();
        Ok(Self {
            sink_id: sink_id(&views[0], sink.name, receiver),
            object: views[0].label(),
            key: views[0].key.clone(),
            component: ComponentPlace::File(sink.path()),
            declaration: None,
            preset,
            views,
        })
    }

    /// Derives the configuration for a custom component. Without `inspection`, the result is
    /// incomplete and can only be used to load the component.
    fn of_component(
        component: ComponentPlace,
        inspection: Option<&Inspection>,
        views: Vec<View>,
        target: &str,
    ) -> Result<Self, Failure> {
        let protocol = Protocol::of(target);
        let preset = protocol.preset(target, &|name| variable(name).is_some());
        let mut preset = preset.map_err(|error| {
            let failure = bad_target(&error, protocol.example());
            if protocol == Protocol::Http && target.contains("://") && !target.starts_with("http") {
                failure.advise(load::OTHER_PROTOCOLS)
            } else {
                failure
            }
        })?;
        let (value, location) = if protocol == Protocol::Http {
            grants::check_url("--to", &preset.grant)?;
            (target, address(target))
        } else {
            ("main", database_location(&preset.grant))
        };
        let declaration = inspection.map(|inspection| TargetSetting::read(inspection, protocol));
        let declaration = declaration.transpose()?.unwrap_or_default();
        let setting = declaration.setting.clone();
        let settings = Table::from_iter(setting.map(|setting| (setting, value.into())));
        preset.tables += &format!("\n[sink]\n{settings}");

        let mut name = declaration.name.to_ascii_lowercase();
        name.retain(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        name.truncate(MAX_NAME_LEN);
        let destination = format!("\0{location}\0{}", declaration.name);
        preset.receiver = (declaration.is_leased || declaration.sends_events).then_some(location);
        Ok(Self {
            sink_id: sink_id(&views[0], &name, &destination),
            object: views[0].label(),
            key: views[0].key.clone(),
            component,
            declaration: Some(declaration),
            preset,
            views,
        })
    }

    /// Renders the configuration as TOML, for a run without a file. The result contains no
    /// password.
    pub fn toml(&self) -> String {
        let line = |key: &str, value: &str| format!("{key} = {}\n", Value::from(value));
        let mut text = line("sink_id", &self.sink_id);
        let key = match self.component {
            ComponentPlace::File(_) => "component.file",
            ComponentPlace::Image(_) => "component.image",
        };
        text += &line(key, &self.component.to_string());
        if variable(PASSWORD).is_some() {
            text += &line("materialize.password_env", PASSWORD);
        }
        if self.preset.receiver.is_some() {
            text += &line(
                "checkpoint.store",
                &format!("file:{}.checkpoint", self.sink_id),
            );
        }
        // Mark the checkpoint store as optional for an event sink. Such a sink may store its own
        // checkpoint, and the host cannot tell until the first write.
        if let Some(declaration) = &self.declaration
            && declaration.sends_events
        {
            text += "checkpoint.optional = true\n";
        }
        for view in &self.views {
            let (section, object, key) = match self.views.len() {
                1 => ("[source]", self.object.clone(), &self.key),
                _ => ("[[source.views]]", view.label(), &view.key),
            };
            let origin = match &view.sql {
                Some(sql) => line("query", sql) + &line("name", &view.full_name[2]),
                None => line("object", &object),
            };
            text += &format!("\n{section}\n{origin}");
            if !key.is_empty() {
                text += &format!("key = {}\n", Value::from(key.clone()));
            }
        }
        format!("{text}\n{}", self.preset.tables)
    }

    /// Renders the configuration as the content of a file: a header comment and [`Self::toml`].
    pub fn file(&self) -> String {
        header(&self.component) + &self.toml()
    }

    /// Parses `text`, the output of [`Self::toml`] or [`Self::file`], as if it were read from
    /// `path`. The credential from the target URL is supplied in place of its environment variable.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid.
    pub fn parse(&self, text: &str, path: &Path) -> Result<Config, Failure> {
        let env = |name: &str| match &self.preset.credential {
            Some((variable, value)) if *variable == name => Some(value.clone()),
            _ => variable(name),
        };
        let mut config = Config::parse(text, path, env)?;
        keep_by_default(&mut config);
        Ok(config)
    }
}

/// Derives a sink id from the view, the sink's name and the target. Checkpoints are stored under
/// this id, so the derivation must never change.
fn sink_id(view: &View, sink: &str, target: &str) -> String {
    let digest = short_digest(&(source::quoted(&view.full_name) + target));
    format!("{}-{sink}-{digest}", portable_name(&view.full_name[2]))
}

/// Strips the login from a database URL, and all options except those for the host, port and
/// database. The stripped parts can change while the target stays the same.
fn database_location(url: &str) -> String {
    let (server, query) = url.split_once('?').unwrap_or((url, ""));
    let locates = |pair: &&str| {
        ["host", "port", "db"]
            .iter()
            .any(|prefix| pair.starts_with(prefix))
    };
    address(server) + &query.split('&').filter(locates).collect::<String>()
}

/// Converts `name` to a form that every target accepts. If that changes the name, a digest is
/// appended so that different names stay distinct.
fn portable_name(name: &str) -> String {
    let mut portable = name.to_ascii_lowercase();
    portable.retain(|c| c.is_ascii_alphanumeric() || c == '_');
    portable.truncate(MAX_NAME_LEN);
    match portable.trim_start_matches('_') {
        "" => short_digest(name),
        same if same == name => name.into(),
        changed => format!("{changed}_{}", short_digest(name)),
    }
}

fn short_digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..4])
}
