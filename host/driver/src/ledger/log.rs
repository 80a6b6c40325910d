//! One worker's exclusive access to the stored ledger.
//!
//! Every update is a compare-and-set on the version that this worker wrote last, so a successor's
//! first update fences this worker. New pages are *staged*: they take effect only once the manifest
//! lists their run.

use std::collections::BTreeMap;
use std::ops::Range;

use mz_sink_core::ledger::{Corrupt, Manifest, PageReader, PageWriter, Run, RunBuilder, Version};
use mz_sink_core::owner::Stamp;

use super::Error;
use super::store::{LedgerStore, StoreError, StoredManifest, Update};

/// Staged pages are sent to the store in groups of this size.
const PAGES_PER_UPDATE: usize = 32;

pub(super) struct Log {
    pub(super) store: Box<dyn LedgerStore>,
    /// The in-memory manifest. [`Self::commit`] writes changes to the store.
    pub(super) manifest: Manifest,
    /// Identifies the sink that owns the ledger. It is written to the manifest when this worker
    /// takes over.
    pub(super) stamp: Option<Stamp>,
    /// Whether another sink may be configured with the same store.
    pub(super) may_be_shared: bool,
    /// The stored manifest's version. `None` unless this worker is known to own the ledger.
    version: Option<String>,
    seed: u64,
    updates: u64,
    unsent: Vec<(u64, Vec<u8>)>,
    staged_bytes: u64,
    /// Whether the next update deletes the pages that the manifest does not list.
    collects: bool,
    /// Pages that the manifest no longer lists, which the next update deletes.
    retired: Vec<Range<u64>>,
    /// The first key of each page that a lookup has needed, by page id.
    pub(super) first_keys: BTreeMap<u64, Vec<u8>>,
    /// The names of the views whose tables may be evicted to stay within the quota. These views
    /// were removed from the sink, and are not in the current batch.
    pub(super) evictable: Vec<String>,
    /// Whether the pages of an evicted table are still stored.
    pub(super) has_evicted: bool,
    max_bytes: u64,
}

impl Log {
    pub(super) fn new(store: Box<dyn LedgerStore>, seed: u64, max_bytes: u64) -> Self {
        Self {
            store,
            manifest: Manifest::new(seed),
            stamp: None,
            may_be_shared: false,
            version: None,
            seed,
            updates: 0,
            unsent: Vec::new(),
            staged_bytes: 0,
            collects: false,
            retired: Vec::new(),
            first_keys: BTreeMap::new(),
            evictable: Vec::new(),
            has_evicted: false,
            max_bytes,
        }
    }

    pub(super) fn is_fenced_in(&self) -> bool {
        self.version.is_some()
    }

    /// Gives up ownership, so that the next write reloads the manifest, which may differ from the
    /// one in memory.
    pub(super) fn release(&mut self) {
        self.version = None;
    }

    /// Loads the stored manifest for reading, without fencing the worker that owns the ledger.
    pub(super) async fn peek(&mut self) -> Result<(), Error> {
        if !self.is_fenced_in() {
            let loaded = self.store.load().await?.ok_or(Corrupt)?;
            self.adopt(Manifest::parse(&loaded.json)?);
        }
        Ok(())
    }

    /// Replaces the manifest, and forgets everything that refers to the page ids of the old one.
    fn adopt(&mut self, manifest: Manifest) {
        self.manifest = manifest;
        self.retired.clear();
        self.first_keys.clear();
        self.discard_staged();
    }

    /// Takes ownership of the ledger by rewriting the `loaded` manifest, which fences earlier
    /// workers. A manifest that cannot be parsed is replaced with an empty one.
    pub(super) async fn fence(&mut self, loaded: Option<StoredManifest>) -> Result<(), Error> {
        let parsed = loaded
            .as_ref()
            .and_then(|stored| Manifest::parse(&stored.json).ok());
        self.adopt(parsed.unwrap_or_else(|| Manifest::new(self.seed)));
        if let Some((own, found)) = self.stamp.as_ref().zip(self.manifest.stamp.as_ref())
            && self.may_be_shared
            && !own.is_same_sink(found)
        {
            return Err(Error::Outdated("another sink has stamped the ledger"));
        }
        self.manifest.stamp.clone_from(&self.stamp);
        self.version = loaded.map(|stored| stored.version);
        self.collects = true;
        self.commit(false).await
    }

    /// Removes all tables except those for which `keeps` is true, and detaches the ledger from
    /// every checkpoint.
    pub(super) async fn clear(&mut self, keeps: impl Fn(&str) -> bool) -> Result<(), Error> {
        self.manifest.tags.clear();
        self.manifest.load = None;
        self.manifest.progress = None;
        self.manifest.overtaken = None;
        self.manifest.tables.retain(|name, _| keeps(name));
        if self.manifest.tables.is_empty() {
            self.manifest.latest = 0;
            self.manifest.sequence = None;
        }
        self.discard_staged();
        self.collects = true;
        self.commit(true).await
    }

    /// Discards the staged pages that the manifest does not list.
    pub(super) fn discard_staged(&mut self) {
        self.unsent.clear();
        self.collects |= std::mem::take(&mut self.staged_bytes) > 0;
    }

