//! Tracks the views that must be read whole, and whether a resync is enough for them.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::GapCause;
use crate::session::writer::Reload;
use crate::types::{Frontier, Timestamp};

/// How often a resync is tried in the past, where nothing may protect its time.
const EARLY_ATTEMPTS: u8 = 5;

/// The first time whose rows win over all that may have been sent. `latest` is that of the ledger.
pub(in crate::session) fn first_resync_time(
    from: Frontier,
    latest: Option<Timestamp>,
) -> Timestamp {
    latest.map_or(from, |latest| from.max(latest.saturating_add(1)))
}

/// Views whose contents must be read again although there is a checkpoint.
#[derive(Debug, Default)]
pub(in crate::session) struct Expired {
    /// Views whose changes could not be followed.
    gaps: BTreeMap<usize, GapCause>,
    /// Views whose rows the sink must get whole.
    snapshots: BTreeSet<usize>,
    /// Views that continue from now instead, unless they are read whole anyway.
    pub(super) skips: BTreeSet<usize>,
    /// If the ledger is valid, the latest time of its entries.
    pub(in crate::session) recorded_until: Option<Timestamp>,
    /// The first time that was held since the claim, if a snapshot of events has to be later.
    pub(super) first_held: Option<Timestamp>,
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

    /// The views for which a resync is enough.
    pub(in crate::session) fn resyncs(&self) -> BTreeMap<usize, GapCause> {
        let mut gaps = self.gaps.clone();
        gaps.retain(|view, _| !self.snapshots.contains(view));
        gaps
    }

    pub(in crate::session) fn has_skips(&self) -> bool {
        self.skips.iter().any(|view| !self.contains(*view))
    }

    pub(in crate::session) fn add_snapshot(&mut self, view: usize) {
        self.snapshots.insert(view);
    }

    pub(in crate::session) fn add_gap(&mut self, view: usize, cause: GapCause) {
        use GapCause::{AddedColumns, Interrupted};
        let known = self.gaps.entry(view).or_insert(cause);
        // Any other cause rules out an early read, but an interrupted resync may have been one.
        if (*known == AddedColumns && cause != Interrupted)
            || (*known, cause) == (Interrupted, AddedColumns)
        {
            *known = cause;
        }
    }

    /// If views have only gained columns, their history is intact. A resync then reads as early as it can,
    /// so that the later changes stay separate events. Counts as an attempt.
    pub(super) fn early_time(&mut self, from: Frontier) -> Option<Timestamp> {
        let is_added = |cause: &GapCause| *cause == GapCause::AddedColumns;
        let applies = !self.gaps.is_empty()
            && self.gaps.values().all(is_added)
            && self.snapshots.is_empty()
            && self.skips.is_empty()
            && self.early_attempts < EARLY_ATTEMPTS;
        self.early_attempts += u8::from(applies);
        applies.then(|| first_resync_time(from, self.recorded_until))
    }

    pub(in crate::session) fn remove(&mut self, view: usize) {
        self.gaps.remove(&view);
        self.snapshots.remove(&view);
    }

    /// Removes the views of a batch, and notes why it has them whole.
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
