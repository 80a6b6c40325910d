//! Where dead letters are kept.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

/// Where the rows go that the sink rejects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct DeadLetter {
    /// A file of JSON lines. The default is beside the checkpoint file, or in the state directory.
    pub path: Option<PathBuf>,
    /// The table that keeps them, instead of a file.
    pub store: Option<DeadLetterStore>,
    /// Whether the log line names the key.
    pub log_key: bool,
}

/// The table of dead letters in a PostgreSQL database, written as `postgres:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct DeadLetterStore {
    /// The connection in `[postgres]`. The sink itself cannot use it.
    pub connection: String,
}

impl TryFrom<String> for DeadLetterStore {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.strip_prefix("postgres:") {
            Some(name) if !name.is_empty() => Ok(Self {
                connection: name.into(),
            }),
            _ => Err("not a valid dead-letter store; use \"postgres:NAME\""),
        }
    }
}

/// Where the dead letters of a tenant's sinks are stored.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(crate) struct TenantDeadLetter {
    /// `postgres:NAME`: a table, accessed through that connection.
    #[schemars(with = "Option<String>")]
    pub store: Option<DeadLetterStore>,
}

impl crate::Config {
    /// Sets `dead_letter.path` to the host's default. See [`Self::has_default_dead_letters`].
    pub fn set_default_dead_letters(&mut self, path: Option<PathBuf>) {
        self.dead_letter.path.clone_from(&path);
        self.default_dead_letters = path;
    }

    /// Whether `dead_letter.path` is only the host's guess, which the checkpoint may correct.
    pub fn has_default_dead_letters(&self) -> bool {
        self.default_dead_letters.is_some() && self.default_dead_letters == self.dead_letter.path
    }
}
