//! The ledger records the rows that a sink has delivered, so that a gap in the history can be
//! closed by sending only the difference.
//!
//! ```text
//!   batch ──sort──> run (unconfirmed) ──sink commits──> run (confirmed) ──merge──> fewer runs
//! ```
//!
//! The ledger is a log-structured table. Each batch adds a sorted [`Run`] of immutable pages before
//! it first writes to the target, and confirms the run after the commit. A key is *in doubt* unless
//! its newest entry is confirmed. **The target agrees with the ledger for every key that is not in
//! doubt.** A crash can only leave extra keys in doubt, so the ledger need not commit atomically
//! with the checkpoint.
//!
//! For a sink whose checkpoint the host stores, rows are also confirmed as they are delivered,
//! before their batch commits. A later attempt or worker does not send those rows again.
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
pub use entry::{Entries, Presence, State, Version, last_presence, reduce};
pub use fingerprints::Fingerprints;
pub use manifest::{KeySet, Load, Manifest, Overtaken, Run, Table};
pub use page::{Corrupt, PageReader, PageWriter, RunBuilder};
pub use rows::{KeyRespeller, Layout, RowCodec};

use mz_sink_message::Message;

use crate::checkpoint::Checkpoint;
pub use crate::checkpoint::annotations::Gap;
use crate::duplicates::DuplicateKeys;
pub use crate::planted::{LedgerBug, has_ledger_bug};
use crate::types::{Timestamp, View};

/// Returns the tag that links an encoded checkpoint to its ledger.
pub fn tag(checkpoint: &str) -> Option<String> {
    Checkpoint::annotations_in(checkpoint).ledger
}

/// Returns whether an encoded checkpoint records that the target has refused no put.
pub fn has_put_all_keys(checkpoint: &str) -> bool {
    Checkpoint::annotations_in(checkpoint).has_put_all_keys
}

/// Removes the checkpoint's ledger tag, so that no ledger matches the checkpoint.
pub fn remove_tag(checkpoint: &mut Checkpoint) {
    checkpoint.annotate(|annotations| annotations.ledger = None);
}

/// Removes the checkpoint's id of an unfinished [`Load`], so that the next snapshot starts from the
/// first row.
pub fn forget_load(checkpoint: &mut Checkpoint) {
    checkpoint.annotate(|annotations| annotations.load = None);
}

/// The session's instructions to the driver for updating the ledger during one write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The tag of the next checkpoint. Retries of a batch have the same tag.
    pub tag: String,
    /// Whether the write appends to the ledger or replaces its contents.
    pub mode: Mode,
    /// The indexes of the views to resync, a subset of the batch's `snapshot_of`. For these views,
    /// the sink receives only the rows that differ from the ledger.
    pub resync_of: Vec<u32>,
    /// The hash buckets that were read, by view index. Only resynced views that were read in part
    /// have an entry.
    pub selections: BTreeMap<u32, Selection>,
    /// Whether a row is sent again if its only change is that the view has gained columns.
    pub sends_added_columns: bool,
    /// The duplicated keys by view index, which must not be deleted from the target. A view has an
    /// entry if it is in the batch's `snapshot_of` and is watched for duplicated keys.
    pub duplicates: BTreeMap<u32, DuplicateKeys>,
    /// The columns that choose the destination of a row, for each view in the batch's `snapshot_of`.
    pub routed_by: BTreeMap<u32, Vec<String>>,
    /// The load to which the batch's snapshots belong, if the sink can continue an interrupted one.
    pub load: Option<Load>,
    /// Whether the batch has nothing but snapshots of added views that the sink omits.
    pub is_omitted: bool,
}

impl Plan {
    /// Returns [`Layout::locating`] for the entries in `table` of the view at `index`.
    pub fn locating(&self, table: &Table, index: u32, view: &View) -> Option<Layout> {
        let routed_by = self.routed_by.get(&index).map_or(&[][..], Vec::as_slice);
        table.layout.locating(view, routed_by)
    }
}

