//! Digests of where a configuration leads. They are only hints: the checkpoint says whose state is whose.

use std::path::{Path, PathBuf};

use mz_sink_config::{CheckpointStore, Config};
use mz_sink_core::evolution::address;
use mz_sink_core::owner::{
    AddressDigest, Hex, LocationDigest, QueryDigest, ReceiverDigest, RelativeAddressDigest,
    ServerDigest, TargetDigest,
};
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

/// Those that conventionally name where events go, including the tables of such names.
const RECEIVING: [&str; 13] = [
    "address", "channel", "endpoint", "exchange", "path", "port", "queue", "room", "stream",
    "streams", "subject", "table", "topic",
];

pub(crate) fn digest(text: &str) -> Hex<8> {
    typed_digest(text)
}

pub(super) fn typed_digest<const N: usize, const KIND: char>(text: &str) -> Hex<N, KIND> {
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

/// The settings that conventionally locate a target.
pub(crate) fn destination(config: &Config) -> Value {
    let settings = strings("", &config.sink, |name| LOCATING.contains(&name));
    json!([config.target_addresses(), secret_servers(config), settings])
}

/// Where the checkpoint is.
pub(crate) fn of_checkpoint(config: &Config) -> AddressDigest {
    let place = match &config.checkpoint.store {
        None => destination(config),
        Some(CheckpointStore::File(_)) => json!(checkpoint_store(config)),
        Some(CheckpointStore::Postgres(name)) => match config.postgres.get(name) {
            Some(connection) => match &connection.url {
                Some(url) => json!(server(url)),
                None => json!(secret_servers(config)),
            },
            None => json!([name, &server(&config.materialize.url)]),
        },
    };
    typed_digest(&place.to_string())
}

/// The server and the database of a connection, or its name if only a command could reveal them.
pub(super) fn database(config: &Config, name: &str) -> String {
    let url = config.postgres.get(name).and_then(|connection| {
        let secret = connection.url_secret.as_ref();
        let source = secret.and_then(|secret| config.secret_sources.get(secret));
        let secret = secret.filter(|_| source.is_some_and(|source| source.command.is_none()));
        (connection.url.clone()).or_else(|| config.secret(secret?).ok())
    });
    url.map_or(name.into(), |url| server(&url))
}

/// Where the checkpoint is, apart from the URL of the database that has the dead letters.
pub(super) fn relative_to(config: &Config, database_of_letters: &str) -> RelativeAddressDigest {
    let store = config.checkpoint.store.as_ref();
    let mut parts = Vec::from_iter(store.map(|store| match store {
        CheckpointStore::Postgres(name) if config.postgres.contains_key(name) => {
            database(config, name)
        }
        _ => of_checkpoint(config).to_string(),
    }));
    if store.is_none() || config.checkpoint.is_offered {
        parts.push("target".into());
        parts.extend(config.target_addresses().into_values());
        parts.extend(secret_servers(config));
        parts.extend(strings("", &config.sink, |name| LOCATING.contains(&name)));
    }
    parts.retain(|part| part != database_of_letters);
    typed_digest(&json!(parts).to_string())
}

/// The result of [`relative_to`] for a `checkpoint.store` in that same database.
pub(super) fn same_database() -> RelativeAddressDigest {
    typed_digest("[]")
}

pub(crate) fn of_query(sql: &str) -> QueryDigest {
    typed_digest(sql)
}

/// Where the rows go. Any string may name a table or a queue.
pub(crate) fn of_target(config: &Config) -> TargetDigest {
    // Sinks of several environments can send their events to one receiver.
    let source = (config.checkpoint.store.as_ref()).map(|_| server(&config.materialize.url));
    let settings = strings("", &config.sink, |_| true);
    let (addresses, secrets) = (config.target_addresses(), secret_servers(config));
    typed_digest(&json!([source, addresses, secrets, settings]).to_string())
}

/// Where the rows go, whichever Materialize they come from.
pub(super) fn of_location(config: &Config) -> LocationDigest {
    let (settings, port) = (strings("", &config.sink, |_| true), &config.sink["port"]);
    let (addresses, secrets) = (config.target_addresses(), secret_servers(config));
    typed_digest(&json!([addresses, secrets, settings, port]).to_string())
}

/// Where events go. `None` if no setting says so.
pub(crate) fn of_receiver(config: &Config) -> Option<ReceiverDigest> {
    fn collect(path: &str, value: &Value, is_locating: bool, found: &mut Vec<String>) {
        match value {
            Value::String(url) if url.contains("://") => {
                found.push(format!("{path}={}", address(url)));
            }
            Value::String(_) | Value::Number(_) if is_locating => {
                found.push(format!("{path}={value}"));
            }
            Value::Array(values) => {
                for value in values {
                    collect(path, value, is_locating, found);
                }
            }
            Value::Object(values) => {
                // A URL in a template is content.
                let is_content = |name: &str| ["body", "headers"].contains(&name);
                for (name, value) in values.iter().filter(|it| !is_content(it.0)) {
                    let is_named = LOCATING.contains(&&**name) || RECEIVING.contains(&&**name);
                    let path = format!("{path}.{name}");
                    collect(&path, value, is_locating || is_named, found);
                }
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    collect("", &config.sink, false, &mut found);
    // A checkpoint in the target already ties the sink to its server.
    if config.checkpoint.store.is_some() {
        found.extend(config.target_addresses().into_values());
    }
    found.sort();
    // A sink that only has a connection writes to its default streams or tables.
    let is_known = !found.is_empty() || !config.target_addresses().is_empty();
    is_known.then(|| typed_digest(&json!(found).to_string()))
}

/// Which Materialize the URL leads to, as far as that is known without a connection.
pub(crate) fn of_server(config: &Config) -> ServerDigest {
    let url = &config.materialize.url;
    let query = url.split_once('?').unwrap_or_default().1;
    let options = query.split('&').find(|it| it.starts_with("options="));
    typed_digest(&json!([server(url), options]).to_string())
}

/// The secrets that HTTP requests carry, which can select an account. It is too short to confirm a guess.
pub(super) fn of_credentials(config: &Config) -> Option<Hex<2>> {
    let sources = config.secret_sources.iter();
    let readable = sources.filter(|(_, it)| it.hosts.is_some() && it.command.is_none());
    let values: Vec<_> = readable
        .filter_map(|(name, _)| config.secret(name).ok())
        .collect();
    (!values.is_empty()).then(|| typed_digest(&json!(values).to_string()))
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
