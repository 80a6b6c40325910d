//! The ledger: what a sink has delivered, so that a gap in the history can be closed by sending only
//! the difference. Internal to the host; not a stable API.
//!
//! ```text
//!   batch ──> entries ──sort──> run (unconfirmed) ──sink commits──> run (confirmed) ──merge──> fewer runs
//! ```
//!
//! The ledger is a log-structured table. Each batch adds a sorted [`Run`] of immutable pages before
//! its first effect, and confirms it after the commit. **The target agrees with the ledger for every
//! key that is not in doubt**, and a key is in doubt unless its newest entry is confirmed. The ledger
//! errs towards doubt, so it need not commit atomically with the checkpoint.
//!
//! Each recorded batch has a random *tag*, which its checkpoint carries. A ledger belongs to a
//! checkpoint if its [`Manifest`] lists the checkpoint's tag.

mod buckets;
mod entry;
mod fingerprints;
mod manifest;
mod page;
mod record;
mod rows;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use buckets::{BucketCodec, BucketSums, Selection, Sum, SumRequest};
pub(crate) use buckets::{bucket_count, key_bitmap};
pub use entry::{Presence, State, Version, last_presence, reduce};
pub use fingerprints::Fingerprints;
pub use manifest::{KeySet, Manifest, Run, Table};
pub use page::{Corrupt, PageReader, PageWriter, RunBuilder};
pub use rows::{KeyRespeller, Layout, RowCodec};

use crate::checkpoint::Checkpoint;
pub use crate::checkpoint::annotations::Gap;
use crate::duplicates::DuplicateKeys;
pub use crate::planted::{LedgerBug, has_ledger_bug};
use crate::types::Timestamp;

/// The ledger tag in a checkpoint text.
pub fn tag(checkpoint: &str) -> Option<String> {
    Checkpoint::annotations_in(checkpoint).ledger
}

/// Makes every ledger invalid for a checkpoint.
pub fn remove_tag(checkpoint: &mut Checkpoint) {
    checkpoint.annotate(|it| it.ledger = None);
}

/// What the driver does with the ledger during one write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The tag of the next checkpoint. Retries of a batch have the same tag.
    pub tag: String,
    /// How the write relates to what the ledger holds.
    pub mode: Mode,
    /// Views in `snapshot_of` of which the sink gets only the difference.
    pub resync_of: Vec<u32>,
    /// Those of them whose rows are only from some buckets.
    pub selections: BTreeMap<u32, Selection>,
    /// Whether a row differs if it only has more columns than when it was delivered.
    pub sends_added_columns: bool,
    /// For each watched view in `snapshot_of`, the keys that must not be deleted.
    pub duplicates: BTreeMap<u32, DuplicateKeys>,
}

/// How a write relates to what the ledger holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// The ledger is valid, and the batch is added to it.
    Append,
    /// The batch is a snapshot of all views, which makes the ledger valid.
    Reset,
    /// The rows are what the target already holds. They make the ledger valid, and the sink gets none.
    Rebuild,
}

/// How a ledger relates to the stored checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// It describes the target.
    Valid {
        /// No recorded row is later.
        latest: Timestamp,
    },
    /// There is none.
    Missing,
    /// It is older or newer than the checkpoint, or belongs to another one.
    Mismatched,
    /// The store cannot be used, for this reason.
    Unavailable(String),
}

/// What the driver reports about the ledger.
#[derive(Debug)]
#[non_exhaustive]
pub enum Report {
    /// Precedes a successful [`Event::SinkOpened`](crate::session::Event::SinkOpened).
    Opened(Status),
    /// Follows `Opened`: the views with rows that were delivered before a column was added.
    AddedColumns(BTreeSet<u32>),
    /// Precedes the result of a write: what the sink got in place of the rows that were read.
    Prepared {
        /// Rows in the batch.
        rows: u64,
        /// Their size in memory.
        bytes: u64,
        /// Those of the resynced views.
        differing: u64,
    },
    /// Replaces the result of a write that was not attempted. The session opens the sink again.
    Restart(String),
    /// Replaces the result of a write that was not attempted. The session ends.
    Failed(String),
    /// Like `Failed`, because the difference could not be spilled to disk.
    SpillFailed(String),
}

/// Why a view's changes could not be followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GapCause {
    /// The history since the last commit was compacted.
    HistoryLost,
    /// Another object has the view's name.
    Swap,
    /// The view computed an error.
    ViewError,
    /// An earlier worker began a resync and did not commit it.
    Interrupted,
    /// It had more duplicated keys than the key watch can track.
    DuplicateKeys,
    /// It has gained columns, whose first values an earlier subscription could not see.
    AddedColumns,
}

impl GapCause {
    /// A stable name for scripts.
    pub fn name(self) -> &'static str {
        match self {
            Self::HistoryLost => "history-lost",
            Self::Swap => "swap",
            Self::ViewError => "view-error",
            Self::Interrupted => "interrupted-resync",
            Self::DuplicateKeys => "duplicate-keys",
            Self::AddedColumns => "added-columns",
        }
    }
}

impl Gap {
    /// The last gap that a checkpoint records.
    pub fn last(checkpoint: &Checkpoint) -> Option<Self> {
        checkpoint.annotations().gap
    }
}
