//! The default configuration of the tests.

use serde_json::json;

/// The API key that the emulator requires. No output of the program may contain it.
pub const API_KEY: &str = "canary-api-key-6f1d";

/// The environment variable in which every process under test has [`API_KEY`].
pub const API_KEY_VARIABLE: &str = "TURBOPUFFER_API_KEY";

/// A complete configuration with short waits; tests change it with [`edited`].
pub(crate) fn config(
    materialize_url: &str,
    object: &str,
    key: &[&str],
    target_url: &str,
    cache: &std::path::Path,
    sink: &str,
) -> String {
    format!(
        r#"sink_id = "e2e"

[materialize]
url = {url}

[source]
object = {object}
key = {key}

[commit]
idle_interval = "50ms"

[retry]
attempts = 10
min_backoff = "10ms"
max_backoff = "200ms"

[dead_letter]
path = "dead-letters.jsonl"

[grants]
http = [{target}]

[secrets.turbopuffer_api_key]
env = "TURBOPUFFER_API_KEY"
hosts = [{target}]

[limits]
http_timeout = "10s"

[component]
cache_dir = {cache}

[sink]
{sink}"#,
        url = json!(materialize_url),
        object = json!(object),
        key = json!(key),
        target = json!(target_url),
        cache = json!(cache),
    )
}

/// Returns `text` with `from` replaced by `to`.
///
/// # Panics
/// When `text` does not contain `from`, because the test would not test what it should.
#[must_use]
pub fn edited(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "{from:?} is not in:\n{text}");
    text.replacen(from, to, 1)
}

/// Returns a configuration without its secret, whose hosts must be granted.
///
/// # Panics
/// When there is none.
#[must_use]
pub fn without_secret(config: &str) -> String {
    let at = |text: &str| config.find(text).expect("a section");
    let secrets = at("[secrets.");
    let limits = at("[limits]");
    [&config[..secrets], &config[limits..]].concat()
}
