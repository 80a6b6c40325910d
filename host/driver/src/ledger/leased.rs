//! Records a leased sink's rows piece by piece. A key is marked as in doubt just before it is sent,
//! and confirmed as soon as the sink returns, so the ledger has no entry for a row that was never
//! sent.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::delivery::PieceOutcome;
use mz_sink_core::ledger::{
    Layout, Manifest, Overtaken, RowCodec, Run, RunBuilder, Table, Version,
};
use mz_sink_core::types::{Op, Timestamp, View};

use super::overtaken::LateDeletes;
use super::{Error, Ledger};

/// The number of runs in a table above which they are merged before the batch has committed.
const MAX_RUNS: usize = 32;

/// The unconfirmed entries of one piece.
pub(crate) struct Marks {
    /// The run of each view, by its name.
    runs: BTreeMap<String, Run>,
    /// The time of the first row's entry. Each further row has the next one.
    pub(super) first: Timestamp,
    pub(super) late_deletes: LateDeletes,
    /// The puts that were overtaken before this piece.
    overtaken: Option<Overtaken>,
}

impl Ledger {
    /// Returns the table of `view`, unless its keys are those of other columns.
    pub(super) fn table(&self, view: &View) -> Option<&Table> {
        let table = self.log.manifest.tables.get(&view.name);
        table.filter(|table| Layout::of(view, self.envelope).has_key_of(&table.layout))
    }

    /// Returns the codec for the entries in the table of `view`.
    pub(super) fn codec(&self, view: &View) -> RowCodec {
        let mut layout = Layout::of(view, self.envelope);
        if let Some(table) = self.table(view) {
            layout = layout.with_digests_of(&table.layout);
        }
        RowCodec::new(view, &layout, self.log.manifest.seed)
    }

    /// Durably marks the keys of `chunks` as in doubt, with the puts that their `late_deletes` overtake.
    /// Also stores all earlier confirmations, and the batch's `progress`.
    pub(crate) async fn mark(
        &mut self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        late_deletes: LateDeletes,
        progress: (u64, u64),
    ) -> Result<Marks, Error> {
        let tables = self.log.manifest.tables.values();
        if tables.map(|table| table.runs.len()).max() > Some(MAX_RUNS) {
            self.log.compact(None).await?;
        }
        let mut marks = BTreeMap::new();
        let mut key = Vec::new();
        let first = self.log.manifest.next_sequence();
        let chunks = chunks.iter();
        let all = chunks.flat_map(|chunk| (0..chunk.rows()).map(move |row| (&**chunk, row)));
        self.log.manifest.sequence = Some(first + all.clone().count() as u64);
        for (view, index) in views.iter().zip(0..) {
            if self.table(view).is_none() {
                continue;
            }
            let mut codec = self.codec(view);
            let mut builder = RunBuilder::default();
            let rows = all
                .clone()
                .zip(first..)
                .filter(|(row, _)| row.0.view == index);
            let (rows, times): (Vec<_>, Vec<_>) = rows.unzip();
            // A repair of an unshared target also deletes keys that the sink never put. They get no
            // entry, which would let a resync delete them again.
            let mut found = Vec::new().into_iter();
            if self.pending.is_none() {
                found = self.records(view, &rows).await?.into_iter();
            }
            for ((chunk, row), time) in rows.into_iter().zip(times) {
                let record = found.next();
                let is_own = record.is_none_or(|(_, record)| record.entries.may_be_present());
                if is_own || chunk.op(row) == Op::Put {
                    codec.key(chunk, row, &mut key);
                    builder.push(&key, Version::new(time, codec.version(chunk, row).state));
                }
            }
            if builder.bytes() > 0 {
                let pages = builder.finish(self.log.manifest.seed);
                marks.insert(view.name.clone(), self.log.stage(pages).await?);
            }
        }
        for (name, table) in &mut self.log.manifest.tables {
            table.runs.extend(marks.get(name).cloned());
        }
        let listed = marks.values().map(|run| run.bytes).sum();
        self.set_progress(progress);
        let overtaken = self.log.manifest.overtaken.clone();
        for (index, refused_at) in &late_deletes {
            self.overtake(*refused_at..first + index);
        }
        self.log.publish(listed, true).await?;
        Ok(Marks {
            runs: marks,
            first,
            late_deletes,
            overtaken,
        })
    }

    fn overtake(&mut self, times: Range<Timestamp>) {
        self.log.manifest.overtake(times, self.pending.is_some());
    }

