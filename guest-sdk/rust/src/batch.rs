//! The [`Batch`] trait, through which a sink pulls the rows of one write.

use crate::chunk::Chunk;
use crate::error::PullError;
use crate::row_loss::Tally;

/// The size of a batch, and its position in the stream of changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Info {
    /// The inclusive start of the batch's time interval, in milliseconds of Materialize time. The
    /// batch has all changes in `[lower, upper)`. `lower` equals `upper` if the batch has no data
    /// and only changes the checkpoint.
    pub lower: u64,
    /// The committed frontier after this batch.
    pub upper: u64,
    /// The committed frontier before this batch; `None` before the first commit.
    pub committed: Option<u64>,
    /// A counter that the host increments before each new attempt to load a snapshot.
    pub generation: u64,
    /// The fencing token that the worker took when it started. A worker with a higher epoch fences
    /// those with lower epochs.
    pub epoch: u64,
    /// The number of rows in the batch.
    pub rows: u64,
    /// The approximate size of the rows, in bytes.
    pub bytes: u64,
    /// Indexes of the views for which this batch is a complete snapshot. The sink must replace all
    /// rows that the target has for these views. Empty for ordinary changes. For an at-least-once
    /// sink, a snapshot may also contain deletes, for keys that were delivered earlier and are not
    /// in the snapshot.
    pub snapshot_of: Vec<u32>,
}

impl Info {
    /// Returns whether the batch is a repair or a replay, whose rows are below the committed
    /// frontier.
    pub fn is_repair(&self) -> bool {
        self.committed == Some(self.upper) && self.snapshot_of.is_empty() && self.rows > 0
    }
}

/// The rows of one write. The sink pulls them in chunks, so they need not fit into memory.
pub trait Batch {
    /// Returns the size of the batch and its position in the stream.
    fn info(&self) -> Info;

    /// Returns an opaque identifier of the history that a view's rows come from, or `None` if it is
    /// unknown. The identifier changes when another Materialize object takes over the view's name.
    /// A new scheme for idempotency keys should therefore include it.
    fn origin(&self, view: usize) -> Option<String> {
        let _ = view;
        None
    }

    /// Returns whether a view's rows are a resync. A resync follows a gap in the view's history,
    /// and is the net difference between the delivered rows and the view's current contents. Apply
    /// its rows as ordinary changes.
    fn is_resync(&self, view: usize) -> bool {
        let _ = view;
        false
    }

    /// Returns the counts of an adapter that this batch wraps.
    fn tally(&self) -> Option<Tally> {
        None
    }

    /// Reports that the receiver has accepted `rows` rows, starting at position `first_row`. If the
    /// host runs out of retries and skips the batch, only unacknowledged rows become dead letters.
    /// Acknowledging a row for the first time also restarts the host's `limits.idle_timeout`.
    fn acknowledge(&mut self, first_row: u64, rows: u64) {
        let _ = (first_row, rows);
    }

    /// Returns the next rows, about `max_bytes` at most; `None` at the end.
    fn next(&mut self, max_bytes: u32) -> Result<Option<Chunk>, PullError>;

    /// Returns the next rows as a JSON array. Shares its position with [`Batch::next`].
    fn next_json(&mut self, max_bytes: u32) -> Result<Option<String>, PullError>;

    /// Restarts the batch, so that the next pull begins with the first row.
    fn rewind(&mut self);

    /// Makes the row at a position ([`Row::position`](crate::Row::position)) a dead letter; the
    /// other rows may still be committed. The rejection is durable when this returns. `category` is
    /// lower-case-with-dashes. Neither `category` nor `message` may contain a row value.
    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<(), PullError>;

    /// Like [`Batch::reject`], but also records the target's own error message, which may quote row
    /// values. The host stores `server_message` with the row for `dlq show`, and never logs it.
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
