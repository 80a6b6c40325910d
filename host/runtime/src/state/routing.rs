//! Finds the settings that select a sink's rows or name their destination, as opposed to those that
//! tune it.
//!
//! A checkpoint records the candidates, which depend on the settings' names and values. The
//! component's schema exempts some of them only when two commands are compared, so that an upgrade
//! of the component is not mistaken for a changed command.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use mz_sink_config::Config;
use mz_sink_core::catalog::ObjectRef;
use mz_sink_core::declaration::{Affects, Declaration};
use mz_sink_core::evolution::address;
use mz_sink_core::owner::{Routing, SettingDigests};
use serde_json::{Value, json};

use super::address::{LOCATION_SETTINGS, RECEIVER_SETTINGS, digest};

pub(super) const QUERY: &str = "source.query";
pub(super) const OBJECT: &str = "source.object";

/// The conventional settings that select an event sink's rows, or the destination of its deletes.
/// They count even with `"mz:affects": "nothing"`, which an event sink declares to keep an
/// interrupted snapshot.
const EVENT_SELECTORS: [&str; 4] = ["delete", "deletes", "snapshot", "when"];

/// Begins the name under which the value of an event sink's header is recorded.
const HEADER_PREFIX: &str = "sink.headers.";

/// The words of headers that hold a credential, describe the body or trace a run, besides
/// [`CONTENT_WORDS`].
const PLAIN_HEADER_WORDS: [&str; 12] = [
    "accept",
    "content",
    "cookie",
    "correlation",
    "date",
    "key",
    "request",
    "run",
    "signature",
    "timestamp",
    "trace",
    "traceparent",
];

/// The last words of the names of settings that filter rows.
const FILTER_WORDS: [&str; 4] = ["condition", "filter", "when", "where"];

/// The last words that name a destination, besides those that [`super::address`] knows.
const DESTINATION_WORDS: [&str; 6] = ["collection", "group", "id", "list", "prefix", "url"];

/// The last words that name a server. A keyed sink can reach its target at a new address.
const SERVER_WORDS: [&str; 7] = [
    "address",
    "connection",
    "database",
    "endpoint",
    "host",
    "port",
    "region",
];

/// The words of settings that hold a credential, or describe a request or its response.
const CONTENT_WORDS: [&str; 14] = [
    "auth",
    "authorization",
    "body",
    "credentials",
    "failure",
    "header",
    "headers",
    "password",
    "results",
    "secret",
    "signing",
    "statuses",
    "template",
    "token",
];

/// The words of settings that tune a sink with a string.
const TUNING_WORDS: [&str; 18] = [
    "agent",
    "backoff",
    "batch",
    "compression",
    "concurrency",
    "consistency",
    "encoding",
    "format",
    "level",
    "log",
    "method",
    "mode",
    "policy",
    "retries",
    "retry",
    "strategy",
    "timeout",
    "version",
];

/// A sink's current routing, and the rules for comparing it with a recorded one.
#[derive(Clone, Debug, Default)]
pub(super) struct Routes {
    pub(super) current: Routing,
    /// The digests of the component's default values, which equal an omitted setting.
    defaults: SettingDigests,
    /// The candidates that only tune the sink, or whose change admission already refuses.
    exempt: BTreeSet<String>,
}

