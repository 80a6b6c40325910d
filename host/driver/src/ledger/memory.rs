//! A ledger store in memory, for tests and simulations.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};

use super::store::{LedgerStore, StoreFuture, StoredManifest, Update};
use crate::mutex::lock;

#[derive(Clone, Debug, Default)]
struct Content {
    manifest: Option<StoredManifest>,
    pages: BTreeMap<u64, Vec<u8>>,
}

/// An in-memory [`LedgerStore`]. Clones share the same ledger.
#[derive(Clone, Debug, Default)]
pub struct MemoryLedger(Arc<Mutex<Content>>);

impl MemoryLedger {
    /// Returns an independent copy of the ledger.
    #[must_use]
    pub fn backup(&self) -> Self {
        Self(Arc::new(Mutex::new(lock(&self.0).clone())))
    }

    /// Replaces the ledger's content with a copy of `backup`.
    pub fn restore(&self, backup: &Self) {
        let content = lock(&backup.0).clone();
        *lock(&self.0) = content;
    }

    /// Returns the stored manifest, if there is one.
    pub fn manifest(&self) -> Option<StoredManifest> {
        lock(&self.0).manifest.clone()
    }
}

impl LedgerStore for MemoryLedger {
    fn load(&mut self) -> StoreFuture<'_, Option<StoredManifest>> {
        Box::pin(ready(Ok(self.manifest())))
    }

    fn page(&mut self, id: u64) -> StoreFuture<'_, Option<Vec<u8>>> {
        Box::pin(ready(Ok(lock(&self.0).pages.get(&id).cloned())))
    }

    fn commit(&mut self, update: Update) -> StoreFuture<'_, bool> {
        let mut content = lock(&self.0);
        let applies =
            content.manifest.as_ref().map(|stored| &stored.version) == update.expected.as_ref();
        if applies {
            content.manifest = Some(update.manifest);
            let is_deleted = |id: &u64| update.delete.iter().any(|range| range.contains(id));
            content.pages.retain(|id, _| !is_deleted(id));
            content.pages.extend(update.pages);
        }
        Box::pin(ready(Ok(applies)))
    }

    fn remove(&mut self) -> StoreFuture<'_, ()> {
        *lock(&self.0) = Content::default();
        Box::pin(ready(Ok(())))
    }
}
