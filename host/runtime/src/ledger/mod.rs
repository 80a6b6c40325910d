//! Where the ledger of a sink is kept. Internal to the host; not a stable API.

mod local_state;

use std::path::PathBuf;
use std::sync::Arc;

use mz_sink_checkpoints::ledger::{FileLedger, PostgresLedger};
use mz_sink_config::{CheckpointStore, Config, LedgerStore as Setting};
use mz_sink_core::ledger::{self, Manifest};
use mz_sink_driver::ledger::{LedgerOptions, LedgerStore, StoreError};

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::load;
use local_state::LocalState;
pub(crate) use local_state::state_directory;

/// The ledger of a deployment. Nothing is opened yet.
pub struct SinkLedger {
    store: Box<dyn LedgerStore>,
    locator: Locator,
    config: Arc<Config>,
}

/// Finds a sink's files again from another working directory or with other settings.
#[derive(Clone)]
pub(crate) struct Locator {
    file: Option<FileLedger>,
    local: Option<Arc<LocalState>>,
}

impl SinkLedger {
    /// Locates the ledger: `ledger.store`, or beside the checkpoint file, or in the state directory.
    ///
    /// # Errors
    /// Returns an error if its PostgreSQL connection is misconfigured.
    pub fn locate(deployment: &Deployment) -> Result<Self, Failure> {
        let config = Arc::new(deployment.config.clone());
        let local = LocalState::of(deployment).map(Arc::new);
        let (path, alternatives) = match (&config.ledger.store, &config.checkpoint.store) {
            (Some(Setting::Postgres(name)), _) => {
                let connection = config.postgres.get(name).ok_or_else(|| {
                    config.wrong(
                        "ledger.store",
                        format!("there is no [postgres.{name}]; add it"),
                    )
                })?;
                let connect = load::connect_source(&config, name, connection)?;
                let store = PostgresLedger::new(config.sink_id.clone(), name.clone(), connect);
                return Ok(Self {
                    store: Box::new(store),
                    locator: Locator { file: None, local },
                    config,
                });
            }
            (Some(Setting::File(path)), _) => (path.clone(), Vec::new()),
            (_, checkpoint) => {
                let default = match (checkpoint, &local) {
                    (Some(CheckpointStore::File(path)), _) => path.with_added_extension("ledger"),
                    (_, Some(local)) => local.default_ledger(),
                    (_, None) => config
                        .path()
                        .with_file_name(format!("{}.ledger", config.sink_id)),
                };
                let known = local.as_ref().and_then(|local| local.known_ledger());
                let path = known.filter(|_| !default.exists()).unwrap_or(default);
                let others = local.as_ref().map(|local| local.other_ledgers());
                (path, others.unwrap_or_default())
            }
        };
        let file = FileLedger::new(path, alternatives);
        Ok(Self {
            store: Box::new(file.clone()),
            locator: Locator {
                file: Some(file),
                local,
            },
            config,
        })
    }

    /// Describes the store for messages.
    pub fn location(&self) -> String {
        match (self.locator.path(), self.config.ledger.connection()) {
            (Some(path), _) => format!("file:{}", path.display()),
            (None, name) => format!("postgres:{}", name.map_or("", String::as_str)),
        }
    }

    /// Whether a ledger is stored, even a damaged one.
    ///
    /// # Errors
    /// Returns an error if the store cannot be used.
    pub async fn exists(&mut self) -> Result<bool, Failure> {
        match self.store.load(None).await {
            Ok(manifest) => Ok(manifest.is_some()),
            Err(StoreError::Corrupt) => Ok(true),
            Err(error) => Err(Failure::failed("ledger", error)),
        }
    }

    /// Whether a resync from this checkpoint could use the ledger.
    pub async fn matches(&mut self, checkpoint: &str) -> bool {
        let tag = ledger::tag(checkpoint);
        let stored = self.store.load(tag.as_deref()).await.ok().flatten();
        let manifest = stored.and_then(|stored| Manifest::parse(&stored.json).ok());
        manifest.is_some_and(|it| !it.tables.is_empty() && it.belongs_to(tag.as_deref()))
    }

    /// Whether it is a file that does not exist.
    pub fn is_missing_file(&self) -> bool {
        self.locator.path().is_some_and(|path| !path.exists())
    }

    /// Deletes the ledger, and the sink's entry in the state directory.
    ///
    /// # Errors
    /// Returns an error if the store cannot be written.
    pub async fn remove(mut self) -> Result<(), Failure> {
        let removed = self.store.remove().await;
        removed.map_err(|error| Failure::failed("ledger", error))?;
        if let Some(local) = &self.locator.local {
            local.unregister();
        }
        Ok(())
    }

    pub(crate) fn into_options(self) -> (LedgerOptions, Locator) {
        let mut options = LedgerOptions::boxed(self.store);
        options.max_bytes = self.config.ledger.max_size;
        options.dead_letters = Box::new(move || {
            let letters = crate::dead_letters::list(&self.config);
            Ok(letters
                .map_err(|error| error.to_string())?
                .unwrap_or_default())
        });
        (options, self.locator)
    }
}

impl Locator {
    fn path(&self) -> Option<PathBuf> {
        self.file.as_ref().map(FileLedger::path)
    }

    /// Whether the sink has run on this machine with the objects that it names now.
    pub(crate) fn has_read_objects(&self) -> bool {
        self.local.as_ref().is_some_and(|it| it.has_read_objects())
    }

    /// Records where the sink keeps its state.
    pub(crate) fn register(&self) {
        if let Some(local) = &self.local
            && let Err(error) = local.register(self.path())
        {
            tracing::debug!(%error, "the sink was not recorded in the state directory");
        }
    }

    /// Sentences that name this sink's earlier checkpoint and those of similar sinks, and say how to
    /// continue them.
    pub(crate) fn earlier_sinks(&self) -> String {
        self.local
            .as_ref()
            .map(|local| local.describe_earlier())
            .unwrap_or_default()
    }
}
