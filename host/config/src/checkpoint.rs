//! Where the host keeps the checkpoint of a sink that cannot keep one.

use std::path::PathBuf;

use mz_sink_core::catalog::split_name;
use schemars::JsonSchema;
use serde::Deserialize;

/// Checkpoint settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Checkpoint {
    /// `file:PATH`, `postgres:NAME` or `materialize:SCHEMA.TABLE`. If unset, the sink stores its
    /// own checkpoint.
    #[schemars(with = "Option<String>")]
    pub store: Option<CheckpointStore>,
    /// Whether a sink that keeps its own checkpoint may leave the place unused.
    #[serde(rename = "optional")]
    #[schemars(skip)]
    pub is_offered: bool,
}

/// A place for a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum CheckpointStore {
    /// A file of its own.
    File(PathBuf),
    /// A table, over this connection in `[postgres]`. A name with the prefix `materialize:` is a table in
    /// Materialize instead: see [`CheckpointStore::materialize_table`].
    Postgres(String),
}

impl CheckpointStore {
    /// The parts of the table's name, if the store is in Materialize.
    pub fn materialize_table(&self) -> Option<Vec<String>> {
        match self {
            Self::Postgres(name) => split_name(name.strip_prefix("materialize:")?),
            Self::File(_) => None,
        }
    }
}

impl TryFrom<String> for CheckpointStore {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.split_once(':') {
            Some(("file", path)) if !path.is_empty() => Ok(Self::File(path.into())),
            Some(("postgres", name)) if !name.is_empty() => Ok(Self::Postgres(name.into())),
            Some(("materialize", table))
                if split_name(table).is_some_and(|parts| parts.len() <= 3) =>
            {
                Ok(Self::Postgres(text))
            }
            _ => Err(
                "not a valid checkpoint store; use \"file:PATH\", \"postgres:NAME\" or \
                 \"materialize:SCHEMA.TABLE\"",
            ),
        }
    }
}

impl std::fmt::Display for CheckpointStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(f, "file:{}", path.display()),
            Self::Postgres(name) if self.materialize_table().is_some() => f.write_str(name),
            Self::Postgres(name) => write!(f, "postgres:{name}"),
        }
    }
}

impl Checkpoint {
    /// The connection that is used for the checkpoint, and not by the sink.
    pub fn connection(&self) -> Option<&String> {
        match &self.store {
            Some(store @ CheckpointStore::Postgres(name))
                if store.materialize_table().is_none() =>
            {
                Some(name)
            }
            _ => None,
        }
    }
}
