//! Inspects and removes the ledger in a sink's [state](crate::state).

use mz_sink_core::ledger::{self, Manifest};
use mz_sink_core::session::SessionError;
use mz_sink_driver::ledger::{LedgerStore, StoreError};

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::state::State;

/// A handle to a deployment's ledger. Creating the handle does not open the store.
pub struct SinkLedger {
    store: Box<dyn LedgerStore>,
    state: State,
}

impl SinkLedger {
    /// Finds the store that holds the deployment's ledger, without opening it.
    ///
    /// # Errors
    /// Returns an error if the ledger's PostgreSQL connection is misconfigured.
    pub fn locate(deployment: &Deployment) -> Result<Self, Failure> {
        let state = deployment.state()?.clone();
        let store = state.ledger_store();
        Ok(Self { store, state })
    }

    /// Describes the store for messages.
    pub fn location(&self) -> String {
        self.state.ledger_location()
    }

    /// Returns whether this sink has a ledger. A corrupt ledger counts.
    ///
    /// # Errors
    /// Returns an error if the store cannot be used.
    pub async fn exists(&mut self) -> Result<bool, Failure> {
        match self.store.load().await {
            Ok(manifest) => Ok(manifest.is_some() && self.state.owns_ledger()),
            Err(StoreError::Corrupt) => Ok(true),
            Err(error) => Err(store_failure(error)),
        }
    }

    async fn manifest(&mut self) -> Option<Manifest> {
        let stored = self.store.load().await.ok()??;
        Manifest::parse(&stored.json).ok()
    }

    /// Returns whether a resync from `checkpoint` could use the ledger.
    pub async fn matches(&mut self, checkpoint: &str) -> bool {
        let tag = ledger::tag(checkpoint);
        self.manifest().await.is_some_and(|manifest| {
            !manifest.tables.is_empty() && manifest.belongs_to(tag.as_deref())
        })
    }

    /// Returns how many rows of the unfinished batch after `checkpoint` are delivered, and how many it
    /// has.
    pub async fn progress(&mut self, checkpoint: &str) -> Option<(u64, u64)> {
        self.manifest().await?.progress_after(checkpoint)
    }

    /// Returns the error, if any, that would keep an event sink from starting with this ledger and
    /// `checkpoint`.
    pub(crate) async fn refuses_events(
        &mut self,
        checkpoint: Option<&str>,
    ) -> Option<SessionError> {
        let tag = checkpoint.and_then(ledger::tag);
        match self.store.load().await {
            Ok(Some(stored)) if checkpoint.is_none() => {
                let manifest = Manifest::parse(&stored.json).ok()?;
                let has_sent = !manifest.tables.is_empty() && !manifest.belongs_to(None);
                has_sent.then_some(SessionError::CheckpointMissing)
            }
            Err(StoreError::Unusable(why)) if tag.is_some() => Some(SessionError::Ledger(why)),
            _ => None,
        }
    }

    /// Returns whether the ledger is configured as a file, and that file does not exist.
    pub fn is_missing_file(&self) -> bool {
        self.state.ledger_file().is_some_and(|path| !path.exists())
    }

    /// Deletes the ledger.
    ///
    /// # Errors
    /// Returns an error if the store cannot be written.
    pub async fn remove(mut self) -> Result<(), Failure> {
        let removed = self.store.remove().await;
        removed.map_err(store_failure)
    }
}

fn store_failure(error: StoreError) -> Failure {
    Failure::failed("ledger", error.message())
}
