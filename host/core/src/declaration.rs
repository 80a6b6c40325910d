//! What a component declares with the `mz:` keywords of its configuration schema.
//!
//! The schema is parsed once, when the component is inspected, and no other module reads a keyword
//! from it. `wit/README.md` defines the keywords. A keyword with a value of the wrong type counts as
//! absent, except for `mz:columns`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::declared::DeclaredColumns;

/// The keyword of [`Declaration::previous_rows`], for messages.
pub const PREVIOUS_ROWS: &str = "mz:previous-rows";

/// The keyword of [`Declaration::typed_values`], for messages.
pub const TYPED_VALUES: &str = "mz:typed-values";

/// The keyword of [`DeclaredSetting::is_destination`], for messages.
pub const DESTINATION: &str = "mz:to";

/// The maximum number and length of the paths in `mz:stored-settings`. They come from an untrusted
/// component, and are evaluated for every commit.
const MAX_PATHS: usize = 64;
const MAX_PATH_BYTES: usize = 128;

/// The keywords of a component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// Whether the target has no compare-and-set, so that the host fences the sink with a lease.
    pub is_leased: bool,
    /// Whether the leased sink only puts rows.
    pub never_deletes: bool,
    /// Whether the sink drops its tables when it is retired.
    pub removes_target: bool,
    /// Whether the event sink skips the delivered rows of a batch in a retry.
    pub tracks_progress: bool,
    /// Whether the sink can follow a change of a view's columns.
    pub follows_schema_changes: bool,
    /// Whether the sink takes a constant key for a view with at most one row.
    pub takes_constant_key: bool,
    /// Whether `read-back` takes a token that asks for the rows of one key.
    pub reads_by_key: bool,
    /// When a worker calls `diagnose` before its first rows.
    pub diagnoses_runs: Condition,
    /// When the sink needs only the status of its HTTP responses.
    pub ignores_response_bodies: Condition,
    /// When the sink gets a duplicated key as a delete with count 2.
    pub key_violations: Condition,
    /// When the event sink sends nothing for the first snapshot of a view.
    pub omits_first_snapshots: Condition,
    /// When a repair offers its puts before it claims the sink.
    pub prepares_repairs: Condition,
    /// When the sink gets each change with its previous row.
    pub previous_rows: Condition,
    /// When rows that were rejected in a snapshot are replayed as a snapshot.
    pub replays_snapshots: Condition,
    /// When the receiver of the event sink keeps the latest row of each key.
    pub stores_state: Condition,
    /// When the sink can take typed values.
    pub typed_values: Condition,
    /// When the target can lose its rows together with the checkpoint.
    pub volatile: Condition,
    /// The setting that lists the embeddings to compute.
    pub embeddings: Option<String>,
    /// The setting that makes the target keep the rows that leave their view.
    pub keeps_deleted_rows: Option<String>,
    /// The path of the setting that makes the target keep every version of a view's rows.
    pub history: Option<String>,
    /// The settings that choose the destination of a row.
    pub routing: Option<DeclaredRouting>,
    /// The types that the sink stores identically whether it gets text or typed values.
    pub native_types: Vec<String>,
    /// The capabilities that the sink needs only with some settings.
    pub optional_capabilities: Vec<String>,
    /// The paths of the settings that determine how rows are stored.
    pub stored_settings: BTreeSet<String>,
    /// The paths that an earlier version of the component listed in `stored_settings`.
    pub former_stored_settings: BTreeSet<String>,
    /// The columns that the sink reads, or why their declaration is invalid.
    pub columns: Result<Option<Arc<DeclaredColumns>>, String>,
    /// The top-level settings, by name.
    pub settings: BTreeMap<String, DeclaredSetting>,
}

/// The settings with which a keyword applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Never,
    Always,
    /// Maps each relevant setting to its required value, or to an array of accepted values.
    When(Map<String, Value>),
}

/// The value of `mz:routing`. Each member is the path of a setting.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct DeclaredRouting {
    /// The setting with the template of a destination's name.
    pub template: String,
    /// The setting with the column that is stored in a set.
    pub member: Option<String>,
}

/// What the schema says about one top-level setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredSetting {
    /// The default value, or `null`.
    pub default: Value,
    pub affects: Option<Affects>,
    /// Whether `--to` fills the setting.
    pub is_destination: bool,
    /// The value of `mz:grant`, which says what the setting needs to be granted.
    pub grant: Option<Value>,
}

/// The effect of changing a setting, as its keyword `mz:affects` says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affects {
    /// The setting locates the rows, so the new location is checked for other rows.
    Target,
    /// The setting changes the stored rows, so the same target needs a snapshot.
    Rows,
    Nothing,
}

