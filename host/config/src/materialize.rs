//! `[materialize]`, in the file of `run` and in `serve.toml`.

use std::path::PathBuf;

use mz_sink_core::budget::MemoryBudget;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::Config;
use crate::values::bytes;

/// The connection to Materialize.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Materialize {
    /// A PostgreSQL URL. Default: the environment variable `MATERIALIZE_URL`.
    pub url: String,
    /// The environment variable that holds the password.
    pub password_env: Option<String>,
    /// The file that holds the password. It is reread for every connection.
    pub password_file: Option<PathBuf>,
    /// The cluster that runs the subscription. Default: the user's default cluster.
    pub cluster: Option<String>,
    /// Not a setting of a tenant, whose sinks get the budget of `serve.toml`.
    #[serde(deserialize_with = "budget")]
    #[schemars(skip)]
    pub(crate) memory_budget: Option<MemoryBudget>,
}

/// Leaves out the URL, which may hold a password.
impl std::fmt::Debug for Materialize {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Materialize")
            .field("password_env", &self.password_env)
            .field("password_file", &self.password_file)
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

/// `[materialize]` in `serve.toml`: what applies to all tenants together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(crate) struct SharedMaterialize {
    #[serde(deserialize_with = "budget")]
    pub(crate) memory_budget: Option<MemoryBudget>,
}

fn budget<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<MemoryBudget>, D::Error> {
    let size = bytes(deserializer)?;
    if size < 1 << 20 {
        return Err(D::Error::custom("must be at least 1MiB"));
    }
    Ok(Some(MemoryBudget::new(size)))
}

impl Config {
    /// The budget for the memory of Materialize's `environmentd`.
    pub fn memory_budget(&self) -> MemoryBudget {
        self.materialize.memory_budget.unwrap_or_default()
    }
}
