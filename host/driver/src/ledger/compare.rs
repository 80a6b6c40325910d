//! Reads one view of a batch into ledger entries, and computes its difference from the ledger.

use std::collections::HashSet;
use std::future::poll_fn;
use std::sync::Arc;

use mz_sink_core::batch::{Access, BatchRows};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::duplicates::DuplicateKeys;
use mz_sink_core::ledger::{Fingerprints, Layout, Plan, RowCodec, Run, State, Table, Version};
use mz_sink_core::release::CHUNK_BYTES;
use mz_sink_core::types::{Frontier, Op, Timestamp, View};

use super::Error;
use super::letters::{Letters, Refusals};
use super::log::{Log, Sorter};
use super::scan::Scan;
use super::spool::Spool;
use crate::batch::{BatchReader, lost};

/// The bytes of memory per fingerprint, including the index overhead.
const FINGERPRINT_BYTES: u64 = 9;

/// The length of the timestamp and ordinal that prefix a key, so that changes sort by position.
const POSITION_BYTES: usize = 12;

/// The rows of one view in a batch, with the state needed to record them in the ledger.
pub(super) struct ViewRows<'a> {
    pub(super) log: &'a mut Log,
    pub(super) reader: &'a mut BatchReader,
    pub(super) index: u32,
    pub(super) view: &'a View,
    pub(super) layout: Layout,
    /// The `buffer.memory` setting, in bytes.
    pub(super) memory: usize,
    /// The view's duplicated keys and the snapshot's timestamp. Set only for the snapshot of a view
    /// that is watched for duplicated keys.
    pub(super) duplicates: Option<(&'a DuplicateKeys, Timestamp)>,
}

