//! How far a session is, for status and metrics.

use super::{OnHistoryLoss, Session};
use crate::types::Frontier;

impl Session {
    /// The frontier below which everything of every view has been read.
    pub fn read_frontier(&self) -> Option<Frontier> {
        self.reader.closed()
    }

    /// The read frontier, if the target has every change before it. Empty buffers do not show that,
    /// because a write that fails for good drops its rows.
    #[doc(hidden)]
    pub fn delivered_frontier(&self) -> Option<Frontier> {
        let is_delivered = self.ending.is_none()
            && self.writer.has_delivered_all()
            && self.reader.expired.is_empty()
            && !self.reader.has_snapshot()
            && self.memory_bytes() == 0
            && self.spilled_bytes() == 0;
        self.reader.closed().filter(|_| is_delivered)
    }

    /// Whether the session continues after lost history without an operator.
    #[doc(hidden)]
    pub fn closes_gaps(&self) -> bool {
        self.reader.policy().resyncs || self.config.on_history_loss != OnHistoryLoss::Stall
    }

    /// During a streamed snapshot: how many rows the sink has pulled, and how many there are.
    pub fn snapshot_progress(&self) -> Option<(u64, u64)> {
        self.reader.load_progress()
    }

    /// Changes read since the last call, without progress rows.
    pub fn take_changes_read(&mut self) -> u64 {
        self.reader.take_changes_read()
    }

    /// Bytes of changes in memory.
    pub fn memory_bytes(&self) -> usize {
        self.writer.memory_bytes() + self.reader.memory_bytes()
    }

    /// Bytes of changes on disk.
    pub fn spilled_bytes(&self) -> u64 {
        self.reader.spilled_bytes()
    }
}
