//! Tracks the views that must be read whole, and whether a resync is enough for them.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::GapCause;
use crate::session::writer::Reload;
use crate::types::Timestamp;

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
        self.gaps.entry(view).or_insert(cause);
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
