//! The settings of indices. Each list of prefixes is separated by spaces.

use serde_json::{Map, Value, json};

pub(crate) type Settings = Map<String, Value>;

/// The settings that the control index inherits from `settings`: replicas and allocation. Others,
/// such as index sorting, refer to fields that it does not have.
pub(crate) const OF_CONTROL: &str = "auto_expand_replicas number_of_replicas routing.allocation.";

/// The limits and tuning settings. None of them changes what is stored.
pub(crate) const TUNING: &str = "analyze. auto_expand_replicas gc_deletes highlight. indexing.slowlog. \
    knn.algo_param. mapping.depth. mapping.field_name_length. mapping.nested_ mapping.total_fields. max_ \
    merge. priority query. refresh_interval requests. search. translog. unassigned.";

/// The analyzers and similarities, to which the definitions of fields refer.
pub(crate) const OF_FIELDS: &str = "analysis. similarity.";

/// Whether OpenSearch leaves vectors out of the stored `_source`, which is the default since version 3. It
/// then rewrites each document, and rounds every fraction to a double. Versions before 2.19 refuse the setting.
pub(crate) const DERIVED_SOURCE: &str = "knn.derived_source.enabled";

/// The common settings that only a new index can get. The server refuses edits of any others itself.
/// An edit of `auto_expand_replicas` waits too, because undoing it would not restore the replicas, and
/// so does that of a pipeline, because the stored documents have passed through the old one.
pub(crate) const STATIC: &str = "analysis. auto_expand_replicas codec default_pipeline final_pipeline \
    number_of_shards similarity. sort.";

/// Pipelines change documents before they are stored. Templates of the server can set them.
const PIPELINES: [&str; 2] = ["default_pipeline", "final_pipeline"];

/// The prefixes of the settings that identify an index or record its condition.
const OF_SERVER: &str = "blocks. creation_date history. provided_name resize. \
    routing.allocation.initial_recovery uuid verified_before_close version.";

/// The server's name for no pipeline.
pub(crate) const NO_PIPELINE: &str = "_none";

pub(crate) fn has_prefix(name: &str, prefixes: &str) -> bool {
    prefixes.split(' ').any(|prefix| name.starts_with(prefix))
}

pub(crate) fn has_pipeline(settings: &Settings, name: &str) -> bool {
    settings.get(name).is_some_and(|value| value != NO_PIPELINE)
}

/// The settings that the configuration decides. Only `settings` can give an index a pipeline, because
/// the target must equal the view.
pub(crate) fn configured(given: &Settings) -> Settings {
    let mut settings = hidden(flat(given));
    settings.retain(|name, value| name != "hidden" && !value.is_null());
    settings
}

/// The settings of a new index with rows.
pub(crate) fn of_rows(given: &Settings, mapping: &Value) -> Settings {
    let mut settings = flat(given);
    if has_knn_vector(mapping) {
        // Approximate search needs `index.knn`, which cannot be set later.
        settings.entry("knn").or_insert(json!(true));
    }
    hidden(settings)
}

/// The settings of an existing index, except those that the server manages.
pub(crate) fn of_operator(stored: &Value) -> Settings {
    let mut settings = stored.as_object().map(flat).unwrap_or_default();
    settings.retain(|name, _| !has_prefix(name, OF_SERVER));
    settings
}

fn has_knn_vector(definition: &Value) -> bool {
    let inner = definition["properties"].as_object();
    definition["type"] == "knn_vector"
        || inner.is_some_and(|fields| fields.values().any(has_knn_vector))
}

/// The settings of the control index.
pub(crate) fn of_control(given: &Settings) -> Settings {
    let mut settings = flat(given);
    settings.retain(|name, _| has_prefix(name, OF_CONTROL));
    hidden(settings)
}

fn hidden(mut settings: Settings) -> Settings {
    settings.insert("hidden".into(), json!(true));
    for pipeline in PIPELINES {
        settings.entry(pipeline).or_insert(json!(NO_PIPELINE));
    }
    settings
}

/// The same settings with dotted names and without the prefix `index.`. The server accepts all forms.
fn flat(given: &Settings) -> Settings {
    let mut settings = Map::new();
    add(&mut settings, "", given);
    settings
}

fn add(settings: &mut Settings, prefix: &str, given: &Settings) {
    for (name, value) in given {
        let name = format!("{prefix}{name}");
        match value {
            Value::Object(inner) => add(settings, &format!("{name}."), inner),
            value => {
                let name = name.strip_prefix("index.").unwrap_or(&name);
                settings.insert(name.to_owned(), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_setting_is_understood() {
        let given = json!({
            "index": { "number_of_replicas": 2, "sort": { "field": "v" } },
            "index.routing.allocation.require.box": "hot",
            "final_pipeline": "stamp",
        });
        let given = given.as_object().expect("an object");
        let rows = of_rows(given, &Value::Null);
        let control = of_control(given);
        assert_eq!(rows["sort.field"], "v");
        assert_eq!(rows["final_pipeline"], "stamp");
        assert_eq!(rows["default_pipeline"], "_none");
        assert_eq!(control["number_of_replicas"], 2);
        assert_eq!(control["routing.allocation.require.box"], "hot");
        assert_eq!(control["final_pipeline"], "_none");
        assert!(!control.contains_key("sort.field"));
    }
}
