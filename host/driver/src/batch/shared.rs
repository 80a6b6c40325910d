//! Presents a batch to a sink whose target is shared with other writers.

use mz_sink_core::batch::{PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::types::Op;

use super::part::load;
use super::{BatchReader, Placed, lost};

impl BatchReader {
    /// If the target is shared with other writers, presents snapshots as ordinary changes, so that
    /// the sink never clears the target. `deliverable` returns which rows of a chunk the sink may
    /// get.
    pub(crate) fn for_target(
        mut self,
        deliverable: impl Fn(&Chunk) -> Vec<bool>,
    ) -> Result<Self, SinkError> {
        if self.prepare.shares_target {
            self.info.snapshot_of.clear();
            if self.prepare.is_netted {
                self.move_deletes_first(deliverable).map_err(lost)?;
            }
        }
        Ok(self)
    }

    /// Reorders the batch so that deletes precede puts. A put then wins over a delete of the same
    /// target record. Such a collision occurs if a row moves between two views in one collection,
    /// or if the target normalises keys.
    fn move_deletes_first(
        &mut self,
        deliverable: impl Fn(&Chunk) -> Vec<bool>,
    ) -> Result<(), PullError> {
        let (mut deletes, mut puts) = (Vec::new(), Vec::new());
        for placed in std::mem::take(&mut self.parts) {
            if placed.part.is_streamed() {
                puts.push(placed);
                continue;
            }
            let chunk = load(&placed.part, &self.prepare.spill)?;
            let is_deliverable = deliverable(&chunk);
            for (op, parts) in [(Op::Delete, &mut deletes), (Op::Put, &mut puts)] {
                let has_op =
                    (0..chunk.rows()).map(|row| chunk.op(row) == op && is_deliverable[row]);
                let part = placed.part.clone().filtered(has_op.collect());
                parts.extend((part.rows() > 0).then_some(Placed { part, ..placed }));
            }
        }
        let (is_mixed, rows) = (!deletes.is_empty() && !puts.is_empty(), self.info.rows);
        self.parts = deletes.into_iter().chain(puts).collect();
        self.renumber();
        if is_mixed || self.info.rows != rows {
            self.prepare.acknowledged.disable();
        }
        Ok(())
    }
}
