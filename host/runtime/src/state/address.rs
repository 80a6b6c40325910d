//! Computes digests of the servers and locations that a configuration points to. The digests are
//! only hints: the checkpoint decides which sink owns which state.

use std::path::{Path, PathBuf};

use mz_sink_config::{CheckpointStore, Config};
use mz_sink_core::evolution::address;
use mz_sink_core::owner::{
    AddressDigest, Hex, LocationDigest, QueryDigest, ReceiverDigest, RelativeAddressDigest,
    ServerDigest, TargetDigest,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The settings, besides URLs, that conventionally say where a sink stores its checkpoint.
pub(super) const LOCATION_SETTINGS: [&str; 9] = [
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

/// The conventional names of the settings that say where an event sink sends its events. Each
/// setting holds a destination, or a table of destinations.
pub(super) const RECEIVER_SETTINGS: [&str; 13] = [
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

/// Makes `path` absolute and canonicalizes its folder if that exists, so that all spellings of the
/// path compare equal.
pub(super) fn absolute(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    resolved().unwrap_or(path.clone())
}

/// Returns `checkpoint.store` as a string, with a file path made absolute.
pub(super) fn checkpoint_store(config: &Config) -> Option<String> {
    config.checkpoint.store.as_ref().map(|store| match store {
        CheckpointStore::File(path) => CheckpointStore::File(absolute(path)).to_string(),
        CheckpointStore::Postgres(_) => store.to_string(),
    })
}

fn server(url: &str) -> String {
    address(url.split('?').next().unwrap_or(url))
}

/// Returns the database servers whose URLs are kept in secrets. Secrets that come from a command
/// are skipped, because locating state does not justify running it.
fn secret_servers(config: &Config) -> Vec<String> {
    let sources = config.secret_sources.iter();
    let readable = sources.filter(|(_, source)| source.hosts.is_none() && source.command.is_none());
    let values = readable.filter_map(|(name, _)| config.secret(name).ok());
    let is_database = |url: &String| {
        url.contains("://") && (url.starts_with("postgres") || url.starts_with("redis"))
    };
    values.filter(is_database).map(|url| server(&url)).collect()
}

/// Returns sorted `name=value` strings from the sink's settings. Includes every URL, without its
/// credentials. Includes any other string if `selects` accepts its setting's name.
fn strings(name: &str, value: &Value, selects: fn(&str) -> bool) -> Vec<String> {
    let mut found = match value {
        Value::String(url) if url.contains("://") => vec![format!("{name}={}", address(url))],
        Value::String(text) if selects(name) => vec![format!("{name}={text}")],
        Value::Array(values) => values
            .iter()
            .flat_map(|value| strings(name, value, selects))
            .collect(),
        Value::Object(values) => values
            .iter()
            .flat_map(|(name, value)| strings(name, value, selects))
            .collect(),
        _ => Vec::new(),
    };
    found.sort();
    found
}

/// Returns the server addresses and the settings that conventionally locate the sink's target.
pub(crate) fn destination(config: &Config) -> Value {
    let settings = strings("", &config.sink, |name| LOCATION_SETTINGS.contains(&name));
    json!([config.target_addresses(), secret_servers(config), settings])
}

/// Returns a digest of where the checkpoint is stored.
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

/// Returns the server and the database of the PostgreSQL connection `name`. Falls back to `name` if
/// the URL is unavailable without running a secret's command.
pub(super) fn database(config: &Config, name: &str) -> String {
    connection_url(config, name).map_or(name.into(), |url| server(&url))
}

/// Returns the URL of the PostgreSQL connection `name`, unless only a command can provide it.
pub(crate) fn connection_url(config: &Config, name: &str) -> Option<String> {
    let connection = config.postgres.get(name)?;
    if connection.url.is_some() {
        return connection.url.clone();
    }
    let Some(secret) = &connection.url_secret else {
        return connection.url.clone();
    };
    // Skip a secret that comes from a command, because no caller justifies running it.
    let is_readable = config.secret_sources.get(secret)?.command.is_none();
    is_readable.then(|| config.secret(secret).ok())?
}

/// Returns a digest of the checkpoint's location that omits `dead_letter_database`. A change to
/// only that database's URL therefore leaves the digest unchanged.
pub(super) fn relative_to(config: &Config, dead_letter_database: &str) -> RelativeAddressDigest {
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
        parts.extend(strings("", &config.sink, |name| {
            LOCATION_SETTINGS.contains(&name)
        }));
    }
    parts.retain(|part| part != dead_letter_database);
    typed_digest(&json!(parts).to_string())
}

/// Returns the digest that [`relative_to`] yields if `checkpoint.store` is in the dead letters'
/// database.
pub(super) fn same_database() -> RelativeAddressDigest {
    typed_digest("[]")
}

pub(crate) fn of_query(sql: &str) -> QueryDigest {
    typed_digest(sql)
}

/// Returns a digest of the target. It covers all string settings, because any of them may name a
/// table or a queue.
pub(crate) fn of_target(config: &Config) -> TargetDigest {
    // If the host stores the checkpoint, include the Materialize server, because sinks of several
    // environments can send their events to one receiver.
    let source = (config.checkpoint.store.as_ref()).map(|_| server(&config.materialize.url));
    let settings = strings("", &config.sink, |_| true);
    let addresses = config.target_addresses();
    let secrets = secret_servers(config);
    typed_digest(&json!([source, addresses, secrets, settings]).to_string())
}

/// Like [`of_target`], but independent of the Materialize server that the rows come from.
pub(super) fn of_location(config: &Config) -> LocationDigest {
    let settings = strings("", &config.sink, |_| true);
    let port = &config.sink["port"];
    let addresses = config.target_addresses();
    let secrets = secret_servers(config);
    typed_digest(&json!([addresses, secrets, settings, port]).to_string())
}

/// Like [`of_location`], but without the query of any URL.
pub(super) fn of_base_location(config: &Config) -> LocationDigest {
    let mut settings = strings("", &config.sink, |_| true);
    for setting in &mut settings {
        if let Some((base, _)) = setting.split_once('?')
            && base.contains("://")
        {
            *setting = base.trim_end_matches('/').into();
        }
    }
    typed_digest(&json!([config.target_addresses(), secret_servers(config), settings]).to_string())
}

/// Returns a digest of where an event sink sends its events, or `None` if no setting identifies
/// that.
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
                // A URL in a body or header template is payload, not a destination.
                let is_content = |name: &str| ["body", "headers"].contains(&name);
                for (name, value) in values.iter().filter(|(name, _)| !is_content(name)) {
                    let is_named = LOCATION_SETTINGS.contains(&&**name)
                        || RECEIVER_SETTINGS.contains(&&**name);
                    let path = format!("{path}.{name}");
                    collect(&path, value, is_locating || is_named, found);
                }
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    collect("", &config.sink, false, &mut found);
    // Server addresses matter only if the host stores the checkpoint. A checkpoint in the target
    // already ties the sink to its server.
    if config.checkpoint.store.is_some() {
        found.extend(config.target_addresses().into_values());
    }
    found.sort();
    // A configured connection is enough to identify where events go, because the sink then writes
    // to its default streams or tables.
    let is_known = !found.is_empty() || !config.target_addresses().is_empty();
    is_known.then(|| typed_digest(&json!(found).to_string()))
}

/// Returns a digest that identifies the Materialize server by its URL, without connecting.
pub(crate) fn of_server(config: &Config) -> ServerDigest {
    let url = &config.materialize.url;
    let query = url.split_once('?').unwrap_or_default().1;
    let options = query
        .split('&')
        .find(|parameter| parameter.starts_with("options="));
    typed_digest(&json!([server(url), options]).to_string())
}

/// Returns a digest of the secrets sent in HTTP requests, since they can select an account. The
/// digest has only two bytes, so it cannot be used to confirm a guessed secret.
pub(super) fn of_credentials(config: &Config) -> Option<Hex<2>> {
    let sources = config.secret_sources.iter();
    let readable = sources.filter(|(_, source)| source.hosts.is_some() && source.command.is_none());
    let values: Vec<_> = readable
        .filter_map(|(name, _)| config.secret(name).ok())
        .collect();
    (!values.is_empty()).then(|| typed_digest(&json!(values).to_string()))
}

/// Returns the digest that older releases used in the name of the dead-letter file. Those releases
/// predate sink identities.
pub(super) fn of_legacy_dead_letters(config: &Config) -> Hex<8> {
    let origins: Vec<_> = config
        .grants
        .http
        .iter()
        .map(|grant| grant.url.to_string())
        .collect();
    digest(&json!([origins, config.target_addresses()]).to_string())
}