impl Routes {
    pub(super) fn new(
        config: &Config,
        schema: &Value,
        declaration: &Declaration,
        sends_events: bool,
        is_leased: bool,
    ) -> Self {
        let rules = Rules {
            schema,
            declaration,
            sends_events,
            is_leased,
        };
        let mut routes = Self::default();
        for view in config.source.views() {
            let setting = match view.object {
                ObjectRef::Query(_) => QUERY,
                ObjectRef::Named(_) => OBJECT,
            };
            let source = [(setting.into(), digest(&view.object.description()))].into();
            let name = view.name_in_sink().unwrap_or_default();
            routes.current.views.insert(name, source);
        }
        for (name, value) in entries(&config.sink) {
            let mut shared = value.clone();
            // An entry that is named after a view belongs to it, so adding a view changes no other.
            for (view, settings) in &mut routes.current.views {
                let own = shared.as_object_mut().and_then(|table| table.remove(view));
                rules.record(name, &own.unwrap_or_default(), settings);
            }
            rules.record(name, &shared, &mut routes.current.settings);
        }
        for (name, value) in entries(&config.sink["headers"]) {
            if sends_events && may_name_destination(name) {
                let setting = format!("{HEADER_PREFIX}{}", name.to_lowercase());
                routes
                    .current
                    .settings
                    .insert(setting, digest(&value.to_string()));
            }
        }
        for (name, property) in entries(&schema["properties"]) {
            rules.record(name, &property["default"], &mut routes.defaults);
        }
        let declared = entries(&schema["properties"]).map(|(name, _)| name);
        let names = declared.chain(entries(&config.sink).map(|(name, _)| name));
        let exempt = names.filter(|name| rules.is_exempt(name, &config.sink[name]));
        routes.exempt = exempt.map(|name| format!("sink.{name}")).collect();
        routes
    }

    /// Returns the names of the settings that differ from `recorded`, either for the whole sink or
    /// for one of `views`.
    pub(super) fn changed_settings(
        &self,
        recorded: &Routing,
        views: &[String],
    ) -> BTreeSet<String> {
        let of_view = |view| recorded.views.get(view).zip(self.current.views.get(view));
        let shared = (&recorded.settings, &self.current.settings);
        let mut changed = BTreeSet::new();
        for (then, now) in views.iter().filter_map(of_view).chain([shared]) {
            for name in then.keys().chain(now.keys()) {
                let default = self.defaults.get(name);
                let differs = then.get(name).or(default) != now.get(name).or(default);
                // Adding or removing a header tunes a sink, whereas another value can name another tenant.
                let is_in_both = then.contains_key(name) && now.contains_key(name);
                let is_tuning = name.starts_with(HEADER_PREFIX) && !is_in_both;
                if differs && !is_tuning && !self.exempt.contains(name) {
                    changed.insert(name.clone());
                }
            }
        }
        changed
    }
}

/// Returns whether the setting with this full name decides which rows a snapshot has.
pub(super) fn filters_rows(setting: &str) -> bool {
    setting.starts_with("source.") || ends_with(setting, &FILTER_WORDS)
}

/// Classifies a component's settings by its schema and its delivery mode.
struct Rules<'a> {
    schema: &'a Value,
    declaration: &'a Declaration,
    sends_events: bool,
    is_leased: bool,
}

