//! Tracks the added views whose snapshots the sink omits.

use std::collections::{BTreeMap, BTreeSet};

use super::Writer;
use crate::checkpoint::ViewIdentity;
use crate::recovery::Runner;
use crate::session::{Context, SessionError};
use crate::types::{Frontier, Timestamp};

impl Writer {
    /// Returns the added views whose omitted snapshots have not been committed.
    pub(in crate::session) fn omitted_views(&self) -> BTreeSet<usize> {
        if !self.spec.omits_first_snapshots {
            return BTreeSet::new();
        }
        let added = self.former.iter().filter(|(_, former)| former.is_none());
        added.map(|(view, _)| *view as usize).collect()
    }

    /// Returns whether the [omitted views](Self::omitted_views) take the place of a removed view.
    pub(in crate::session) fn replaces_view(&self) -> bool {
        !self.annotations.replaced.is_empty()
    }

    /// Returns the frontier at which the changes of each view begin, if its snapshot was omitted.
    pub(in crate::session) fn starts(&self) -> BTreeMap<usize, Frontier> {
        let views = self.identities.iter().enumerate();
        let starts = &self.annotations.starts;
        views
            .filter_map(|(index, view)| Some((index, *starts.get(&view.name)?)))
            .collect()
    }

    /// Writes a checkpoint if it does not have the timestamp that `omitted_at` gives for each omitted view.
    pub(in crate::session) fn record_omission(
        &mut self,
        omitted_at: impl Fn(usize) -> Option<Timestamp>,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        let mut has_changed = false;
        for view in self.omitted_views() {
            let name = &self.identities[view].name;
            let read_at = omitted_at(view);
            let recorded = match read_at {
                Some(read_at) => self.annotations.omitted_at.insert(name.clone(), read_at),
                None => self.annotations.omitted_at.remove(name),
            };
            has_changed |= recorded != read_at;
        }
        if has_changed {
            self.heartbeat(cx)
        } else {
            Ok(())
        }
    }

    /// Returns whether a checkpoint that has the views `listed` keeps the timestamp of the omitted snapshot
    /// of the view `name`. A user can drop it with a run that lacks the view. A supervisor cannot, because
    /// it falls back to such a configuration by itself.
    pub(super) fn awaits_omission(&self, name: &str, listed: &[ViewIdentity]) -> bool {
        let is_among = |views: &[ViewIdentity]| views.iter().any(|view| view.name == name);
        !is_among(listed) && (is_among(&self.identities) || self.spec.runner == Runner::Supervisor)
    }

    /// Records where the changes of `views` begin after their snapshots, if not at the batch's end.
    pub(super) fn record_starts(&mut self, views: &[u32], start: Option<Frontier>) {
        for view in views {
            let name = &self.identities[*view as usize].name;
            match start {
                Some(start) => self.annotations.starts.insert(name.clone(), start),
                None => self.annotations.starts.remove(name),
            };
        }
    }
}
