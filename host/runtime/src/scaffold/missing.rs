//! Lists all settings that a file lacks, which the stages of a start would find one at a time.

use std::path::Path;

use mz_sink_builtins::Protocol;
use mz_sink_config::{ComponentPlace, ConfigError};

use super::declaration::{expected_protocol, imports};
use super::draft::{Draft, inspect};
use super::{Overrides, URL, variable};
use crate::Failure;
use crate::checkpoints::is_leased;

/// One error for all missing settings, if the file `path` lacks several. Internal.
#[doc(hidden)]
pub async fn missing_settings(
    path: &Path,
    component: Option<&ComponentPlace>,
    overrides: &Overrides,
) -> Option<Failure> {
    let draft = Draft::of_file(path, overrides).ok()?;
    let mut document = draft.edited(None).ok()?;
    let lacks = |key: &[&str]| document.get(key).is_none();
    let lacks_source = ["object", "query", "views"]
        .iter()
        .all(|it| lacks(&["source", it]));
    let lacks_url = lacks(&["materialize", "url"]) && variable(URL).is_none();
    let lacks_grant =
        lacks(&["grants", "http"]) && lacks(&["postgres"]) && lacks(&["capabilities"]);
    let describe = |key: &str, description: &str| format!("{key}: is missing ({description})");
    let mut missing = Vec::new();
    // With placeholders, the rest of the file can be parsed.
    for (is_missing, key, placeholder, description) in [
        (
            lacks(&["sink_id"]),
            "sink_id",
            "s",
            "the name under which the checkpoint is stored",
        ),
        (
            lacks_url,
            "materialize.url",
            "postgres://u@localhost",
            "the URL of Materialize, unless MATERIALIZE_URL is set",
        ),
        (
            lacks_source,
            "source.object",
            "o",
            "the table, source or view to read",
        ),
    ] {
        if is_missing {
            missing.push(describe(key, description));
            document
                .set("", &Vec::from_iter(key.split('.')), placeholder.into())
                .ok()?;
        }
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
        if let Err(ConfigError::Sink { wrong, .. }) = config.check_sink(&inspection.config_schema) {
            missing.extend(wrong);
        }
    }
    let text = format!(
        "{}: {}; add them, or start from the output of `mz-wasm-sink example-config SINK`",
        path.display(),
        missing.join("; ")
    );
    (missing.len() > 1).then(|| Failure::usage("config", text))
}
