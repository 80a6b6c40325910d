//! Reports all settings that a file lacks at once. Otherwise, each attempt to start would report
//! only the next one.

use std::path::Path;

use mz_sink_builtins::Protocol;
use mz_sink_config::{ComponentPlace, Document, Violation};
use mz_sink_message::Message;

use super::declaration::{expected_protocol, imports};
use super::draft::{Draft, inspect};
use super::{Overrides, URL, variable};
use crate::Failure;
use crate::spec::is_leased;

/// Returns one error that lists all missing settings, if the file `path` lacks more than one.
/// Returns `None` unless `field` is a missing setting or a table that contains one.
pub async fn missing_settings(
    field: &str,
    path: &Path,
    component: Option<&ComponentPlace>,
    overrides: &Overrides,
) -> Option<Failure> {
    let draft = Draft::of_file(path, overrides).ok()?;
    // If `field` is present in the configuration, it is invalid rather than missing. Return early
    // to avoid loading the component again.
    let key = Vec::from_iter(field.split('.'));
    let document = draft.edited(None).ok()?;
    if document.get(&key).is_some() {
        return None;
    }
    let missing = find_missing(&draft, document, component).await?;
    let is_related =
        |violation: &Violation| violation.is_missing && violation.field.starts_with(field);
    let all = missing
        .iter()
        .map(Violation::to_message)
        .reduce(Message::and)?;
    (missing.len() > 1 && missing.iter().any(is_related)).then(|| {
        Failure::usage("config", all.after(format!("{}: ", path.display())))
            .advise("add them, or start from the output of `mz-wasm-sink example-config SINK`")
    })
}

async fn find_missing(
    draft: &Draft<'_>,
    mut document: Document,
    component: Option<&ComponentPlace>,
) -> Option<Vec<Violation>> {
    let lacks = |key: &[&str]| document.get(key).is_none();
    let lacks_source = ["object", "query", "views"]
        .iter()
        .all(|key| lacks(&["source", key]));
    let lacks_id = lacks(&["sink_id"]);
    let lacks_url = lacks(&["materialize", "url"]) && variable(URL).is_none();
    let lacks_grant =
        lacks(&["grants", "http"]) && lacks(&["postgres"]) && lacks(&["capabilities"]);
    let describe = |key: &str, description: &str| Violation::missing(key, Some(description));
    let mut missing = Vec::new();
    // Insert placeholders for the missing settings, so that the rest of the file can be parsed.
    let mut supply = |key: &str, placeholder: &str, description: &str| {
        missing.push(describe(key, description));
        let key = Vec::from_iter(key.split('.'));
        document.set("", &key, placeholder.into()).ok()
    };
    if lacks_id {
        let description = "the name under which the checkpoint is stored";
        supply("sink_id", "s", description)?;
    }
    if lacks_url {
        let description = "the URL of Materialize, unless MATERIALIZE_URL is set";
        supply("materialize.url", "postgres://u@localhost", description)?;
    }
    if lacks_source {
        supply("source.object", "o", "the table, source or view to read")?;
    }
    if let Ok(config) = draft.parse(&document)
        && let Some(component) = component.or(config.named_component())
        && let Ok(inspection) = inspect(component, &config).await
    {
        if is_leased(&inspection) && config.checkpoint.store.is_none() {
            let description =
                "where the host keeps the checkpoint, such as \"file:sink.checkpoint\"";
            missing.push(describe("checkpoint.store", description));
        }
        let protocol = expected_protocol(&inspection);
        if lacks_grant && imports(&inspection, protocol) {
            missing.push(match protocol {
                Protocol::Http => describe("grants.http", "the URLs that the sink may reach"),
                Protocol::Postgres => describe("postgres.main.url", "the target database"),
                Protocol::Redis => describe("capabilities.redis.main.url", "the target server"),
            });
        }
        let violations = config.sink_violations(&inspection.config_schema);
        missing.extend(violations.unwrap_or_default());
    }
    Some(missing)
}
