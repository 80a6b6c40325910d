//! Where the host keeps the ledger of what a sink has delivered.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mz_sink_core::evolution::address;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Config;
use crate::values::bytes;

/// `[ledger]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct LedgerSettings {
    /// `postgres:NAME`: tables, accessed through that connection.
    #[schemars(with = "Option<String>")]
    pub store: Option<LedgerStore>,
    /// The maximum size of a sink's ledger.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub max_size: u64,
}

impl Default for LedgerSettings {
    fn default() -> Self {
        Self {
            store: None,
            max_size: 16 << 30,
        }
    }
}

/// The value of `ledger.store`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub enum LedgerStore {
    /// A SQLite database.
    File(PathBuf),
    /// Tables, over this connection in `[postgres]`. The sink itself cannot use it.
    Postgres(String),
}

impl TryFrom<String> for LedgerStore {
    type Error = &'static str;

    fn try_from(value: String) -> Result<Self, Self::Error> {
        match value.split_once(':') {
            Some(("file", path)) if !path.is_empty() => Ok(Self::File(path.into())),
            Some(("postgres", name)) if !name.is_empty() => Ok(Self::Postgres(name.into())),
            _ => Err("not a valid ledger store; use \"file:PATH\" or \"postgres:NAME\""),
        }
    }
}

impl LedgerSettings {
    /// The connection that is used for the ledger.
    pub fn connection(&self) -> Option<&String> {
        match &self.store {
            Some(LedgerStore::Postgres(name)) => Some(name),
            _ => None,
        }
    }
}

impl Config {
    /// A string that differs between sinks with the same id and other servers or targets. It can
    /// contain credentials, so only a digest of it may be stored.
    pub fn endpoints(&self) -> String {
        let url = &self.materialize.url;
        let server = url
            .rsplit('@')
            .next()
            .and_then(|rest| rest.split('?').next());
        let postgres: Vec<_> = self
            .postgres_for_sink()
            .map(|(_, connection)| &connection.url)
            .collect();
        json!([server, self.sink, postgres, self.capabilities.0]).to_string()
    }

    /// The addresses of the databases that the sink may use, by setting.
    pub fn target_addresses(&self) -> BTreeMap<String, String> {
        fn urls(path: String, value: &Value, found: &mut BTreeMap<String, String>) {
            match value {
                Value::String(url) if url.contains("://") => {
                    // The query has options such as `sslmode`.
                    found.insert(path, address(url.split('?').next().unwrap_or(url)));
                }
                Value::Object(entries) => entries
                    .iter()
                    .for_each(|(name, value)| urls(format!("{path}.{name}"), value, found)),
                _ => {}
            }
        }
        let mut found = BTreeMap::new();
        for (name, connection) in self.postgres_for_sink() {
            urls(
                format!("postgres.{name}.url"),
                &json!(connection.url),
                &mut found,
            );
        }
        urls(
            "capabilities".into(),
            &json!(self.capabilities.0),
            &mut found,
        );
        found
    }
}
