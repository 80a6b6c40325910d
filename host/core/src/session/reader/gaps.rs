//! Tracks the views that must be read whole, and whether a resync is enough for them.

use std::collections::{BTreeMap, BTreeSet};

use crate::ledger::GapCause;
use crate::session::writer::Reload;

/// Views whose contents must be read again although there is a checkpoint.
#[derive(Debug, Default)]
pub(in crate::session) struct Expired {
    /// Views whose changes could not be followed.
    gaps: BTreeMap<usize, GapCause>,
    /// Views whose rows the sink must get whole.
    snapshots: BTreeSet<usize>,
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

    /// Returns whether the view was not expired before.
    pub(in crate::session) fn add_snapshot(&mut self, view: usize) -> bool {
        let is_new = !self.contains(view);
        self.snapshots.insert(view);
        is_new
    }

    /// Returns whether the view was not expired before.
    pub(in crate::session) fn add_gap(&mut self, view: usize, cause: GapCause) -> bool {
        let is_new = !self.contains(view);
        self.gaps.entry(view).or_insert(cause);
        is_new
    }

    pub(in crate::session) fn remove(&mut self, view: usize) {
        self.gaps.remove(&view);
        self.snapshots.remove(&view);
    }

    /// Removes the views of a batch, and returns why it has them whole.
    pub(super) fn take(&mut self, views: &[u32]) -> Reload {
        let mut reload = Reload::default();
        for view in views {
            let cause = self.gaps.remove(&(*view as usize));
            if !self.snapshots.remove(&(*view as usize)) && cause.is_some() {
                reload.resync_of.push(*view);
            }
            reload.cause = reload.cause.or(cause);
        }
        reload
    }
}
