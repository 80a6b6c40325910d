//! Records a leased sink's rows piece by piece. A key is marked as in doubt just before it is sent,
//! and confirmed as soon as the sink returns, so the ledger has no entry for a row that was never
//! sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::delivery::{HELD, PieceOutcome};
use mz_sink_protocol::ledger::{Layout, RowCodec, Run, RunBuilder, Table, Version};
use mz_sink_protocol::types::{Op, View};

use super::{Error, Ledger};

/// The number of runs in a table above which they are merged before the batch has committed.
const MAX_RUNS: usize = 32;

/// The unconfirmed runs of one piece, by view name.
pub(crate) struct Marks(BTreeMap<String, Run>);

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

    /// Durably marks the keys of `chunks` as in doubt, and stores all earlier confirmations with the
    /// batch's `progress`.
    pub(crate) async fn mark(
        &mut self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        progress: (u64, u64),
    ) -> Result<Marks, Error> {
        let tables = self.log.manifest.tables.values();
        if tables.map(|table| table.runs.len()).max() > Some(MAX_RUNS) {
            self.log.compact(None).await?;
        }
        let (mut marks, mut key) = (BTreeMap::new(), Vec::new());
        for (view, index) in views.iter().zip(0..) {
            if self.table(view).is_none() {
                continue;
            }
            let (mut codec, mut builder) = (self.codec(view), RunBuilder::default());
            let chunks = chunks.iter().filter(|chunk| chunk.view == index);
            let rows = chunks.flat_map(|chunk| (0..chunk.rows()).map(move |row| (&**chunk, row)));
            let mut rows = Vec::from_iter(rows);
            // A repair of an unshared target also deletes keys that the sink never put. They get no
            // entry, which would let a resync delete them again.
            if self.pending.is_none() {
                let mut found = self.histories(view, &rows).await?.into_iter();
                rows.retain(|(chunk, row)| {
                    let is_own = found
                        .next()
                        .is_some_and(|(_, key)| key.entries.may_be_present());
                    is_own || chunk.op(*row) == Op::Put
                });
            }
            for (chunk, row) in rows {
                codec.key(chunk, row, &mut key);
                let time = self.log.manifest.next_sequence();
                builder.push(&key, Version::new(time, codec.version(chunk, row).state));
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
        self.log.publish(listed, true).await?;
        Ok(Marks(marks))
    }

    /// Returns the view name and the key of the rows at `positions` in `chunks`.
    pub(crate) fn keys_at(
        &self,
        views: &[View],
        chunks: &[Arc<Chunk>],
        positions: &BTreeSet<u64>,
    ) -> BTreeSet<(String, Vec<u8>)> {
        let (mut keys, mut first) = (BTreeSet::new(), 0);
        for chunk in chunks.iter().filter(|_| !positions.is_empty()) {
            let (view, end) = (&views[chunk.view as usize], first + chunk.rows() as u64);
            let mut codec = self.codec(view);
            for position in positions.range(first..end) {
                let mut key = Vec::new();
                codec.key(chunk, (position - first) as usize, &mut key);
                keys.insert((view.name.clone(), key));
            }
            first = end;
        }
        keys
    }

    /// Records the `outcome` of a piece in memory. The rows with the `held` keys were rejected, but are
    /// sent again. Returns whether any row was delivered.
    pub(crate) async fn settle(
        &mut self,
        Marks(marks): Marks,
        outcome: PieceOutcome,
        held: &BTreeSet<(String, Vec<u8>)>,
    ) -> Result<bool, Error> {
        let is_delivered = outcome == PieceOutcome::Delivered;
        let (is_shared, last_delivery) =
            (self.mode.shares_target(), self.log.manifest.last_delivery);
        for (name, mark) in marks {
            let Some(mut table) = self.log.manifest.tables.get(&name).cloned() else {
                continue;
            };
            table.runs.retain(|run| *run != mark);
            let rejected = self.rejections.iter().flat_map(|all| all.take(&name));
            let rejected = BTreeSet::from_iter(rejected.map(|(key, _)| key));
            let is_plain = rejected.is_empty() && held.is_empty();
            // Unlike new entries, the mark shows a later worker which rows have changed since.
            if is_plain && outcome.leaves_in_doubt(is_shared) {
                continue;
            }
            if is_plain && is_delivered {
                let mut mark = mark;
                mark.confirmed = true;
                self.log.manifest.last_delivery = self.log.manifest.sequence;
                table.runs.push(mark);
                self.log.manifest.tables.insert(name, table);
                continue;
            }
            let (mut settled, mut rejected_rows) = (RunBuilder::default(), RunBuilder::default());
            for page in mark.pages.clone() {
                let (keys, versions) = self.log.entries(page).await?;
                let runs = if is_shared { &table.runs[..] } else { &[] };
                let earlier = self.log.look_up(runs, &keys).await?;
                for ((key, sent), earlier) in keys.iter().zip(versions).zip(earlier) {
                    let is_own = !is_shared || earlier.may_be_present();
                    let is_rejected = rejected.contains(key);
                    let is_held = held.contains(&(name.clone(), key.clone()));
                    if let Some(state) = outcome.state(sent.state, is_rejected || is_held, is_own) {
                        settled.push(key, Version::new(sent.time, state));
                    }
                    // In a failed piece, the rejection may be that of an earlier change of the key.
                    if is_rejected && is_delivered {
                        rejected_rows.push(key, sent);
                    } else if is_held {
                        rejected_rows.push(key, Version::new(sent.time, HELD));
                    } else if is_delivered {
                        let last = &mut self.log.manifest.last_delivery;
                        *last = Some(sent.time).max(*last);
                    }
                }
            }
            if settled.bytes() > 0 {
                table
                    .runs
                    .push(self.log.stage_confirmed(&mut settled).await?);
            }
            self.log.manifest.tables.insert(name.clone(), table);
            self.log.retire(&[mark]);
            self.add_rejected(&name, &mut rejected_rows).await?;
        }
        Ok(self.log.manifest.last_delivery != last_delivery)
    }

    /// Stores the outcome of the last piece, unless the batch's commit is about to do that. `error` is
    /// what has ended the pieces early.
    pub(crate) async fn end_pieces(&mut self, progress: (u64, u64), error: Option<&Error>) {
        let stored = match error {
            None if self.pending.is_none() => self.log.publish_and_collect(true).await,
            Some(Error::Sink(_)) => self.store_progress(progress).await,
            _ => Ok(()),
        };
        stored.unwrap_or_else(|error| self.abandon_progress(&error));
    }
}
