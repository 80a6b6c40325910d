//! Merges runs into one sequence of keys, with one page of each run in memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use mz_sink_core::ledger::{
    Corrupt, PageReader, PageWriter, Run, RunBuilder, State, Table, Version, reduce,
};
use mz_sink_core::types::Frontier;

use super::Error;
use super::log::Log;

struct Cursor {
    /// The run being read. `run.pages` shrinks to the pages that have not been loaded yet.
    run: Run,
    page: PageReader,
    /// The cursor's current entry. Its key is stored in the scan's heap.
    version: Option<Version>,
}

pub(super) struct Scan {
    cursors: Vec<Cursor>,
    heap: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
    committed: Option<Frontier>,
    /// The current key.
    pub(super) key: Vec<u8>,
    /// The current key's entries after [`reduce`]. May be empty.
    pub(super) versions: Vec<Version>,
    /// The current key's entries as they are stored. The flag is true if the entry's run is
    /// confirmed.
    pub(super) stored: Vec<(Version, bool)>,
}

impl Scan {
    /// Starts a scan of `runs`. Pass the `committed` frontier only if `runs` are all the runs of a
    /// table, because [`reduce`] then drops deletes and sums counts.
    pub(super) async fn open(
        log: &mut Log,
        runs: &[Run],
        committed: Option<Frontier>,
    ) -> Result<Self, Error> {
        log.flush().await?;
        let cursor = |run: &Run| Cursor {
            run: run.clone(),
            page: PageReader::default(),
            version: None,
        };
        Ok(Self {
            cursors: runs.iter().map(cursor).collect(),
            // Seed the heap with empty keys, which sort before all real ones, so that the first
            // `advance` loads every cursor.
            heap: (0..runs.len())
                .map(|at| Reverse((Vec::new(), at)))
                .collect(),
            committed,
            key: Vec::new(),
            versions: Vec::new(),
            stored: Vec::new(),
        })
    }

    /// Moves to the next key. Returns false at the end.
    pub(super) async fn advance(&mut self, log: &mut Log) -> Result<bool, Error> {
        self.versions.clear();
        self.stored.clear();
        while let Some(mut top) = self.heap.peek_mut() {
            let Reverse((key, at)) = &mut *top;
            if self.versions.is_empty() {
                self.key.clone_from(key);
            } else if *key != self.key {
                break;
            }
            let cursor = &mut self.cursors[*at];
            if let Some(version) = cursor.version {
                let is_confirmed = cursor.run.confirmed;
                self.stored.push((version, is_confirmed));
                let is_certain = is_confirmed && !log.manifest.is_overtaken(version);
                self.versions.push(if is_certain {
                    version
                } else {
                    version.unconfirmed()
                });
            }
            let mut next = cursor.page.next(key)?;
            if next.is_none()
                && let Some(id) = cursor.run.pages.next()
            {
                cursor.page = log.page(id).await?;
                next = cursor.page.next(key)?;
            }
            cursor.version = next;
            if next.is_none() {
                std::collections::binary_heap::PeekMut::pop(top);
            }
        }
        let has_key = !self.versions.is_empty();
        reduce(&mut self.versions, self.committed);
        Ok(has_key)
    }

    /// Returns the state in the current key's first entry.
    pub(super) fn state(&self) -> Option<State> {
        self.versions.first().map(|version| version.state)
    }

    /// Moves up to `key`, and returns whether the runs have it. Keys must be passed in ascending order.
    pub(super) async fn seek(&mut self, log: &mut Log, key: &[u8]) -> Result<bool, Error> {
        while (self.stored.is_empty() || *self.key < *key) && self.advance(log).await? {}
        Ok(!self.stored.is_empty() && self.key == key)
    }
}

