//! Tracks the views that must be read in full, and whether each needs a snapshot or only a resync.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::GapCause;
use crate::session::writer::Reload;
use crate::types::{Frontier, Timestamp};

/// The maximum number of attempts to read a resync at a past timestamp. Such an attempt can fail,
/// because the timestamp is not necessarily protected from compaction by a hold.
const EARLY_ATTEMPTS: u8 = 5;

/// Returns the earliest timestamp for a resync, which must be later than every row that the sink
/// may have received. `from` is the resume frontier, and `latest` is the newest timestamp in the
/// ledger.
pub(in crate::session) fn first_resync_time(
    from: Frontier,
    latest: Option<Timestamp>,
) -> Timestamp {
    latest.map_or(from, |latest| from.max(latest.saturating_add(1)))
}

/// Views whose contents must be read again although there is a checkpoint.
#[derive(Debug, Default)]
pub(in crate::session) struct Expired {
    /// The views that have missed changes, each with the cause.
    gaps: BTreeMap<usize, GapCause>,
    /// The views for which the sink needs a full snapshot.
    snapshots: BTreeSet<usize>,
    /// The views that skip their lost history and continue from the current time. An entry has no
    /// effect if the view is also read in full.
    pub(super) skips: BTreeSet<usize>,
    /// The views whose history has been found lost, each with the frontier that it no longer reaches.
    losses: BTreeMap<usize, Frontier>,
    /// The newest timestamp in the ledger, or `None` if the ledger is not valid.
    pub(in crate::session) recorded_until: Option<Timestamp>,
    /// The frontier at which a view's changes begin, if it was added without a snapshot.
    pub(in crate::session) starts: BTreeMap<usize, Frontier>,
    /// The timestamp at which a view's omitted snapshot must be read, because a read at it was interrupted.
    pub(in crate::session) interrupted_at: BTreeMap<usize, Timestamp>,
    /// The first snapshot timestamp that this worker held after claiming the sink. Without a
    /// ledger, a repeated snapshot for an event sink must use a later timestamp.
    pub(super) first_held: Option<Timestamp>,
    /// Whether the pending snapshots should precede the changes since the last commit, because the target
    /// keeps a history of them.
    pub(in crate::session) keeps_versions: bool,
    early_attempts: u8,
}

impl Expired {
    pub(in crate::session) fn is_empty(&self) -> bool {
        self.gaps.is_empty() && self.snapshots.is_empty()
    }

    pub(super) fn all(&self) -> BTreeSet<usize> {
        self.gaps.keys().chain(&self.snapshots).copied().collect()
    }

    pub(in crate::session) fn contains(&self, view: usize) -> bool {
        self.gaps.contains_key(&view) || self.snapshots.contains(&view)
    }

    pub(in crate::session) fn snapshots(&self) -> &BTreeSet<usize> {
        &self.snapshots
    }

    /// Returns the views that need only a resync, each with the cause of its gap.
    pub(in crate::session) fn resyncs(&self) -> BTreeMap<usize, GapCause> {
        let mut gaps = self.gaps.clone();
        gaps.retain(|view, _| !self.snapshots.contains(view));
        gaps
    }

    pub(in crate::session) fn has_skips(&self) -> bool {
        self.skips.iter().any(|view| !self.contains(*view))
    }

    /// Returns the frontier from which `view` resumes, if the sink resumes from `from`.
    pub(super) fn start_of(&self, view: usize, from: Frontier) -> Frontier {
        self.starts
            .get(&view)
            .map_or(from, |start| from.max(*start))
    }

    /// Records that the history of `view` does not reach `from`. Returns true if that was not known.
    pub(super) fn record_loss(&mut self, view: usize, from: Frontier) -> bool {
        self.losses.insert(view, from) != Some(from)
    }

    /// Returns the views whose history is known not to reach `from`.
    pub(super) fn lost_at(&self, from: Frontier) -> Vec<usize> {
        let lost = self.losses.iter().filter(|(_, at)| **at == from);
        lost.map(|(view, _)| *view).collect()
    }

    pub(in crate::session) fn add_snapshot(&mut self, view: usize) {
        self.snapshots.insert(view);
    }

    pub(in crate::session) fn add_gap(&mut self, view: usize, cause: GapCause) {
        use GapCause::{AddedColumns, Interrupted};
        let known = self.gaps.entry(view).or_insert(cause);
        // Keep the view's first cause, with two exceptions. `AddedColumns` permits a resync at a
        // past timestamp (see `early_time`), so other causes override it. But `AddedColumns` takes
        // precedence over `Interrupted`, because the interrupted resync may itself have been for
        // added columns.
        if (*known == AddedColumns && cause != Interrupted)
            || (*known, cause) == (Interrupted, AddedColumns)
        {
            *known = cause;
        }
    }

    /// Returns the earliest timestamp for a resync if the only gaps are due to added columns. The
    /// views' history is then intact, and reading early keeps the later changes as separate events.
    /// The same holds for snapshots that [keep versions](Self::keeps_versions).
    /// Each returned timestamp counts towards [`EARLY_ATTEMPTS`].
    pub(super) fn early_time(&mut self, from: Frontier) -> Option<Timestamp> {
        let is_added = |cause: &GapCause| *cause == GapCause::AddedColumns;
        let applies = !self.is_empty()
            && self.gaps.values().all(is_added)
            && (self.snapshots.is_empty() || self.keeps_versions)
            && self.skips.is_empty()
            && self.early_attempts < EARLY_ATTEMPTS;
        self.early_attempts += u8::from(applies);
        applies.then(|| first_resync_time(from, self.recorded_until))
    }

    pub(in crate::session) fn remove(&mut self, view: usize) {
        self.gaps.remove(&view);
        self.snapshots.remove(&view);
    }

    /// Removes the pending recovery of `views`, which a batch now contains in full. Records in
    /// `reload` which of these views are resyncs, and the cause of the gap.
    pub(super) fn take(&mut self, views: &[u32], reload: &mut Reload) {
        for view in views {
            let cause = self.gaps.remove(&(*view as usize));
            if !self.snapshots.remove(&(*view as usize)) && cause.is_some() {
                reload.resync_of.push(*view);
            }
            reload.cause = reload.cause.or(cause);
        }
    }
}