impl Rules<'_> {
    /// Adds the digest of the top-level setting `name`, unless no part of `value` is a candidate.
    fn record(&self, name: &str, value: &Value, digests: &mut SettingDigests) {
        let is_declared = matches!(
            self.declaration.affects(name),
            Some(Affects::Target | Affects::Rows)
        );
        let candidate = match value {
            Value::Number(_) | Value::Bool(_) if is_declared => Some(value.clone()),
            _ if is_declared => self.candidate("id", value),
            _ => self.candidate(name, value),
        };
        if let Some(candidate) = candidate {
            digests.insert(format!("sink.{name}"), digest(&candidate.to_string()));
        }
    }

    /// Returns the parts of a setting's value that may select rows or name a destination.
    fn candidate(&self, name: &str, value: &Value) -> Option<Value> {
        let is_conventional = is_conventional(name);
        let is_tuning = has_word(name, &TUNING_WORDS) && !is_conventional;
        let is_new_address = !self.sends_events && ends_with(name, &SERVER_WORDS);
        if is_content(name) || is_tuning || is_new_address {
            return None;
        }
        match value {
            Value::String(url) if url.contains("://") && !filters_rows(name) => {
                self.sends_events.then(|| address(url).into())
            }
            Value::String(text) if is_conventional || !is_quantity(text) => Some(value.clone()),
            Value::Number(_) if is_conventional => Some(value.clone()),
            Value::Array(values) => {
                let parts = values
                    .iter()
                    .filter_map(|value| self.candidate(name, value));
                let parts = Vec::from_iter(parts);
                (!parts.is_empty()).then(|| parts.into())
            }
            Value::Object(_) => {
                let part = |(key, value): (&String, &Value)| {
                    // The keys of a filter are columns, whose names say nothing about their values.
                    let name = if filters_rows(name) { name } else { key };
                    Some(json!([key, self.candidate(name, value)?]).to_string())
                };
                let parts = BTreeSet::from_iter(entries(value).filter_map(part));
                (!parts.is_empty()).then(|| json!(parts))
            }
            Value::Bool(_) if filters_rows(name) => Some(value.clone()),
            _ => None,
        }
    }

    fn is_exempt(&self, name: &str, value: &Value) -> bool {
        if self.sends_events && EVENT_SELECTORS.contains(&name) {
            return false;
        }
        // Admission refuses a changed stored setting until `resnapshot`, with a more precise error.
        let paths = &self.declaration.stored_settings;
        if paths
            .iter()
            .any(|path| path.split('/').next() == Some(name))
        {
            return true;
        }
        if let Some(affects) = self.declaration.affects(name) {
            return affects == Affects::Nothing || self.is_leased;
        }
        let property = &self.schema["properties"][name];
        if !paths.is_empty() {
            // The component has said which of its other settings matter.
            return !is_conventional(name) || property["type"] == "object";
        }
        if self.is_leased {
            // Admission treats every string of such a sink as a stored setting.
            return !value.is_number();
        }
        let is_choice = ["enum", "oneOf"].iter().any(|keyword| {
            let reference = property["$ref"]
                .as_str()
                .and_then(|path| path.strip_prefix('#'));
            let definition = reference.and_then(|path| self.schema.pointer(path));
            definition.unwrap_or(property).get(keyword).is_some()
        });
        is_choice && !is_conventional(name)
    }
}

fn entries(table: &Value) -> impl Iterator<Item = (&String, &Value)> {
    table.as_object().into_iter().flatten()
}

/// Splits a name in snake case, kebab case or camel case into its words, in lower case.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lowercase = false;
    for letter in name.chars() {
        if letter.is_uppercase() && follows_lowercase {
            spaced.push('_');
        }
        follows_lowercase = letter.is_lowercase();
        spaced.push(letter.to_ascii_lowercase());
    }
    spaced.split(['_', '-', '.']).map(String::from).collect()
}

fn has_word(name: &str, list: &[&str]) -> bool {
    words(name).iter().any(|word| list.contains(&word.as_str()))
}

fn ends_with(name: &str, list: &[&str]) -> bool {
    words(name)
        .last()
        .is_some_and(|word| list.contains(&word.as_str()))
}

fn is_content(name: &str) -> bool {
    has_word(name, &CONTENT_WORDS) || words(name).concat().contains("apikey")
}

fn may_name_destination(header: &str) -> bool {
    !(is_content(header)
        || has_word(header, &TUNING_WORDS)
        || has_word(header, &PLAIN_HEADER_WORDS))
}

/// Returns whether the name alone says that a setting filters rows or names a destination.
fn is_conventional(name: &str) -> bool {
    let lists: [&[&str]; 4] = [
        &LOCATION_SETTINGS,
        &RECEIVER_SETTINGS,
        &DESTINATION_WORDS,
        &FILTER_WORDS,
    ];
    lists.iter().any(|list| ends_with(name, list))
}

/// Returns whether `text` is a duration or a size with its unit.
fn is_quantity(text: &str) -> bool {
    let has_unit = text.ends_with(char::is_alphabetic);
    has_unit
        && (humantime::parse_duration(text).is_ok() || text.parse::<bytesize::ByteSize>().is_ok())
}
