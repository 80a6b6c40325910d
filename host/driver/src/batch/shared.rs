//! Presents a batch to a sink whose target is shared with other writers.

use mz_sink_protocol::batch::{PullError, SinkError};
use mz_sink_protocol::types::Op;

use super::part::load;
use super::{BatchReader, Placed, lost};

impl BatchReader {
    /// If the target is shared with other writers, presents snapshots as ordinary changes, so that
    /// the sink never clears the target.
    pub(crate) fn for_target(mut self) -> Result<Self, SinkError> {
        if self.prepare.shares_target {
            self.info.snapshot_of.clear();
            self.move_deletes_first().map_err(lost)?;
        }
        Ok(self)
    }

    /// Reorders the batch so that deletes precede puts. A put then wins over a delete of the same
    /// target record. Such a collision occurs if a row moves between two views in one collection,
    /// or if the target normalises keys. The batch must have at most one change for each key.
    fn move_deletes_first(&mut self) -> Result<(), PullError> {
        let (mut deletes, mut puts) = (Vec::new(), Vec::new());
        for placed in std::mem::take(&mut self.parts) {
            if placed.part.is_streamed() {
                puts.push(placed);
                continue;
            }
            let chunk = load(&placed.part, &self.prepare.spill)?;
            for (op, parts) in [(Op::Delete, &mut deletes), (Op::Put, &mut puts)] {
                let has_op = (0..chunk.rows()).map(|row| chunk.op(row) == op);
                let part = placed.part.clone().filtered(has_op.collect());
                parts.extend((part.rows() > 0).then(|| Placed::new(part, None)));
            }
        }
        self.key.follows_segments &= deletes.is_empty() || puts.is_empty();
        self.deletes = deletes.iter().map(Placed::rows).sum();
        self.parts = deletes.into_iter().chain(puts).collect();
        self.reorder();
        Ok(())
    }

    /// Returns the number of deletes at the start of a shared target's batch.
    pub(crate) fn leading_deletes(&self) -> u64 {
        self.deletes
    }

    /// Returns how many of the [leading deletes](Self::leading_deletes) the sink has yet to pull.
    pub(crate) fn deletes_ahead(&self) -> u64 {
        let puts = self
            .parts
            .partition_point(|placed| placed.origin < self.deletes);
        let end = self
            .parts
            .get(puts)
            .map_or(self.info.rows, |placed| placed.first);
        end.saturating_sub(self.position)
    }
}