impl Log {
    /// Merges `runs` into one staged run, which does not count towards the quota. Keeps only the
    /// keys for which `is_wanted` returns true. The callback may also modify a key's entries.
    pub(super) async fn merge(
        &mut self,
        runs: &[Run],
        committed: Option<Frontier>,
        mut is_wanted: impl FnMut(&[u8], &mut [Version]) -> Result<bool, Corrupt>,
    ) -> Result<Run, Error> {
        let mut scan = Scan::open(self, runs, committed).await?;
        let mut pages = PageWriter::new(self.manifest.seed);
        let mut merged = Run::default();
        while scan.advance(self).await? {
            if is_wanted(&scan.key, &mut scan.versions)? {
                pages.push(&scan.key, &scan.versions);
            }
            if pages.sealed() > 0 {
                self.append(&mut merged, &mut pages).await?;
            }
        }
        pages.seal();
        self.append(&mut merged, &mut pages).await?;
        self.exempt_from_quota(&merged);
        // The merged run counts as confirmed, because the scan has already marked unconfirmed
        // entries as in doubt.
        merged.confirmed = true;
        Ok(merged)
    }

    /// Merges some of `runs` until they need no merge, and returns the replaced ones. The caller must
    /// update the manifest, and then [retire](Self::retire) those.
    pub(super) async fn merge_due(&mut self, runs: &mut Vec<Run>) -> Result<Vec<Run>, Error> {
        let mut table = Table::new(Default::default(), runs.clone());
        let mut replaced = Vec::new();
        while let Some(due) = table.next_merge() {
            table.runs.retain(|run| !due.contains(run));
            table
                .runs
                .push(self.merge(&due, None, |_, _| Ok(true)).await?);
            replaced.extend(due);
        }
        *runs = table.runs;
        Ok(replaced)
    }

    /// Stages the entries of `builder` as a confirmed run that does not count towards the quota.
    pub(super) async fn stage_confirmed(&mut self, builder: &mut RunBuilder) -> Result<Run, Error> {
        let mut run = Run::default();
        let mut pages = builder.finish(self.manifest.seed);
        self.append(&mut run, &mut pages).await?;
        self.exempt_from_quota(&run);
        run.confirmed = true;
        Ok(run)
    }

    /// Removes the unconfirmed runs from a table's `runs`, and returns one with those of their entries
    /// that are still the newest of their keys. A merge would confirm them as in doubt, which in a shared
    /// target would make the sink their owner.
    pub(super) async fn take_marks(&mut self, runs: &mut Vec<Run>) -> Result<Option<Run>, Error> {
        let marks = Vec::from_iter(runs.extract_if(.., |run| !run.confirmed));
        let mut open = RunBuilder::default();
        for page in marks.iter().flat_map(|mark| mark.pages.clone()) {
            let (keys, versions) = self.entries(page).await?;
            let found = self.look_up(runs, &keys).await?;
            for ((key, mark), mut entries) in keys.iter().zip(versions).zip(found) {
                let confirmed = entries.newest();
                entries.0.push((mark, false));
                if entries.newest() != confirmed {
                    open.push(key, mark);
                }
            }
        }
        if open.bytes() == 0 {
            return Ok(None);
        }
        let mut run = self.stage_confirmed(&mut open).await?;
        run.confirmed = false;
        Ok(Some(run))
    }

    /// Merges runs until no table needs a merge. Call this only when no pages are staged, because
    /// it would delete them. Without a `committed` frontier, deleted keys keep their entries.
    pub(super) async fn compact(&mut self, committed: Option<Frontier>) -> Result<(), Error> {
        loop {
            // Skip removed views: changes that were in flight at the removal may be undelivered,
            // even if they are below `committed`.
            let tables = self.manifest.tables.iter();
            let mut tables = tables.filter(|(name, _)| !self.manifest.removed.contains(*name));
            let due = tables.find_map(|(name, table)| {
                Some((name.clone(), table.runs.clone(), table.next_merge()?))
            });
            let Some((name, mut runs, mut due)) = due else {
                return Ok(());
            };
            let mut marks = None;
            if self.manifest.is_shared {
                marks = self.take_marks(&mut runs).await?;
                due.retain(|run| run.confirmed);
            }
            runs.retain(|run| !due.contains(run));
            let committed = if runs.is_empty() { committed } else { None };
            let merged = self.merge(&due, committed, |_, _| Ok(true)).await?;
            runs.extend(marks);
            runs.extend((merged.entries > 0).then_some(merged));
            if let Some(table) = self.manifest.tables.get_mut(&name) {
                table.runs = runs;
            }
            self.publish_and_collect(false).await?;
        }
    }
}
