//! One worker's exclusive access to the stored ledger.
//!
//! Every update compares the version that this worker wrote last, so a successor's first update fences
//! it. New pages are *staged*: they count only once the manifest lists their run.

use mz_sink_core::ledger::{Corrupt, Manifest, PageReader, PageWriter, Run, RunBuilder, Version};
use mz_sink_core::owner::Stamp;

use super::Error;
use super::store::{LedgerStore, StoreError, StoredManifest, Update};

/// Staged pages are sent once there are this many.
const PAGES_PER_UPDATE: usize = 32;

pub(super) struct Log {
    pub(super) store: Box<dyn LedgerStore>,
    /// Changes become visible with [`Self::commit`].
    pub(super) manifest: Manifest,
    /// Whose the ledger is from the next update on.
    pub(super) stamp: Option<Stamp>,
    /// Whether another sink may be configured with the same store.
    pub(super) may_be_shared: bool,
    /// The stored version, while this worker is known to hold the fence.
    version: Option<String>,
    seed: u64,
    updates: u64,
    unsent: Vec<(u64, Vec<u8>)>,
    staged_bytes: u64,
    /// Whether the next update deletes the pages that the manifest does not list.
    collects: bool,
    /// The removed views whose tables may be evicted: those that the current batch does not add again.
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
            evictable: Vec::new(),
            has_evicted: false,
            max_bytes,
        }
    }

    pub(super) fn is_fenced_in(&self) -> bool {
        self.version.is_some()
    }

    /// Forgets the fence, because the manifest in memory may differ from the stored one.
    pub(super) fn release(&mut self) {
        self.version = None;
    }

    /// Makes the stored ledger readable without taking it.
    pub(super) async fn peek(&mut self, tag: Option<&str>) -> Result<(), Error> {
        if !self.is_fenced_in() {
            let loaded = self.store.load(tag).await?.ok_or(Corrupt)?;
            self.manifest = Manifest::parse(&loaded.json)?;
            self.discard_staged();
        }
        Ok(())
    }

    /// Takes the ledger that was loaded. A manifest that cannot be read is replaced.
    pub(super) async fn fence(&mut self, loaded: Option<StoredManifest>) -> Result<(), Error> {
        let parsed = loaded
            .as_ref()
            .and_then(|it| Manifest::parse(&it.json).ok());
        self.manifest = parsed.unwrap_or_else(|| Manifest::new(self.seed));
        if let Some((own, found)) = self.stamp.as_ref().zip(self.manifest.stamp.as_ref())
            && self.may_be_shared
            && !own.is_same_sink(found)
        {
            return Err(Error::Outdated("another sink has stamped the ledger"));
        }
        self.manifest.stamp.clone_from(&self.stamp);
        self.version = loaded.map(|it| it.version);
        self.discard_staged();
        self.collects = true;
        self.commit(false).await
    }

    /// Empties the ledger except for the tables that it `keeps`, so that it belongs to no checkpoint.
    pub(super) async fn clear(&mut self, keeps: impl Fn(&str) -> bool) -> Result<(), Error> {
        self.manifest.tags.clear();
        self.manifest.tables.retain(|name, _| keeps(name));
        if self.manifest.tables.is_empty() {
            self.manifest.latest = 0;
        }
        self.discard_staged();
        self.collects = true;
        self.commit(true).await
    }

    /// Gives up the pages that are staged and not listed.
    pub(super) fn discard_staged(&mut self) {
        self.unsent.clear();
        self.collects |= std::mem::take(&mut self.staged_bytes) > 0;
    }

    /// Stores the manifest after runs were listed, and keeps the other staged pages.
    pub(super) async fn publish(&mut self, listed: u64, is_durable: bool) -> Result<(), Error> {
        self.staged_bytes = self.staged_bytes.saturating_sub(listed);
        self.commit(is_durable).await
    }

    /// Stores the manifest, and deletes every page that it does not list.
    pub(super) async fn publish_and_collect(&mut self, is_durable: bool) -> Result<(), Error> {
        (self.staged_bytes, self.collects, self.has_evicted) = (0, true, false);
        let listed = |id: &u64| self.manifest.runs().any(|run| run.pages.contains(id));
        self.unsent.retain(|(id, _)| listed(id));
        self.commit(is_durable).await
    }

    async fn commit(&mut self, is_durable: bool) -> Result<(), Error> {
        self.updates += 1;
        let version = format!("{:016x}-{}", self.seed, self.updates);
        let update = Update {
            expected: self.version.take(),
            manifest: StoredManifest {
                version: version.clone(),
                json: self.manifest.encode(),
            },
            delete: if std::mem::take(&mut self.collects) {
                self.manifest.unused_pages()
            } else {
                Vec::new()
            },
            pages: std::mem::take(&mut self.unsent),
            is_durable,
        };
        if !self.store.commit(update).await? {
            return Err(Error::Displaced);
        }
        self.version = Some(version);
        Ok(())
    }

    /// Makes the staged pages readable.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        self.commit(false).await
    }

    /// Appends the sealed pages to a run, which must be the last one that was staged.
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

    /// Stages a run, within the quota.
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

    /// Whether the quota allows this many more bytes.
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

/// Stages entries in any order as sorted runs, in bounded memory.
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
