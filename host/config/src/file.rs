//! The sections of the file and their defaults.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::{GIB, MIB};
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::OnFailure;
use schemars::JsonSchema;
use serde::Deserialize;

use super::admin::Admin;
use super::capabilities::CapabilitySections;
use super::checkpoint::Checkpoint;
use super::component::Component;
use super::dead_letter::DeadLetter;
use super::grants::Grants;
use super::ledger::LedgerSettings;
use super::limits::Limits;
use super::materialize::Materialize;
use super::postgres::PostgresConnection;
use super::registry::Registry;
use super::secrets::SecretSource;
use super::signing::Signing;
use super::source::Source;
use super::target::TargetSection;
use super::test::Test;
use super::values::{bytes, duration};
use super::verify::VerifySettings;

/// Most retries in a row.
pub(crate) const MOST_ATTEMPTS: u32 = 1000;

/// The whole file, as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(super) struct File {
    /// Selects nothing. Reading the file has already checked it.
    #[serde(rename = "version")]
    pub(super) _version: Option<i64>,
    pub(super) sink_id: String,
    #[serde(default)]
    pub(super) materialize: Materialize,
    pub(super) source: Source,
    #[serde(default)]
    pub(super) commit: Commit,
    #[serde(default)]
    pub(super) buffer: Buffer,
    #[serde(default)]
    pub(super) retry: Retry,
    #[serde(default)]
    pub(super) verify: VerifySettings,
    #[serde(default)]
    pub(super) target: TargetSection,
    #[serde(default)]
    pub(super) dead_letter: DeadLetter,
    #[serde(default)]
    pub(super) grants: Grants,
    #[serde(default)]
    pub(super) capabilities: CapabilitySections,
    #[serde(default)]
    pub(super) secrets: BTreeMap<String, SecretSource>,
    #[serde(default)]
    pub(super) signing: Signing,
    #[serde(default)]
    pub(super) postgres: BTreeMap<String, PostgresConnection>,
    #[serde(default)]
    pub(super) registries: BTreeMap<String, Registry>,
    #[serde(default)]
    pub(super) checkpoint: Checkpoint,
    #[serde(default)]
    pub(super) ledger: LedgerSettings,
    #[serde(default)]
    pub(super) limits: Limits,
    #[serde(default)]
    pub(super) admin: Admin,
    #[serde(default)]
    pub(super) component: Component,
    #[serde(default)]
    pub(super) sink: toml::Table,
    #[serde(default)]
    pub(super) test: Test,
}

/// When the sink commits.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Commit {
    /// Minimum time between commits. Zero commits whenever a timestamp is complete.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub interval: Duration,
    /// Time between commits while nothing changes. These commits only advance the frontier.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub idle_interval: Duration,
    /// Maximum size of a commit, in bytes. A timestamp is never split, so a single one may be
    /// larger.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub max_bytes: u64,
    /// Minimum time between maintenance calls, if the sink implements maintenance.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub maintenance_interval: Duration,
}

impl Default for Commit {
    fn default() -> Self {
        Self {
            interval: Duration::ZERO,
            idle_interval: Duration::from_secs(10),
            max_bytes: 64 * MIB,
            maintenance_interval: Duration::from_secs(600),
        }
    }
}

/// Where changes wait for their timestamp to be complete.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Buffer {
    /// Bytes in memory; the rest goes to disk.
    #[serde(deserialize_with = "bytes")]
    pub memory: u64,
    /// Bytes on disk at most.
    #[serde(deserialize_with = "bytes")]
    pub spill: u64,
    /// The directory for changes on disk. Default: the system's temporary directory.
    pub dir: Option<PathBuf>,
}

impl Default for Buffer {
    fn default() -> Self {
        Self {
            memory: 64 * MIB,
            spill: 4 * GIB,
            dir: None,
        }
    }
}

/// How failures are retried.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Retry {
    /// Maximum number of consecutive retries.
    #[schemars(range(min = 1, max = MOST_ATTEMPTS))]
    pub attempts: u32,
    /// Maximum backoff before the first retry.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub min_backoff: Duration,
    /// Maximum backoff before any retry.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub max_backoff: Duration,
    /// A commit without rows resets the retry count only if the last failure was at least this long
    /// ago.
    #[serde(deserialize_with = "duration")]
    #[schemars(with = "crate::json_schema::Duration")]
    pub reset_after: Duration,
    /// What to do when all retries of a write have failed.
    #[schemars(schema_with = "crate::json_schema::variants::<OnFailure>")]
    pub on_failure: OnFailure,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            attempts: RetryPolicy::default().attempts,
            min_backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(60),
            reset_after: Duration::from_secs(300),
            on_failure: OnFailure::Stall,
        }
    }
}
