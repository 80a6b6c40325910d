//! Decides where an added view starts if the sink omits its snapshot.
//!
//! The changes before that start are never sent. So the view starts at the sink's last commit if it
//! retains that history, and otherwise at the present. A view that takes the place of another one may
//! not start at the present, because the other view's undelivered changes would be lost. A view whose
//! snapshot was interrupted keeps the start that the checkpoint has recorded for it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Runner;
use super::forecast::{Forecast, is_behind};
use crate::catalog::{CatalogError, Change, Reconciled};
use crate::checkpoint::{Checkpoint, ViewIdentity};
use crate::release::resume_as_of;
use crate::server_error::ServerError;
use crate::types::{Frontier, Timestamp, View};

/// The history that Materialize keeps without `RETAIN HISTORY`. It expires before it can be read.
const DEFAULT_RETENTION: Duration = Duration::from_secs(1);

impl Forecast<'_> {
    /// Returns whether the view at index `view` can be read as of the committed frontier `from`.
    pub(crate) fn retains(&self, view: usize, from: Frontier) -> bool {
        let found = &self.objects[view];
        let frontiers = found.object.frontiers;
        found.resumable_for() > DEFAULT_RETENTION
            && frontiers.is_some_and(|frontiers| frontiers.read <= resume_as_of(from))
            && !is_behind(found, from)
    }

    /// Returns the timestamp for the omitted snapshot of `view`, or `None` for the present. `from` is the
    /// committed frontier, and `interrupted_at` the timestamp of an earlier attempt.
    ///
    /// # Errors
    /// Returns an error if an interrupted snapshot cannot be read at its timestamp again.
    pub(crate) fn omission_time(
        &self,
        view: usize,
        from: Frontier,
        interrupted_at: Option<Timestamp>,
    ) -> Result<Option<Timestamp>, CatalogError> {
        let Some(read_at) = interrupted_at else {
            return Ok(self.retains(view, from).then(|| resume_as_of(from)));
        };
        if self.retains(view, read_at.saturating_add(1)) {
            return Ok(Some(read_at));
        }
        Err(self.interrupted(view, None))
    }

    /// Returns the index of each view whose omitted snapshot a start from `stored` would read in the past,
    /// with the timestamp. An error of the view since that time stops the sink.
    pub fn past_omissions(&self, stored: &Checkpoint, views: &[View]) -> Vec<(usize, Timestamp)> {
        let Some(from) = stored.frontier else {
            return Vec::new();
        };
        let mut omissions = Vec::new();
        for (view, prediction) in self.next_start(stored, views).into_iter().enumerate() {
            let interrupted_at = stored.annotations().omitted_at.get(&views[view].name);
            if let Ok((_, _, changes)) = prediction
                && matches!(changes[..], [Change::AddedWithoutSnapshot { .. }])
                && let Ok(Some(read_at)) = self.omission_time(view, from, interrupted_at.copied())
            {
                omissions.push((view, read_at));
            }
        }
        omissions
    }

    /// Returns the error for an omitted snapshot that cannot be repeated.
    pub fn interrupted(&self, view: usize, view_error: Option<Box<ServerError>>) -> CatalogError {
        CatalogError::OmissionInterrupted {
            object: self.objects[view].object.name(),
            view_error,
            is_supervised: self.spec.runner == Runner::Supervisor,
        }
    }

    /// Turns the [`Change::Added`] of the view at index `view` into [`Change::AddedWithoutSnapshot`] if
    /// the sink omits its snapshot. `current` has the identities of all configured views.
    ///
    /// # Errors
    /// Returns an error if omitting the snapshot would lose the changes of a removed view, or those since
    /// an interrupted snapshot. That includes a view that is removed before it has reached the start of
    /// this one.
    pub(crate) fn classify_addition(
        &self,
        stored: &Checkpoint,
        current: &[ViewIdentity],
        view: usize,
        now: &mut Reconciled,
    ) -> Result<(), CatalogError> {
        let Some(from) = stored.frontier else {
            return Ok(());
        };
        if !now.needs_snapshot() {
            check_removals(stored, current, &now.identity.name)?;
        }
        let is_omitted = self.spec.omits_first_snapshots
            && now.changes == [Change::Added]
            && !is_known_view(stored, current, &now.identity);
        if !is_omitted {
            return Ok(());
        }
        let interrupted_at = stored.annotations().omitted_at.get(&now.identity.name);
        let read_at = self.omission_time(view, from, interrupted_at.copied())?;
        let has_history = read_at.is_some_and(|read_at| read_at < from);
        if !has_history && !replaced_views(stored, current, self.spec.runner).is_empty() {
            let object = self.objects[view].object.name();
            return Err(CatalogError::ReplacementLacksHistory(object));
        }
        now.changes = vec![Change::AddedWithoutSnapshot { has_history }];
        Ok(())
    }
}

/// Refuses the removal of a view before the checkpoint has reached the start of the view named `added`.
pub(crate) fn check_removals(
    stored: &Checkpoint,
    current: &[ViewIdentity],
    added: &str,
) -> Result<(), CatalogError> {
    match gone_views(stored, current).next() {
        Some(removed) if stored.annotations().starts.contains_key(added) => {
            Err(CatalogError::RemovedBeforeStart {
                removed: removed.name.clone(),
                added: added.into(),
            })
        }
        _ => Ok(()),
    }
}

/// Returns whether `view` is a view of the checkpoint under another name, or one that was removed earlier.
/// The snapshot of such a view stands in for changes that were not delivered, so it is never omitted.
pub(crate) fn is_known_view(
    stored: &Checkpoint,
    current: &[ViewIdentity],
    view: &ViewIdentity,
) -> bool {
    stored.annotations().removed.contains(&view.name)
        || unconfigured(stored, current).any(|old| reads_same_object(old, view))
}

/// Returns the names of the views that the edit which has added the pending views has removed, unless they
/// are configured again. A view whose omitted snapshot was interrupted counts too, except under a supervisor,
/// which never forgets such a view.
pub(crate) fn replaced_views(
    stored: &Checkpoint,
    current: &[ViewIdentity],
    runner: Runner,
) -> BTreeSet<String> {
    let annotations = stored.annotations();
    let mut names = annotations.replaced.clone();
    if runner != Runner::Supervisor {
        names.extend(annotations.omitted_at.keys().cloned());
    }
    names.retain(|name| current.iter().all(|new| new.name != *name));
    names.extend(gone_views(stored, current).map(|old| old.name.clone()));
    names
}

/// Returns the views of the checkpoint whose objects are no longer read under any name.
fn gone_views<'a>(
    stored: &'a Checkpoint,
    current: &[ViewIdentity],
) -> impl Iterator<Item = &'a ViewIdentity> {
    let is_gone = |old: &&ViewIdentity| !current.iter().any(|new| reads_same_object(old, new));
    unconfigured(stored, current).filter(is_gone)
}

fn unconfigured<'a>(
    stored: &'a Checkpoint,
    current: &[ViewIdentity],
) -> impl Iterator<Item = &'a ViewIdentity> {
    let is_unconfigured = |old: &&ViewIdentity| current.iter().all(|new| new.name != old.name);
    stored.views.iter().filter(is_unconfigured)
}

fn reads_same_object(old: &ViewIdentity, new: &ViewIdentity) -> bool {
    old.id == new.id || old.object == new.object
}