/// How a write updates the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// The ledger is valid, and the batch is added to it.
    Append,
    /// The batch is a snapshot of all views, which makes the ledger valid.
    Reset,
    /// The target already holds the batch's rows. They are recorded to make the ledger valid, and
    /// are not sent to the sink.
    Rebuild,
}

/// Whether the stored ledger matches the stored checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The ledger matches the checkpoint, and so describes the target.
    Valid {
        /// An upper bound on the timestamps of the recorded rows.
        latest: Timestamp,
    },
    /// No ledger is stored.
    Missing,
    /// The ledger is older or newer than the checkpoint, or belongs to a different checkpoint.
    Mismatched,
    /// The ledger's store cannot be used. Carries the reason.
    Unavailable(Message),
}

/// An event about the ledger that the driver reports to the session.
#[derive(Debug)]
#[non_exhaustive]
pub enum Report {
    /// The ledger's status, sent before a successful
    /// [`Event::SinkOpened`](crate::session::Event::SinkOpened).
    Opened(Status),
    /// The indexes of the views that gained a column after some of their rows were delivered. Sent
    /// after `Opened`.
    AddedColumns(BTreeSet<u32>),
    /// The indexes of the views whose tables the sink has reported as shared with other writers.
    /// Sent after `Opened`.
    SharedViews(BTreeSet<u32>),
    /// The indexes of the views with [overtaken](Overtaken) puts that need a resync. Sent after `Opened`.
    Overtaken(BTreeSet<u32>),
    /// The id of the unfinished [`Load`] that the ledger describes, if any. Sent after `Opened`.
    Loading(Option<String>),
    /// The attempt has delivered rows that no earlier attempt delivered. Sent before the result of
    /// a failed write.
    Advanced,
    /// The size of the batch that the sink actually receives after its rows were compared with the
    /// ledger. Sent before the result of the write.
    Prepared {
        /// The number of rows in the batch.
        rows: u64,
        /// The size of the rows in memory, in bytes.
        bytes: u64,
        /// The number of rows of the resynced views that differ from the ledger.
        differing: u64,
    },
    /// The write has not committed, because the target has refused a put although the next checkpoint
    /// [denies that](has_put_all_keys). Another attempt continues after the settled rows.
    PutRefused,
    /// The write was not attempted, for the given reason, and the session must open the sink again.
    Restart(Message),
    /// The write was not attempted, for the given reason, and the session must end.
    Failed(Message),
    /// Like `Failed`, where the cause is that the rows that differ from the ledger could not be
    /// spilled to disk.
    SpillFailed(String),
}

/// The cause of a gap in a view's delivered changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GapCause {
    /// The history since the last commit was compacted.
    HistoryLost,
    /// A different object has taken the view's name.
    Swap,
    /// The view evaluated to an error.
    ViewError,
    /// An earlier worker began a resync and did not commit it.
    Interrupted,
    /// The view had too many duplicated keys to track.
    DuplicateKeys,
    /// The view has gained columns, whose initial values the earlier subscription did not deliver.
    AddedColumns,
    /// A delete that was refused at first has [overtaken](Overtaken) the puts of earlier commits.
    LateDelete,
}

impl GapCause {
    /// Returns a stable, machine-readable name for the cause.
    pub fn name(self) -> &'static str {
        match self {
            Self::HistoryLost => "history-lost",
            Self::Swap => "swap",
            Self::ViewError => "view-error",
            Self::Interrupted => "interrupted-resync",
            Self::DuplicateKeys => "duplicate-keys",
            Self::AddedColumns => "added-columns",
            Self::LateDelete => "late-delete",
        }
    }
}

impl Gap {
    /// Returns the most recent gap that a checkpoint records.
    pub fn last(checkpoint: &Checkpoint) -> Option<Self> {
        checkpoint.annotations().gap.clone()
    }
}
