//! Records a leased sink's rows piece by piece. A key is marked as in doubt just before it is sent,
//! and confirmed as soon as the sink returns, so the ledger has no entry for a row that was never
//! sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_protocol::chunk::Chunk;
use mz_sink_protocol::ledger::{Layout, RowCodec, Run, RunBuilder, State, Table, Version};
use mz_sink_protocol::types::{Op, View};

use super::{Error, Ledger};

/// The number of runs in a table above which they are merged before the batch has committed.
const MAX_RUNS: usize = 32;

/// The unconfirmed runs of one piece, by view name.
pub(crate) struct Marks(BTreeMap<String, Run>);

/// The keys that the sink has rejected in one piece, by view name.
pub(crate) type RejectedKeys = BTreeMap<String, BTreeSet<Vec<u8>>>;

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
            self.log.compact(0).await?;
        }
        let (mut marks, mut key) = (BTreeMap::new(), Vec::new());
        for (view, index) in views.iter().zip(0..) {
            if self.table(view).is_none() {
                continue;
            }
            let (mut codec, mut builder) = (self.codec(view), RunBuilder::default());
            for chunk in chunks.iter().filter(|chunk| chunk.view == index) {
                for row in 0..chunk.rows() {
                    codec.key(chunk, row, &mut key);
                    let time = self.log.manifest.next_sequence();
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
        self.log.publish(listed, true).await?;
        Ok(Marks(marks))
    }

    /// Returns the keys that the sink has rejected since the last call.
    pub(crate) fn take_rejected(&self) -> RejectedKeys {
        let mut rejected = RejectedKeys::new();
        if let Some(rejections) = &self.rejections {
            for name in self.log.manifest.tables.keys() {
                let keys = rejections.take(name).into_iter().map(|(key, _)| key);
                rejected.insert(name.clone(), keys.collect());
            }
        }
        rejected
    }

    /// Returns the key of a piece that consists of one put for a shared target. If such a piece fails
    /// for good, the target has refused that very row, perhaps because another writer has its key.
    pub(crate) fn only_put(&self, views: &[View], chunks: &[Arc<Chunk>]) -> Option<RejectedKeys> {
        let [chunk] = chunks else { return None };
        (self.shares_target && chunk.rows() == 1 && chunk.op(0) == Op::Put).then(|| {
            let (view, mut key) = (&views[chunk.view as usize], Vec::new());
            self.codec(view).key(chunk, 0, &mut key);
            [(view.name.clone(), [key].into())].into()
        })
    }

    /// Records the outcome of a piece in memory. Unless the piece `is_delivered`, its keys stay in
    /// doubt.
    pub(crate) async fn settle(
        &mut self,
        Marks(marks): Marks,
        mut rejected: RejectedKeys,
        is_delivered: bool,
    ) -> Result<(), Error> {
        for (name, mut mark) in marks {
            let Some(mut table) = self.log.manifest.tables.get(&name).cloned() else {
                continue;
            };
            table.runs.retain(|run| *run != mark);
            mark.confirmed = is_delivered;
            let keys = Vec::from_iter(rejected.remove(&name).unwrap_or_default());
            if !keys.is_empty() {
                let mut earlier = None;
                if self.shares_target {
                    earlier = Some(self.log.look_up(&table.runs, &keys).await?);
                }
                let marks = [mark];
                let settled = self.log.merge(&marks, None, |key, versions| {
                    let Ok(index) = keys.binary_search_by(|other| other[..].cmp(key)) else {
                        return Ok(true);
                    };
                    versions[0].state = State::Rejected;
                    // A rejected put does not make the key the sink's own.
                    Ok((earlier.as_ref()).is_none_or(|earlier| earlier[index].may_be_present()))
                });
                mark = settled.await?;
                self.log.retire(&marks);
            }
            table.runs.extend((mark.entries > 0).then_some(mark));
            self.log.manifest.tables.insert(name, table);
        }
        Ok(())
    }
}
