//! What only the operator writes: about the process, and about each tenant.

use std::collections::BTreeMap;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytesize::{GIB, MIB};
use mz_sink_message::Message;
use schemars::JsonSchema;
use serde::Deserialize;

use super::files::{File, fingerprint};
use crate::admin::{Admin, TokenSource};
use crate::capabilities::CapabilitySections;
use crate::checkpoint::{Checkpoint, CheckpointStore};
use crate::component::ComponentLimits;
use crate::dead_letter::TenantDeadLetter;
use crate::error::ConfigError;
use crate::expand::Notes;
use crate::grants::Grants;
use crate::json_schema::AnyTable;
use crate::ledger::{LedgerSettings, LedgerStore};
use crate::limits::Limits;
use crate::materialize::{Materialize, SharedMaterialize};
use crate::parse;
use crate::postgres::PostgresConnection;
use crate::rate::HttpRate;
use crate::registry::Registry;
use crate::secrets::SecretSource;
use crate::signing::Signing;
use crate::values::{bytes, duration_or_never};

/// `serve.toml`: the process.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Serve {
    #[serde(rename = "version")]
    _version: Option<i64>,
    /// Where each sink has a folder for spilled rows and dead letters. Default: `state` in the
    /// directory.
    pub state_dir: PathBuf,
    /// The cache of compiled components. Default: `components` in `state_dir`.
    pub cache_dir: PathBuf,
    /// The largest size of this cache, in bytes.
    #[serde(deserialize_with = "bytes")]
    pub cache_size: u64,
    /// The most bytes that all sinks together may spill to disk. Unlimited by default.
    #[serde(deserialize_with = "bytes")]
    pub spill_total: u64,
    /// Sinks that run at the same time. Each reserves about 35 GiB of address space, if the process
    /// has that much.
    pub sinks: NonZeroU32,
    /// Components that are checked and compiled at the same time.
    pub compiling: usize,
    /// Connections to Materialize at the same time. A sink needs one for each object, and one more.
    pub sessions: usize,
    /// After another process has taken over a sink, this one waits until that one has committed
    /// nothing for so long, and then takes it back. `None` waits for a change of its files.
    #[serde(deserialize_with = "duration_or_never")]
    pub take_over_after: Option<Duration>,
    /// How operators reach the process.
    pub admin: Admin,
    /// With this, `admin.listen` serves HTTPS.
    pub tls: Option<crate::ServerTls>,
    pub(super) materialize: SharedMaterialize,
}

impl Default for Serve {
    fn default() -> Self {
        Self {
            _version: None,
            state_dir: PathBuf::new(),
            cache_dir: PathBuf::new(),
            cache_size: 4 * GIB,
            spill_total: u64::MAX,
            sinks: NonZeroU32::MIN.saturating_add(1999),
            compiling: 2,
            sessions: 4000,
            take_over_after: Some(Duration::from_secs(60)),
            admin: Admin::default(),
            tls: None,
            materialize: SharedMaterialize::default(),
        }
    }
}

impl Serve {
    /// The folder for what a tenant has fetched from registries.
    pub fn fetched_dir(&self, tenant: &str) -> PathBuf {
        self.cache_dir.join("fetched").join(tenant)
    }

    /// Fills in the folders. Relative ones start at the directory.
    pub(super) fn complete(&mut self, directory: &Path) {
        let or = |path: &Path, default: PathBuf| match path.as_os_str().is_empty() {
            true => default,
            false => directory.join(path),
        };
        self.admin.start_at(directory);
        if let Some(tls) = &mut self.tls {
            tls.cert_file = directory.join(&tls.cert_file);
            tls.key_file = directory.join(&tls.key_file);
        }
        self.state_dir = or(&self.state_dir, directory.join("state"));
        self.cache_dir = or(&self.cache_dir, self.state_dir.join("components"));
    }
}

