//! What a sink is given: a batch of closed changes, pulled in chunks.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::checkpoint::Checkpoint;
use crate::chunk::Chunk;
use crate::types::{Frontier, Timestamp};

/// What is known about a batch before its rows are pulled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchInfo {
    /// Everything in `[lower, upper)`, nothing outside.
    pub lower: Timestamp,
    /// Becomes the committed frontier.
    pub upper: Frontier,
    /// The frontier committed before this batch; `None` before the first commit.
    pub committed: Option<Frontier>,
    /// Raised and stored before the first row of a snapshot is written, so that rows which an
    /// earlier attempt left behind have a lower one.
    pub generation: u64,
    /// The worker's epoch.
    pub epoch: u64,
    /// Rows that will be pulled.
    pub rows: u64,
    /// Their size in memory, in bytes; an estimate for a streamed snapshot.
    pub bytes: u64,
    /// Views whose rows here are a whole snapshot. Empty for ordinary changes.
    pub snapshot_of: Vec<u32>,
}

impl BatchInfo {
    /// About a batch without rows, which only stores `next`.
    pub fn nothing(next: &Checkpoint) -> Self {
        let at = next.frontier.unwrap_or(0);
        Self {
            lower: at,
            upper: at,
            committed: next.frontier,
            generation: next.generation,
            epoch: next.epoch,
            rows: 0,
            bytes: 0,
            snapshot_of: Vec::new(),
        }
    }
}

/// Why rows of a batch could not be pulled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PullError {
    /// The rows are gone: the write must be given up and tried again.
    #[error("the rows of this batch are no longer available: {0}")]
    SourceLost(String),
    /// A limit of the host.
    #[error("{0}")]
    Limit(String),
    /// A refused row could not be kept: the write must not go on, or the row would be lost.
    #[error("{0}")]
    NotKept(String),
}

/// A call of [`BatchRows`] that needs rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// [`BatchRows::next`] with this many bytes.
    Next(usize),
    /// [`BatchRows::reject`] of this row.
    Reject(u64),
}

/// The rows of one batch, pulled in order. Implemented by the driver, used by the plugin.
pub trait BatchRows: Send {
    /// What is known about the batch.
    fn info(&self) -> &BatchInfo;

    /// Views whose rows are the net difference over a gap in their history, not individual changes.
    fn resync_of(&self) -> &[u32] {
        &[]
    }

    /// The checkpoint that names the origin of a view's rows, if it is not the next one. Internal.
    #[doc(hidden)]
    fn origin_checkpoint(&self, view: u32) -> Option<&str> {
        let _ = view;
        None
    }

    /// Ready once the call will not block its thread to wait for the source, as it can in a streamed
    /// snapshot.
    fn poll_ready(&mut self, context: &mut Context<'_>, access: Access) -> Poll<()> {
        let _ = (context, access);
        Poll::Ready(())
    }

    /// The next rows with the position of the first of them in the batch; `None` at the end.
    /// A chunk has at most about `max_bytes` bytes and at least one row.
    ///
    /// # Errors
    /// [`PullError`] when spilled rows cannot be read back.
    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError>;

    /// Reports that these rows have reached the target, so that they do not become dead letters if the
    /// batch is skipped. Positions beyond the batch are ignored.
    fn acknowledge(&mut self, rows: Range<u64>) {
        let _ = rows;
    }

    /// Back to the first row.
    fn rewind(&mut self);

    /// Moves to the row at this position. Internal.
    #[doc(hidden)]
    fn seek(&mut self, row: u64) -> Result<(), PullError> {
        Err(PullError::Limit(format!(
            "this batch cannot seek to row {row}"
        )))
    }

    /// Rejects the row at position `row`; the rest may still be committed. The row is durable on
    /// return. Returns how many bytes are kept of it.
    ///
    /// # Errors
    /// [`PullError::NotKept`] when it could not be made durable, and another [`PullError`] when
    /// there is no such row.
    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError>;

    /// Like [`Self::reject`], with the target's own error message. That may quote row values, so it is
    /// stored with the row and never logged.
    ///
    /// # Errors
    /// As [`Self::reject`].
    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: Option<&str>,
    ) -> Result<u64, PullError> {
        let _ = server_message;
        self.reject(row, category, message)
    }
}

/// A failure as the sink reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Stable and machine-readable, such as `rate-limited`.
    pub code: String,
    /// For people. Already limited in length and free of control characters.
    pub message: String,
    /// How long the target asked us to wait, in milliseconds.
    pub retry_after_ms: Option<u32>,
}

/// How a call to a sink can fail.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SinkError {
    /// Nothing was committed; trying again may help.
    Retryable(Failure),
    /// Nothing was committed; trying again cannot help.
    Permanent(Failure),
    /// It may or may not have been committed.
    Unknown(Failure),
    /// The stored checkpoint was not the expected text. Carries what was found.
    Conflict(Option<String>),
    /// The guest trapped, timed out or broke the contract. The instance is gone; whatever
    /// it was doing may or may not have been committed. `open` makes a new one.
    Trapped(Failure),
    /// A limit set by the operator was met. The instance is gone, as after a trap.
    Limit(Failure),
    /// The place where the host keeps the checkpoint cannot be used. Nothing was committed. The text
    /// says what to do.
    Store(String),
}