impl ViewRows<'_> {
    pub(super) fn codec(&self) -> RowCodec {
        RowCodec::new(self.view, &self.layout, self.log.manifest.seed)
    }

    pub(super) fn sorter(&self) -> Sorter {
        Sorter::new(sort_memory(self.memory))
    }

    pub(super) fn empty_chunk(&self) -> Chunk {
        Chunk::new(self.index, self.view.columns.iter().map(|c| &c.ty))
    }

    pub(super) fn warn_of_unfit_key(&self) {
        tracing::warn!(view = %self.view.name, "a delivered key does not fit the new key type, so its delete is not sent");
    }

    pub(super) async fn next(&mut self) -> Result<Option<Arc<Chunk>>, Error> {
        if !self.reader.is_in_view(self.index) {
            return Ok(None);
        }
        // Yield now and then, so that a large view does not starve other sinks on this thread.
        tokio::task::consume_budget().await;
        poll_fn(|context| self.reader.poll_ready(context, Access::Next(CHUNK_BYTES))).await;
        let next = self.reader.next(CHUNK_BYTES).map_err(lost)?;
        Ok(next.map(|(_, chunk)| chunk))
    }

    /// Stages a ledger entry for each row of the view, and returns the sorted runs.
    pub(super) async fn record(&mut self) -> Result<Vec<Run>, Error> {
        let mut codec = self.codec();
        let mut sorter = self.sorter();
        let mut key = Vec::new();
        self.reader.seek_view(self.index);
        while let Some(chunk) = self.next().await? {
            for row in 0..chunk.rows() {
                codec.key(&chunk, row, &mut key);
                let version = codec.version(&chunk, row);
                sorter.push(self.log, &key, version).await?;
            }
        }
        self.doubt_duplicates(&mut sorter).await?;
        sorter.finish(self.log).await
    }

    /// Stages an entry for each row of a snapshot at `time`, and spools a delete for each key that
    /// is in `table` but not in the snapshot.
    pub(super) async fn record_with_deletes(
        &mut self,
        table: &Table,
        time: Timestamp,
        spool: &mut Spool,
    ) -> Result<Vec<Run>, Error> {
        let mut marks = self.sorter();
        marks.runs = self.record().await?;
        if !table.runs.is_empty() {
            let mut ordinal = marks.runs.iter().map(|run| run.entries as u32).sum();
            self.delete(table, time, |_, _| false, &mut marks, &mut ordinal, spool)
                .await?;
        }
        marks.finish(self.log).await
    }

    /// Resyncs a view with the upsert envelope, by comparing its snapshot at `time` with `table`.
    /// Spools each row that differs, and a delete for each key that the snapshot lacks. Returns the
    /// ledger entries for these changes. If the table's layout is outdated, also returns entries
    /// for all rows.
    ///
    /// Unless `is_swapped`, added columns started as NULL, so any other value in them is a change.
    /// A row is not spooled if one of an event sink's `letters` has it, because that is its event.
    pub(super) async fn resync_by_key(
        &mut self,
        table: &Table,
        (plan, is_swapped): (&Plan, bool),
        letters: Option<&Letters>,
        time: Timestamp,
        spool: &mut Spool,
    ) -> Result<(Vec<Run>, Option<Vec<Run>>), Error> {
        let mut delivered_as = self.codecs_of(table, plan.sends_added_columns);
        if !is_swapped {
            let codecs = delivered_as.into_iter();
            delivered_as = codecs.map(RowCodec::with_null_in_added_columns).collect();
        }
        let mut all = (!table.layouts().eq([&self.layout])).then(|| self.sorter());
        let mut codec = self.codec();
        let mut marks = self.sorter();
        let mut open = self.empty_chunk();
        let mut key = Vec::new();
        let mut ordinal = 0_u32;
        // An event sink's entries go on showing which row of a duplicated key the receiver has.
        let mut duplicated = HashSet::new();
        if letters.is_some() && all.is_none() {
            duplicated.extend(self.duplicated_keys());
        } else {
            self.doubt_duplicates(&mut marks).await?;
        }
        if let Some(all) = &mut all {
            self.doubt_duplicates(all).await?;
        }

        // The letters that have the last change of their key in `table`.
        let mut refused = Refusals::default();
        let mut offset = 0;
        while let Some(letters) = letters
            && let newest @ [_, ..] = &*letters.next_keys(&mut offset)?
        {
            let keys = Vec::from_iter(newest.iter().map(|(key, _)| key.clone()));
            let found = self.log.look_up(&table.runs, &keys).await?;
            for ((key, letter), entries) in newest.iter().zip(found) {
                if entries.doubt() != Some(letter.time) {
                    continue;
                }
                refused.insert(key, *letter);
                if !letter.is_put() {
                    let version = Version::new(letter.time, State::Rejected);
                    for sorter in all.iter_mut().chain([&mut marks]) {
                        sorter.push(self.log, key, version).await?;
                    }
                }
            }
        }

        let passes = self.passes(table);
        for pass in 0..passes {
            let is_in_pass = |key: &[u8]| Fingerprints::pass_of(key, passes) == pass;
            let mut delivered = self.fingerprints(table, is_in_pass).await?;
            self.reader.seek_view(self.index);
            while let Some(chunk) = self.next().await? {
                let mut differing = Vec::with_capacity(chunk.rows());
                for row in 0..chunk.rows() {
                    // A delete in a snapshot marks a duplicated key, for which the target keeps its
                    // row.
                    let is_marked = self.duplicates.is_some() && chunk.op(row) == Op::Delete;
                    // Encode the key only if this loop needs it. `undelivered` encodes its own.
                    if passes > 1 || is_marked || all.is_some() || !refused.is_empty() {
                        codec.key(&chunk, row, &mut key);
                    }
                    if !is_in_pass(&key) {
                        continue;
                    }
                    let letter = refused.get(&key);
                    let letter = letter.filter(|letter| letter.has_row(self.view, &chunk, row));
                    if is_marked || letter.is_some() {
                        let time = letter.map_or(time, |letter| letter.time);
                        let version = Version::new(time, State::Rejected);
                        for sorter in all.iter_mut().chain([&mut marks]) {
                            sorter.push(self.log, &key, version).await?;
                        }
                        continue;
                    }
                    if let Some(all) = &mut all {
                        all.push(self.log, &key, codec.version(&chunk, row)).await?;
                    }
                    differing.push(row);
                }
                for row in undelivered(&chunk, differing, &mut delivered_as, &mut delivered) {
                    codec.key(&chunk, row, &mut key);
                    let version = codec.version(&chunk, row);
                    marks.push(self.log, &key, version).await?;
                    open.push_from(&chunk, row);
                    open.ordinals.pop();
                    open.ordinals.push(ordinal);
                    ordinal = ordinal.saturating_add(1);
                    spool.take_if_full(&mut open)?;
                }
            }
            spool.take(&mut open)?;
            let missing = delivered.into_missing();
            let is_kept = |key: &[u8], state| match state {
                _ if !is_in_pass(key) || duplicated.contains(key) => true,
                State::Present(digest) => !missing.contains(Fingerprints::of(key, digest)),
                _ => false,
            };
            self.delete(table, time, is_kept, &mut marks, &mut ordinal, spool)
                .await?;
        }
        let all = match all {
            Some(all) => Some(all.finish(self.log).await?),
            None => None,
        };
        Ok((marks.finish(self.log).await?, all))
    }

    /// Spools a delete for each key that has left the view after the target had refused all its puts.
    /// Such a key has one of the `letters`, but `runs` do not show it as present. Its delete is not
    /// sent, and only closes the dead letter.
    pub(super) async fn delete_refused_keys(
        &mut self,
        runs: &[Run],
        letters: &Letters,
        time: Timestamp,
        spool: &mut Spool,
    ) -> Result<(), Error> {
        let codec = self.codec();
        let mut open = self.empty_chunk();
        let mut offset = 0;
        while let newest @ [_, ..] = &*letters.next_keys(&mut offset)? {
            let puts = newest.iter().filter(|(_, letter)| letter.is_put());
            let keys = Vec::from_iter(puts.map(|(key, _)| key.clone()));
            let found = self.log.look_up(runs, &keys).await?;
            for (key, entries) in keys.iter().zip(found) {
                // An unconfirmed entry is that of a row which the resync sends.
                let is_settled = entries.0.iter().all(|(_, is_confirmed)| *is_confirmed);
                if is_settled && !entries.may_be_present() {
                    codec.push_row(key, (time, 0, -1), &mut open)?;
                    spool.take_if_full(&mut open)?;
                }
            }
        }
        spool.take(&mut open)
    }

    /// Returns the codecs for checking whether a row still matches its digest in `table`: one for
    /// each column layout and value spelling that `table` may have used. A layout with a column that
    /// was removed or has changed its text form gets none, so its rows count as changed.
    pub(super) fn codecs_of(&self, table: &Table, needs_all_columns: bool) -> Vec<RowCodec> {
        // An interrupted resync has confirmed its rows in the new layout, which the table adopts
        // only at the commit.
        let new = self.layout.with_digests_of(&table.layout);
        let new = Some(&new).filter(|new| **new != table.layout);
        let layouts = table.layouts().chain(new);
        let layouts = layouts.filter(|layout| self.layout.can_match(layout, needs_all_columns));
        let codec = |layout: &Layout| RowCodec::new(self.view, layout, self.log.manifest.seed);
        let codecs =
            layouts.flat_map(|layout| [Some(codec(layout)), codec(layout).with_old_spellings()]);
        codecs.flatten().collect()
    }

    /// Returns how many passes over `table` are needed so that the fingerprints of one pass fit in
    /// memory.
    pub(super) fn passes(&self, table: &Table) -> u64 {
        let entries: u64 = table.runs.iter().map(|run| run.entries).sum();
        let passes = (entries * FINGERPRINT_BYTES).div_ceil(2 * self.memory.max(1) as u64);
        passes.max(1)
    }

    pub(super) async fn fingerprints(
        &mut self,
        table: &Table,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Fingerprints, Error> {
        let mut fingerprints = Vec::new();
        let mut scan = Scan::open(self.log, &table.runs, None).await?;
        while scan.advance(self.log).await? {
            if let Some(State::Present(digest)) = scan.state()
                && is_wanted(&scan.key)
            {
                fingerprints.push(Fingerprints::of(&scan.key, digest));
            }
        }
        Ok(Fingerprints::new(fingerprints))
    }

    /// Spools a delete for each key of `table` that may still be in the target, and records
    /// the delete in `marks`. Skips keys that already have an entry in `marks`, and keys for which
    /// `is_kept` is true.
    async fn delete(
        &mut self,
        table: &Table,
        time: Timestamp,
        is_kept: impl Fn(&[u8], State) -> bool,
        marks: &mut Sorter,
        ordinal: &mut u32,
        spool: &mut Spool,
    ) -> Result<(), Error> {
        marks.flush(self.log).await?;
        let mut marked = Scan::open(self.log, &marks.runs, None).await?;
        let mut scan = Scan::open(self.log, &table.runs, None).await?;
        let codec = self.codec();
        let mut open = self.empty_chunk();
        while scan.advance(self.log).await? {
            let state = scan.state().unwrap_or(State::Deleted);
            let is_missing = state != State::Deleted && !is_kept(&scan.key, state);
            if !is_missing || marked.seek(self.log, &scan.key).await? {
                continue;
            }
            let delete = (time, *ordinal, -1);
            if codec.push_row(&scan.key, delete, &mut open).is_err() {
                // An operator has accepted a narrower column type, and this key does not fit it.
                self.warn_of_unfit_key();
                continue;
            }
            *ordinal = ordinal.saturating_add(1);
            let version = Version::new(time, State::Deleted);
            marks.push(self.log, &scan.key, version).await?;
            spool.take_if_full(&mut open)?;
        }
        spool.take(&mut open)
    }

    /// Resyncs a view with the diff envelope. Changes that were in flight are spooled again
    /// unchanged, so that they keep their idempotency keys and count only once. The remaining
    /// difference is spooled at `time`, and its entries are returned.
    pub(super) async fn resync_by_count(
        &mut self,
        table: &Table,
        (committed, time): (Frontier, Timestamp),
        spool: &mut Spool,
    ) -> Result<Vec<Run>, Error> {
        let mut runs = [table.runs.clone(), self.record().await?].concat();
        let mut marks = self.sorter();
        let mut by_time = self.sorter();
        marks.runs = self.collapse_duplicates(&runs, committed).await?;
        runs.extend(marks.runs.iter().cloned());
        let mut scan = Scan::open(self.log, &runs, Some(committed)).await?;
        let mut next_ordinal = 0_u32;
        let mut positioned = Vec::new();
        while scan.advance(self.log).await? {
            let mut missing = 0_i64;
            let mut changes = Vec::new();
            for version in &scan.versions {
                let State::Counted { diff, ordinal } = version.state else {
                    continue;
                };
                missing = missing.saturating_add(if version.time == time { diff } else { -diff });
                if (committed..time).contains(&version.time) {
                    changes.push((*version, ordinal));
                }
            }
            if missing != 0 {
                let diff = missing;
                let ordinal = next_ordinal;
                let version = Version::new(time, State::Counted { diff, ordinal });
                next_ordinal = next_ordinal.saturating_add(1);
                marks.push(self.log, &scan.key, version).await?;
                changes.push((version, ordinal));
            }
            for (version, ordinal) in changes {
                positioned.clear();
                positioned.extend(version.time.to_be_bytes());
                positioned.extend(ordinal.to_be_bytes());
                positioned.extend(&scan.key);
                by_time.push(self.log, &positioned, version).await?;
            }
        }

        let runs = by_time.finish(self.log).await?;
        let mut scan = Scan::open(self.log, &runs, None).await?;
        let codec = self.codec();
        let mut open = self.empty_chunk();
        while scan.advance(self.log).await? {
            for version in &scan.versions {
                if let State::Counted { diff, ordinal } = version.state {
                    let key = &scan.key[POSITION_BYTES..];
                    codec.push_row(key, (version.time, ordinal, diff), &mut open)?;
                }
            }
            spool.take_if_full(&mut open)?;
        }
        spool.take(&mut open)?;
        marks.finish(self.log).await
    }
}

/// Returns the `rows` whose fingerprint is not in `delivered` under any codec. Marks the
/// fingerprints of the other rows as found.
pub(super) fn undelivered(
    chunk: &Chunk,
    mut rows: Vec<usize>,
    codecs: &mut [RowCodec],
    delivered: &mut Fingerprints,
) -> Vec<usize> {
    let mut key = Vec::new();
    for codec in codecs {
        let fingerprint = |row: usize| {
            codec.key(chunk, row, &mut key);
            match codec.version(chunk, row).state {
                State::Present(digest) => (row, Fingerprints::of(&key, digest)),
                _ => (row, Fingerprints::NONE),
            }
        };
        let mut candidates = rows.into_iter().map(fingerprint).collect();
        delivered.take_found(&mut candidates);
        rows = candidates.into_iter().map(|(row, _)| row).collect();
    }
    rows
}

/// Returns the memory limit for sorting ledger entries, given the `buffer.memory` setting.
pub(super) fn sort_memory(memory: usize) -> usize {
    memory / 4
}
