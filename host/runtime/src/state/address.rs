//! Digests of where a configuration leads. They are only hints: the checkpoint says whose state is whose.

use std::path::{Path, PathBuf};

use mz_sink_config::{CheckpointStore, Config};
use mz_sink_core::evolution::address;
use mz_sink_core::owner::Hex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Besides URLs, the settings that conventionally say where a sink stores its checkpoint.
const LOCATING: [&str; 9] = [
    "bucket",
    "connection",
    "database",
    "host",
    "index",
    "namespace",
    "region",
    "schema",
    "store",
];

pub(super) fn digest(text: &str) -> Hex<8> {
    let digest = Sha256::digest(text);
    Hex(std::array::from_fn(|at| digest[at]))
}

/// The same for every way to name a file in an existing folder.
pub(super) fn absolute(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    resolved().unwrap_or(path.clone())
}

/// `checkpoint.store` with an absolute path.
pub(super) fn checkpoint_store(config: &Config) -> Option<String> {
    config.checkpoint.store.as_ref().map(|store| match store {
        CheckpointStore::File(path) => CheckpointStore::File(absolute(path)).to_string(),
        CheckpointStore::Postgres(_) => store.to_string(),
    })
}

fn server(url: &str) -> String {
    address(url.split('?').next().unwrap_or(url))
}

/// The servers of connections with a `url_secret`. Finding a file is no reason to run a secret's command.
fn secret_servers(config: &Config) -> Vec<String> {
    let sources = config.secret_sources.iter();
    let readable = sources.filter(|(_, it)| it.hosts.is_none() && it.command.is_none());
    let values = readable.filter_map(|(name, _)| config.secret(name).ok());
    let is_database = |url: &String| {
        url.contains("://") && (url.starts_with("postgres") || url.starts_with("redis"))
    };
    values.filter(is_database).map(|url| server(&url)).collect()
}

/// The strings among the sink's settings for which `selects` is true, without credentials.
fn strings(name: &str, value: &Value, selects: fn(&str) -> bool) -> Vec<String> {
    let mut found = match value {
        Value::String(url) if url.contains("://") => vec![format!("{name}={}", address(url))],
        Value::String(text) if selects(name) => vec![format!("{name}={text}")],
        Value::Array(values) => values
            .iter()
            .flat_map(|it| strings(name, it, selects))
            .collect(),
        Value::Object(values) => values
            .iter()
            .flat_map(|(name, it)| strings(name, it, selects))
            .collect(),
        _ => Vec::new(),
    };
    found.sort();
    found
}

/// Where the checkpoint is.
pub(super) fn of_checkpoint(config: &Config) -> Hex<8> {
    let place = match &config.checkpoint.store {
        None => {
            let settings = strings("", &config.sink, |name| LOCATING.contains(&name));
            json!([config.target_addresses(), secret_servers(config), settings])
        }
        Some(CheckpointStore::File(_)) => json!(checkpoint_store(config)),
        Some(CheckpointStore::Postgres(name)) => match config.postgres.get(name) {
            Some(connection) => match &connection.url {
                Some(url) => json!(server(url)),
                None => json!(secret_servers(config)),
            },
            None => json!([name, &server(&config.materialize.url)]),
        },
    };
    digest(&place.to_string())
}

/// Where the rows go. Any string may name a table or a queue.
pub(super) fn of_target(config: &Config) -> Hex<8> {
    // Sinks of several environments can send their events to one receiver.
    let source = (config.checkpoint.store.as_ref()).map(|_| server(&config.materialize.url));
    let settings = strings("", &config.sink, |_| true);
    digest(
        &json!([
            source,
            config.target_addresses(),
            secret_servers(config),
            settings
        ])
        .to_string(),
    )
}

/// The digest in the name that releases without identities gave to the file of dead letters.
pub(super) fn of_released_dead_letters(config: &Config) -> Hex<8> {
    let origins: Vec<_> = config
        .grants
        .http
        .iter()
        .map(|it| it.url.to_string())
        .collect();
    digest(&json!([origins, config.target_addresses()]).to_string())
}
