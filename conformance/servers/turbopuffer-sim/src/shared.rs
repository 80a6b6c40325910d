//! The state that all requests to a server share.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::account::Account;
use crate::backlog::{Backlog, Indexing};
use crate::latency::Latency;
use crate::limits::Limits;
use crate::store::Store;

/// The state that all requests share.
pub(crate) struct Shared {
    /// A request must have one of them, if there are any.
    api_keys: Mutex<Vec<String>>,
    pub(crate) limits: Limits,
    pub(crate) store: Store,
    indexer: Mutex<Indexer>,
    account: Mutex<Account>,
    latency: Mutex<Option<Latency>>,
    pub(crate) started: Instant,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Indexer {
    pub(crate) indexing: Option<Indexing>,
    /// Added to the clock.
    pub(crate) advanced: Duration,
}

impl Shared {
    pub(crate) fn new(api_key: Option<String>, limits: Limits) -> Self {
        Self {
            api_keys: Mutex::new(api_key.into_iter().collect()),
            limits,
            store: Store::default(),
            indexer: Mutex::default(),
            account: Mutex::default(),
            latency: Mutex::default(),
            started: Instant::now(),
        }
    }

    pub(crate) fn indexer(&self) -> MutexGuard<'_, Indexer> {
        self.indexer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn latency_model(&self) -> MutexGuard<'_, Option<Latency>> {
        self.latency.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is left of a backlog now.
    pub(crate) fn unindexed(&self, backlog: Backlog) -> Backlog {
        let indexer = *self.indexer();
        backlog.at(self.started.elapsed() + indexer.advanced, indexer.indexing)
    }

    pub(crate) fn api_keys(&self) -> MutexGuard<'_, Vec<String>> {
        self.api_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