    /// Records the `outcome` of a piece in memory. `rejected` has the indexes of its rejected rows, in
    /// ascending order. If it `is_retry`, all of its keys were refused before. Unless it `wrote_nothing`,
    /// a refused put may have stored a part of its record.
    pub(crate) async fn settle(
        &mut self,
        marks: Marks,
        outcome: PieceOutcome,
        rejected: &[u64],
        is_retry: bool,
        wrote_nothing: bool,
    ) -> Result<(), Error> {
        let is_shared = self.mode.shares_target();
        let may_have_applied =
            |index: u64| outcome.may_have_applied(rejected.binary_search(&index).is_ok());
        self.log.manifest.overtaken = marks.overtaken;
        for (index, refused_at) in &marks.late_deletes {
            if may_have_applied(*index) {
                self.overtake(*refused_at..marks.first + index);
            }
        }
        // Whether a key that was refused now is the sink's own only if an earlier put may have arrived.
        let is_complete = self.spares_other_rows && !self.log.manifest.may_lack_keys;
        let needs_put = is_shared || (is_complete && wrote_nothing);
        // Unlike new entries, a mark shows a later worker which rows were sent.
        let keeps_mark = match outcome {
            PieceOutcome::Throttled => !needs_put && !is_retry,
            outcome => outcome == PieceOutcome::Failed,
        };
        for (name, mut mark) in marks.runs {
            let Some(table) = self.log.manifest.tables.get(&name) else {
                continue;
            };
            let mut runs = Vec::from_iter(table.runs.iter().filter(|run| **run != mark).cloned());
            mark.confirmed = rejected.is_empty() && outcome == PieceOutcome::Delivered;
            let mut settled = RunBuilder::default();
            let is_plain = mark.confirmed || (keeps_mark && rejected.is_empty() && !is_retry);
            if !is_plain {
                for page in mark.pages.clone() {
                    let (keys, versions) = self.log.entries(page).await?;
                    let earlier = if needs_put { &runs[..] } else { &[] };
                    let earlier = self.log.look_up(earlier, &keys).await?;
                    for ((key, sent), earlier) in keys.iter().zip(versions).zip(earlier) {
                        let index = sent.time - marks.first;
                        // The entry of a late delete keeps the time of its first refusal.
                        if marks.late_deletes.contains_key(&index) && !may_have_applied(index) {
                            continue;
                        }
                        let is_own = !needs_put || earlier.is_own(is_shared);
                        let is_rejected = rejected.binary_search(&index).is_ok()
                            || (is_retry && is_own && outcome == PieceOutcome::Failed);
                        // An earlier put may have arrived, unless the target rejects that same row.
                        let ends_doubt = if is_rejected {
                            earlier.has_only_marks_of(sent.state)
                        } else {
                            outcome == PieceOutcome::Delivered
                        };
                        let stays_in_doubt = !is_own && earlier.may_be_present() && !ends_doubt;
                        let state = outcome.state(sent.state, is_rejected, is_own);
                        if !stays_in_doubt && let Some(state) = state {
                            settled.push(key, Version::new(sent.time, state));
                        }
                    }
                }
            }
            if settled.bytes() > 0 {
                runs.push(self.log.stage_confirmed(&mut settled).await?);
            }
            if mark.confirmed || keeps_mark {
                runs.push(mark);
            } else {
                self.log.retire(&[mark]);
            }
            if let Some(table) = self.log.manifest.tables.get_mut(&name) {
                table.runs = runs;
            }
        }
        Ok(())
    }

    /// Returns the [`Manifest::conflict_key`] of a row.
    pub(super) fn conflict_key(&self, view: &View, chunk: &Chunk, row: usize) -> u64 {
        let mut codec = self.codec(view);
        let mut key = Vec::new();
        codec.key(chunk, row, &mut key);
        Manifest::conflict_key(chunk.view, &key, codec.version(chunk, row).state)
    }

    /// Records in memory whether the batch owes `row` another attempt after a conflict. Returns
    /// whether it did before.
    pub(crate) fn set_conflict(&mut self, view: &View, row: &Chunk, is_owed: bool) -> bool {
        let change = self.conflict_key(view, row, 0);
        let manifest = &mut self.log.manifest;
        let earlier = match manifest.sequence {
            Some(now) if is_owed => manifest.conflict_times.insert(change, now),
            _ => manifest.conflict_times.remove(&change),
        };
        earlier.is_some()
    }

    /// Records that a queued `row` stays rejected, and returns whether it has its dead letter already.
    /// A conflict whose retries were cut short gets only one more attempt, so that rows which always
    /// conflict cannot use up every quota.
    pub(crate) fn end_rejected(&mut self, view: &View, row: &Chunk, is_cut_short: bool) -> bool {
        let change = self.conflict_key(view, row, 0);
        self.log.manifest.queued_deletes.remove(&change);
        if !self.set_conflict(view, row, false) {
            self.set_conflict(view, row, is_cut_short);
            return false;
        }
        let mut key = Vec::new();
        self.codec(view).key(row, 0, &mut key);
        let letters =
            (self.pending.iter()).find_map(|pending| pending.letters.get(row.view as usize));
        let letter = letters.and_then(|letters| letters.find(&key, view, row, 0));
        letter.is_some_and(|letter| letter.has_row)
    }

    /// Returns the time since which the rows with conflicts have been retried without success.
    pub(crate) fn round_start(&self) -> Option<Timestamp> {
        self.log.manifest.round_start
    }

    /// Records in memory that every row with a conflict is due for another attempt.
    pub(crate) fn start_round(&mut self) {
        self.log.manifest.round_start = self.log.manifest.sequence;
    }

    /// Stores the outcome of the last piece, unless the batch's commit is about to do that. `error` is
    /// what has ended the pieces early.
    pub(crate) async fn end_pieces(&mut self, progress: (u64, u64), error: Option<&Error>) {
        let stored = match error {
            None if self.pending.is_none() => self.log.publish_and_collect(true).await,
            // A crash just after the commit must not leave the owner of the last keys unproved.
            None if self.mode.shares_target() => self.store_progress(progress).await,
            Some(Error::Sink(_)) => self.store_progress(progress).await,
            _ => Ok(()),
        };
        stored.unwrap_or_else(|error| self.abandon_progress(&error));
    }
}
