//! The input of a sink's write: a batch of changes, pulled in chunks. Every timestamp in a batch is
//! closed, meaning that no more changes can arrive for it.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use mz_sink_message::Message;

use crate::checkpoint::Checkpoint;
use crate::chunk::Chunk;
use crate::types::{Frontier, Timestamp};

/// The metadata of a batch, available before its rows are pulled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchInfo {
    /// The inclusive lower bound. The batch has exactly the changes in `[lower, upper)`.
    pub lower: Timestamp,
    /// The exclusive upper bound, which becomes the committed frontier when the batch commits.
    pub upper: Frontier,
    /// The frontier committed before this batch; `None` before the first commit.
    pub committed: Option<Frontier>,
    /// The snapshot generation. It is incremented and stored before the first row of a snapshot is
    /// written, so that rows left behind by an earlier attempt have a lower generation.
    pub generation: u64,
    /// The worker's epoch.
    pub epoch: u64,
    /// The number of rows in the batch.
    pub rows: u64,
    /// The size of the rows in memory, in bytes; an estimate for a streamed snapshot.
    pub bytes: u64,
    /// The indexes of the views for which this batch is a full snapshot. Empty for ordinary
    /// changes.
    pub snapshot_of: Vec<u32>,
}

impl BatchInfo {
    /// Describes an empty batch, whose only purpose is to store the checkpoint `next`.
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
    /// The rows are no longer available, so the write must be aborted and retried.
    #[error("the rows of this batch are no longer available: {0}")]
    SourceLost(String),
    /// A limit of the host was exceeded.
    #[error("{0}")]
    Limit(String),
    /// A rejected row could not be stored as a dead letter. The write must stop, or the row would
    /// be lost.
    #[error("{0}")]
    NotKept(Message),
}

impl From<PullError> for Message {
    fn from(error: PullError) -> Self {
        match error {
            PullError::NotKept(message) => message,
            other => Self::new(other),
        }
    }
}

/// A [`BatchRows`] call that may have to wait for rows. See [`BatchRows::poll_ready`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A call of [`BatchRows::next`] with this `max_bytes`.
    Next(usize),
    /// A call of [`BatchRows::reject`] for the row at this position.
    Reject(u64),
}

/// Makes the dead letters of all rejected rows durable, or returns why the write must stop.
pub type Flusher = Box<dyn FnOnce() -> Result<(), Message> + Send>;

/// The rows of one batch, pulled in order. Implemented by the driver, used by the plugin.
pub trait BatchRows: Send {
    /// Returns the metadata of the batch.
    fn info(&self) -> &BatchInfo;

    /// Returns the indexes of the views that are being resynced after a gap in their history. The
    /// rows of such a view are the net difference across the gap, not individual changes.
    fn resync_of(&self) -> &[u32] {
        &[]
    }

    /// Returns the encoded checkpoint that records the origin (storage shard) of the rows of
    /// `view`. `None` means the checkpoint that this batch commits.
    fn origin_checkpoint(&self, view: u32) -> Option<&str> {
        let _ = view;
        None
    }

    /// Returns `Ready` once the call described by `access` can run without blocking the thread. A
    /// call can block in a streamed snapshot, where rows may still be arriving from the source.
    fn poll_ready(&mut self, context: &mut Context<'_>, access: Access) -> Poll<()> {
        let _ = (context, access);
        Poll::Ready(())
    }

    /// Returns the batch position of the next row and a chunk that starts with that row, or `None`
    /// at the end. A chunk has at most about `max_bytes` bytes and at least one row.
    ///
    /// # Errors
    /// [`PullError`] when spilled rows cannot be read back.
    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError>;

    /// Reports that these rows have reached the target, so that they do not become dead letters if
    /// the batch is skipped. Positions beyond the batch are ignored.
    fn acknowledge(&mut self, rows: Range<u64>) {
        let _ = rows;
    }

    /// Moves back to the first row of the batch.
    fn rewind(&mut self);

    /// Moves to the row at this position.
    fn seek(&mut self, row: u64) -> Result<(), PullError> {
        Err(PullError::Limit(format!(
            "this batch cannot seek to row {row}"
        )))
    }

    /// Stores the row at position `row` as a dead letter; the other rows may still be committed.
    /// The dead letter is durable on return, or after [`Self::flusher`]. Returns its size in bytes.
    ///
    /// # Errors
    /// Returns [`PullError::NotKept`] if the dead letter could not be stored, and another
    /// [`PullError`] if the batch has no row at that position.
    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError>;

    /// Like [`Self::reject`], but also takes the target's own error message. That message may quote
    /// row values, so it is stored with the dead letter and never logged.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::reject`].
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

    /// Returns the call that must precede the sink's commit, if a rejected row is not durable without it.
    fn flusher(&self) -> Option<Flusher> {
        None
    }

    /// Describes these rows if they are a piece of a leased sink's batch.
    fn piece(&self) -> Option<Piece> {
        None
    }
}

/// Some rows of a leased sink's batch, which it writes without a commit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Piece {
    /// The number of rows that the sink has rejected in the earlier pieces of the batch.
    pub rejections: u64,
    /// Whether the sink has refused these rows before, so that rejecting them counts towards no limit.
    pub is_retry: bool,
}

/// A failure as the sink reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// A stable, machine-readable error code, such as `rate-limited`.
    pub code: String,
    /// The problem and its remedy, already truncated and free of control characters.
    pub message: Message,
    /// How long the target asked us to wait, in milliseconds.
    pub retry_after_ms: Option<u32>,
}

impl Failure {
    /// Whether a retryable failure defers the write, so that the batch may grow.
    pub fn is_deferral(&self) -> bool {
        self.code == "mz-deferred"
    }
}

/// How a call to a sink can fail.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SinkError {
    /// Nothing was committed, and a retry may succeed.
    Retryable(Failure),
    /// Nothing was committed, and a retry cannot succeed.
    Permanent(Failure),
    /// The write may or may not have been committed.
    Unknown(Failure),
    /// The compare-and-set of the checkpoint failed. Carries the checkpoint that is actually
    /// stored.
    Conflict(Option<String>),
    /// The guest trapped, timed out or broke the contract. Its write may or may not have been
    /// committed. The instance is discarded, and `open` creates a new instance.
    Trapped(Failure),
    /// The guest exceeded a limit that the operator set. The instance is discarded, as after a
    /// trap.
    Limit(Failure),
    /// The host's checkpoint store is unusable, and nothing was committed.
    Store(Message),
}
