//! The batch being written.

use crate::chunk::Chunk;
use crate::error::PullError;

/// The extent of a batch, and its place in the stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Info {
    /// The batch has all changes in `[lower, upper)`, in milliseconds of Materialize time. Both are
    /// equal when there is no data and only the checkpoint changes.
    pub lower: u64,
    /// The committed frontier after this batch.
    pub upper: u64,
    /// The committed frontier before this batch; `None` before the first commit.
    pub committed: Option<u64>,
    /// Raised before each new attempt to load a snapshot.
    pub generation: u64,
    /// A worker takes an epoch when it starts. A worker with a higher epoch fences those with lower
    /// ones.
    pub epoch: u64,
    /// Rows in the batch.
    pub rows: u64,
    /// The approximate size of the rows, in bytes.
    pub bytes: u64,
    /// Indexes of the views for which this batch is a complete snapshot. Replace the rows that the
    /// target has for them. Empty for ordinary changes. For an at-least-once sink, a snapshot may
    /// also contain deletes: keys that were delivered earlier and that the snapshot lacks.
    pub snapshot_of: Vec<u32>,
}

/// The rows of one write. They are pulled piece by piece, so they need not fit into memory.
pub trait Batch {
    /// Describes the batch.
    fn info(&self) -> Info;

    /// An opaque name for the history that a view's rows come from. It changes when another object takes
    /// the view's name, so include it in new schemes for idempotency keys. `None` if it is unknown.
    fn origin(&self, view: usize) -> Option<String> {
        let _ = view;
        None
    }

    /// Whether a view's rows are a resync: the net difference between what was delivered and the
    /// view's current contents, after a gap in its history. Apply them as ordinary changes.
    fn is_resync(&self, view: usize) -> bool {
        let _ = view;
        false
    }

    /// Reports that the receiver has accepted `rows` rows from position `first_row` on. If the host
    /// skips the batch after its retries, only the other rows become dead letters. Acknowledging a row
    /// for the first time also restarts the host's `limits.idle_timeout`.
    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        let _ = (first_row, rows);
    }

    /// Returns the next rows, about `max_bytes` at most; `None` at the end.
    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError>;

    /// Returns the next rows as a JSON array. Shares its position with [`Batch::next`].
    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError>;

    /// Goes back to the first row.
    fn rewind(&mut self);

    /// Rejects the row at a position ([`Row::position`](crate::Row::position)); the rest may still
    /// be committed. The rejection is durable when this returns. `category` is
    /// lower-case-with-dashes. Neither text may contain a row value.
    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError>;

    /// Like [`Batch::reject`], with the target's own error message, which may quote row values. The host
    /// stores it with the row for `dlq show`, and never logs it.
    fn reject_with_server_message(
        &mut self,
        row: u64,
        category: &str,
        message: &str,
        server_message: &str,
    ) -> Result<(), PullError> {
        let _ = server_message;
        self.reject(row, category, message)
    }
}