impl Declaration {
    /// Reads the keywords of a configuration schema. A text that is not JSON declares nothing.
    pub fn parse(config_schema: &str) -> Self {
        let schema: Value = serde_json::from_str(config_schema).unwrap_or_default();
        let flag = |keyword: &str| schema[keyword] == true;
        let condition = |keyword: &str| Condition::parse(&schema[keyword]);
        let name = |keyword: &str| schema[keyword].as_str().map(String::from);
        let properties = schema["properties"].as_object().into_iter().flatten();
        Self {
            is_leased: flag("mz:leased"),
            never_deletes: flag("mz:never-deletes"),
            removes_target: flag("mz:removes-target"),
            tracks_progress: flag("mz:tracks-progress"),
            follows_schema_changes: flag("mz:schema-changes"),
            takes_constant_key: flag("mz:singleton-key"),
            reads_by_key: flag("mz:reads-by-key"),
            diagnoses_runs: condition("mz:diagnoses-runs"),
            ignores_response_bodies: condition("mz:ignores-response-bodies"),
            key_violations: condition("mz:key-violations"),
            omits_first_snapshots: condition("mz:omits-first-snapshots"),
            prepares_repairs: condition("mz:prepares-repairs"),
            previous_rows: condition(PREVIOUS_ROWS),
            replays_snapshots: condition("mz:replays-snapshots"),
            stores_state: condition("mz:stores-state"),
            typed_values: condition(TYPED_VALUES),
            volatile: condition("mz:volatile"),
            embeddings: name("mz:embeddings"),
            keeps_deleted_rows: name("mz:keeps-deleted-rows"),
            history: name("mz:history"),
            routing: DeclaredRouting::deserialize(&schema["mz:routing"]).ok(),
            native_types: strings(&schema["mz:native-types"]).collect(),
            optional_capabilities: strings(&schema["mz:optional-capabilities"]).collect(),
            stored_settings: paths(&schema["mz:stored-settings"]),
            former_stored_settings: paths(&schema["mz:former-stored-settings"]),
            // The order of the columns matters, and a `Value` does not keep it.
            columns: DeclaredColumns::parse(config_schema).map(|columns| columns.map(Arc::new)),
            settings: properties
                .map(|(name, property)| (name.clone(), DeclaredSetting::parse(property)))
                .collect(),
        }
    }

    /// Returns the default value of a top-level setting, or `null`.
    pub fn default_of(&self, name: &str) -> &Value {
        let setting = self.settings.get(name);
        setting.map_or(&Value::Null, |setting| &setting.default)
    }

    /// Returns what a change of a top-level setting affects, if the component says so.
    pub fn affects(&self, name: &str) -> Option<Affects> {
        self.settings.get(name)?.affects
    }

    /// Returns the embeddings that `settings`, the `[sink]` table, asks for.
    pub fn embeddings_in<'a>(&self, settings: &'a Value) -> &'a [Value] {
        let entries = self
            .embeddings
            .as_ref()
            .and_then(|name| settings[name].as_array());
        entries.map_or(&[], Vec::as_slice)
    }
}

impl Condition {
    fn parse(declared: &Value) -> Self {
        match declared {
            Value::Bool(true) => Self::Always,
            Value::Object(settings) => Self::When(settings.clone()),
            _ => Self::Never,
        }
    }

    /// Returns whether the keyword applies with `settings`, the `[sink]` table.
    pub fn holds(&self, settings: &Value) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::When(required) => required.iter().all(|(name, value)| {
                let actual = &settings[name];
                actual == value || value.as_array().is_some_and(|any| any.contains(actual))
            }),
        }
    }
}

impl DeclaredSetting {
    fn parse(property: &Value) -> Self {
        Self {
            default: property["default"].clone(),
            affects: match property["mz:affects"].as_str() {
                Some("target") => Some(Affects::Target),
                Some("rows") => Some(Affects::Rows),
                Some("nothing") => Some(Affects::Nothing),
                _ => None,
            },
            is_destination: property[DESTINATION] == true,
            grant: property.get("mz:grant").cloned(),
        }
    }
}

fn strings(list: &Value) -> impl Iterator<Item = String> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).map(String::from)
}

fn paths(list: &Value) -> BTreeSet<String> {
    strings(list)
        .filter(|path| path.len() <= MAX_PATH_BYTES && !path.contains(char::is_control))
        .take(MAX_PATHS)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_keyword_applies_always_or_with_the_settings_that_it_names() {
        let settings = json!({ "format": "debezium", "results": "/ok" });
        for (declared, expected) in [
            (json!(true), true),
            (json!(false), false),
            (json!("true"), false),
            (json!({ "format": "debezium" }), true),
            (json!({ "format": ["plain", "debezium"] }), true),
            (json!({ "format": "debezium", "results": null }), false),
            (json!({ "body": null }), true),
        ] {
            let declaration = Declaration::parse(&json!({ "mz:volatile": declared }).to_string());
            assert_eq!(
                declaration.volatile.holds(&settings),
                expected,
                "{declared}"
            );
        }
    }

    #[test]
    fn values_of_the_wrong_type_declare_nothing() {
        let schema =
            r#"{"mz:leased": 1, "mz:embeddings": [], "mz:stored-settings": "a", "properties": 2}"#;
        assert_eq!(Declaration::parse(schema), Declaration::parse("{}"));
        assert_eq!(Declaration::parse("not JSON"), Declaration::parse("{}"));
    }
}