    /// Like [`Self::discard_staged`], but keeps the staged pages that the manifest lists already.
    pub(super) fn discard_unlisted(&mut self) {
        let listed = |id: &u64| self.manifest.runs().any(|run| run.pages.contains(id));
        self.unsent.retain(|(id, _)| listed(id));
        self.collects |= std::mem::take(&mut self.staged_bytes) > 0;
    }

    /// Makes the next update delete the pages of `runs`, which the manifest must no longer list.
    pub(super) fn retire(&mut self, runs: &[Run]) {
        self.retired
            .extend(runs.iter().map(|run| run.pages.clone()));
    }

    /// Stores the manifest. `listed` is the size in bytes of the staged runs that the caller has
    /// added to the manifest. Other staged pages stay staged.
    pub(super) async fn publish(&mut self, listed: u64, is_durable: bool) -> Result<(), Error> {
        self.staged_bytes = self.staged_bytes.saturating_sub(listed);
        self.commit(is_durable).await
    }

    /// Stores the manifest, and deletes every page that it does not list.
    pub(super) async fn publish_and_collect(&mut self, is_durable: bool) -> Result<(), Error> {
        self.discard_unlisted();
        self.collects = true;
        self.has_evicted = false;
        self.commit(is_durable).await
    }

    async fn commit(&mut self, is_durable: bool) -> Result<(), Error> {
        self.updates += 1;
        let version = format!("{:016x}-{}", self.seed, self.updates);
        let mut delete = std::mem::take(&mut self.retired);
        if std::mem::take(&mut self.collects) {
            delete = self.manifest.unused_pages();
        }
        for pages in &delete {
            self.first_keys
                .extract_if(pages.clone(), |_, _| true)
                .for_each(drop);
        }
        let update = Update {
            expected: self.version.take(),
            manifest: StoredManifest {
                version: version.clone(),
                json: self.manifest.encode(),
            },
            delete,
            pages: std::mem::take(&mut self.unsent),
            is_durable,
        };
        if !self.store.commit(update).await? {
            return Err(Error::Displaced);
        }
        self.version = Some(version);
        Ok(())
    }

    /// Sends the staged pages to the store, so that they can be read.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        self.commit(false).await
    }

    /// Appends the sealed pages to `run`. A run's page ids are consecutive, so `run` must be the
    /// most recently staged one.
    pub(super) async fn append(
        &mut self,
        run: &mut Run,
        pages: &mut PageWriter,
    ) -> Result<(), Error> {
        for page in pages.take() {
            let id = self.manifest.next_page;
            self.manifest.next_page += 1;
            run.pages = if run.pages.is_empty() {
                id
            } else {
                run.pages.start
            }..id + 1;
            run.bytes += page.len() as u64;
            self.staged_bytes += page.len() as u64;
            self.unsent.push((id, page));
            if self.unsent.len() >= PAGES_PER_UPDATE {
                self.flush().await?;
            }
        }
        run.entries = pages.entries();
        Ok(())
    }

    /// Stages `pages` as a new run. If that exceeds the quota, evicts the tables of removed views,
    /// or fails.
    pub(super) async fn stage(&mut self, mut pages: PageWriter) -> Result<Run, Error> {
        let mut run = Run::default();
        self.append(&mut run, &mut pages).await?;
        while !self.has_room(0) {
            if !self.evict_removed_view() {
                return Err(Error::Full(self.max_bytes));
            }
        }
        Ok(run)
    }

    /// Whether `bytes` more would still fit into the quota.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        let listed: u64 = self.manifest.runs().map(|run| run.bytes).sum();
        listed + self.staged_bytes + bytes <= self.max_bytes
    }

    pub(super) fn exempt_from_quota(&mut self, staged: &Run) {
        self.staged_bytes -= staged.bytes;
    }

    pub(super) async fn page(&mut self, id: u64) -> Result<PageReader, Error> {
        let page = self.store.page(id).await?.ok_or(StoreError::Corrupt)?;
        Ok(PageReader::new(page, self.manifest.seed)?)
    }
}

/// An external sorter: accepts ledger entries in any order, and stages them as sorted runs in
/// bounded memory.
pub(super) struct Sorter {
    builder: RunBuilder,
    max_bytes: usize,
    pub(super) runs: Vec<Run>,
}

impl Sorter {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            builder: RunBuilder::default(),
            max_bytes,
            runs: Vec::new(),
        }
    }

    pub(super) async fn push(
        &mut self,
        log: &mut Log,
        key: &[u8],
        version: Version,
    ) -> Result<(), Error> {
        self.builder.push(key, version);
        if self.builder.bytes() >= self.max_bytes {
            self.flush(log).await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, log: &mut Log) -> Result<(), Error> {
        if self.builder.bytes() > 0 {
            let pages = self.builder.finish(log.manifest.seed);
            self.runs.push(log.stage(pages).await?);
        }
        Ok(())
    }

    pub(super) async fn finish(mut self, log: &mut Log) -> Result<Vec<Run>, Error> {
        self.flush(log).await?;
        Ok(self.runs)
    }
}