/// `tenants/TENANT.toml`: the grants and limits of a tenant's sinks. The limits apply to each sink.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct Tenant {
    #[serde(rename = "version")]
    #[schemars(skip)]
    _version: Option<i64>,
    /// The maximum number of sinks.
    #[serde(default = "sinks")]
    pub sinks: usize,
    /// The tenant's CPU weight. Under contention, a share of 2 gets twice the CPU time of a share
    /// of 1.
    #[serde(default = "share")]
    pub share: NonZeroU32,
    /// Maximum concurrent connections to Materialize, across all of the tenant's sinks. Default:
    /// ten per allowed sink.
    #[serde(default)]
    pub sessions: Option<NonZeroUsize>,
    /// HTTP rate limits across all of the tenant's sinks.
    #[serde(default)]
    pub http_rate: HttpRate,
    /// The objects that the tenant may read, as fully qualified names in which `*` matches any
    /// part.
    pub objects: Vec<String>,
    /// Whether sinks may set `source.query`, and so run their own SQL over `objects` on the cluster.
    #[serde(default)]
    pub(super) allow_queries: bool,
    /// The connection to Materialize.
    pub materialize: Materialize,
    /// What the sinks may access over HTTP.
    #[serde(default)]
    pub grants: Grants,
    /// Settings for additional capabilities, such as `redis`.
    #[serde(default)]
    #[schemars(with = "AnyTable")]
    pub(super) capabilities: CapabilitySections,
    /// Secret sources, by name.
    #[serde(default)]
    pub secrets: BTreeMap<String, SecretSource>,
    /// Request signing rules, by name.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, crate::signing::Written>")]
    pub signing: Signing,
    /// The PostgreSQL connections, by name.
    #[serde(default)]
    pub postgres: BTreeMap<String, PostgresConnection>,
    /// The registries from which components may be fetched, by name.
    #[serde(default)]
    pub registries: BTreeMap<String, Registry>,
    /// The checkpoint store for sinks that do not store their own. Default: a file in each sink's
    /// directory.
    #[serde(default)]
    pub checkpoint: Checkpoint,
    /// Where dead letters are stored.
    #[serde(default)]
    pub(super) dead_letter: TenantDeadLetter,
    /// Where the ledgers of delivered rows are stored. Default: a file in each sink's directory.
    #[serde(default)]
    pub(super) ledger: LedgerSettings,
    /// The buffer for changes whose timestamp is not yet complete.
    #[serde(default)]
    pub buffer: TenantBuffer,
    /// A token that lets the tenant view its sinks.
    #[serde(default)]
    pub status_token: Option<TokenSource>,
    /// A token that also lets the tenant deploy, remove, pause, resume and restart its sinks.
    #[serde(default)]
    pub deploy_token: Option<TokenSource>,
    /// A token that lets the tenant view its sinks, read, replay and discard their dead letters,
    /// and run `verify` and `resnapshot`.
    #[serde(default)]
    pub(super) recovery_token: Option<TokenSource>,
    /// The sandbox limits.
    #[serde(default)]
    pub limits: Limits,
    /// Changes with everything that a running sink depends on, and not with comments.
    #[serde(skip)]
    pub digest: u64,
    #[serde(skip)]
    pub(super) notes: Notes,
}

/// The number of sinks that a tenant may have unless it sets `sinks`.
pub const DEFAULT_SINKS: usize = 10;

fn sinks() -> usize {
    DEFAULT_SINKS
}

fn share() -> NonZeroU32 {
    NonZeroU32::MIN
}

/// Each sink's buffer for changes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct TenantBuffer {
    /// Bytes to buffer in memory. The rest is spilled to disk.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub memory: u64,
    /// Maximum bytes to spill to disk.
    #[serde(deserialize_with = "bytes")]
    #[schemars(with = "crate::json_schema::Size")]
    pub spill: u64,
}

impl Default for TenantBuffer {
    fn default() -> Self {
        Self {
            memory: 16 * MIB,
            spill: GIB,
        }
    }
}

/// Changes with the settings in the text that concern a running sink. It does not outlive the process.
fn digest(text: &str) -> u64 {
    let mut settings: toml::Table = text.parse().unwrap_or_default();
    // These take effect without a new worker.
    for setting in [
        "version",
        "sinks",
        "share",
        "sessions",
        "status_token",
        "deploy_token",
        "recovery_token",
    ] {
        settings.remove(setting);
    }
    fingerprint(settings.to_string())
}

impl Tenant {
    /// Parses the file of a tenant and resolves its paths.
    pub(super) fn parse(
        file: &File,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let (mut tenant, notes): (Self, _) = parse::read_trusted(&file.text, &file.path, env)?;
        tenant.notes = notes;
        tenant.digest = digest(&file.text);
        if let Some(CheckpointStore::File(_)) = tenant.checkpoint.store {
            return Err(file.refused(
                Message::new("checkpoint.store would be one file shared by all sinks")
                    .advise("remove it to give each sink its own file"),
            ));
        }
        if let Some(LedgerStore::File(_)) = tenant.ledger.store {
            return Err(file.refused(
                Message::new("ledger.store would be one file shared by all sinks")
                    .advise("remove it to give each sink its own file"),
            ));
        }
        if tenant.materialize.memory_budget.is_some() {
            return Err(file.invalid(
                "materialize.memory_budget",
                Message::new("applies to all tenants together").advise("move it to serve.toml"),
            ));
        }
        tenant.fits_places(file)?;
        let folder = file.path.parent().unwrap_or(Path::new(""));
        for token in [
            &mut tenant.status_token,
            &mut tenant.deploy_token,
            &mut tenant.recovery_token,
        ]
        .into_iter()
        .flatten()
        {
            token.start_at(folder);
        }
        tenant.capabilities.start_at(folder);
        for rule in tenant.signing.identities.values_mut() {
            rule.start_at(folder);
            rule.pin_token_url();
        }
        let secrets = tenant.secrets.values_mut().map(|secret| &mut secret.file);
        let registries = tenant.registries.values_mut().flat_map(Registry::files);
        let paths = secrets.chain(registries).chain(tenant.grants.files());
        for path in paths
            .chain([&mut tenant.materialize.password_file])
            .flatten()
        {
            *path = folder.join(&*path);
        }
        Ok(tenant)
    }

    /// All sinks of the process run in places of the same size, which is that of the defaults.
    fn fits_places(&self, file: &File) -> Result<(), ConfigError> {
        let limits = &self.limits.component;
        let most = ComponentLimits::default();
        for (setting, value, most) in [
            ("memories", limits.memories, most.memories),
            ("tables", limits.tables, most.tables),
            ("table_elements", limits.table_elements, most.table_elements),
        ] {
            if value > most {
                return Err(file.refused(format!(
                    "limits.component.{setting}: can be at most {most} in `serve`, which \
                     preallocates component slots of that size"
                )));
            }
        }
        Ok(())
    }
}
