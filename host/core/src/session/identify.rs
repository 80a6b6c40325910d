//! Checks that the stored checkpoint and the target's contents belong to the configured objects.
//! The check precedes claiming an epoch, because a worker that cannot continue must not fence
//! another worker.

use std::collections::VecDeque;

use super::command::{Notice, Outcome};
use super::context::PriorRun;
use super::{Session, SessionError};
use crate::admission::{Lookup, admit};
use crate::batch::SinkError;
use crate::catalog::{CatalogError, Change, EarlierKey, Reconciled};
use crate::checkpoint::{Checkpoint, ViewIdentity};
use crate::ledger::GapCause;
use crate::owner::Origin;
use crate::recovery::is_known_view;
use crate::spelling;
use crate::types::{Frontier, View};

/// The search for keys with which the sink can be opened. Afterwards, its checkpoint has the keys.
#[derive(Debug)]
pub(super) enum FirstOpen {
    /// Has the views with which the sink was last claimed.
    Pending(Vec<View>),
    /// Has the error for the inferred keys, and the views that are left to try.
    Refused(SinkError, VecDeque<Vec<View>>),
    Done,
}

impl Session {
    /// Updates the sink's views after a catalog lookup. If the sink is not open yet, stores the
    /// views for opening it. If the sink is open and its views have changed, arranges for it to be
    /// reopened.
    pub(super) fn identify(&mut self) -> Result<(), CatalogError> {
        let configured = self.configured_views(self.writer.identities())?;
        if self.writer.is_unopened() {
            self.must_reopen = false;
            self.writer.identify(configured);
            return Ok(());
        }
        let claimed = &self.writer.origin;
        if claimed.environment.is_some() && *claimed != Origin::of(self.reader.objects()) {
            self.must_reopen = true;
            return Ok(());
        }
        let views = self.writer.views();
        let previous = self.writer.identities().to_vec();
        let objects = self.reader.objects().iter().zip(&previous).zip(configured);
        let current = objects.map(|((found, previous), configured)| {
            found.object.reconcile(
                previous,
                configured.view,
                self.config.envelope,
                self.config.identity,
            )
        });
        match current.collect::<Result<Vec<_>, _>>() {
            Ok(current) if current.iter().map(|current| &current.view).eq(views.iter()) => {
                self.apply(&previous, &current);
                self.writer.identify(current);
                // The frontier may move back only when an epoch is claimed, so a rewind requires
                // reopening the sink.
                let from = self.reader.backlog.lower.max(self.writer.committed());
                self.reopens_to_rewind = from.is_some_and(|from| {
                    self.rewound_to != Some(from) && self.reader.must_rewind(from)
                });
                self.must_reopen |= self.reopens_to_rewind;
            }
            Err(error)
                if !self.spec.schema.follows()
                    && !matches!(error, CatalogError::SchemaMismatch { .. }) =>
            {
                return Err(error);
            }
            // Reopen the sink and compare with the stored checkpoint, as after a restart.
            _ => self.must_reopen = true,
        }
        Ok(())
    }

    /// Builds the views from the catalog and the configuration alone.
    fn inferred_views(&self) -> Result<Vec<View>, CatalogError> {
        let mut views: Vec<View> = Vec::new();
        for (found, config) in self.reader.objects().iter().zip(&self.config.views) {
            let view = found.view(config.name.as_deref(), &config.key, self.config.envelope)?;
            if views.iter().any(|other| other.name == view.name) {
                return Err(CatalogError::SameName(view.name));
            }
            views.push(view);
        }
        Ok(views)
    }

    /// Builds the views, and keeps the keys of the `earlier` ones.
    fn configured_views(&self, earlier: &[ViewIdentity]) -> Result<Vec<Reconciled>, CatalogError> {
        let earlier = EarlierKey::Recorded(earlier);
        let views = self.inferred_views()?;
        Ok(self.with_identities(earlier.apply(self.reader.objects(), &self.config, &views)))
    }

    fn with_identities(&self, views: Vec<View>) -> Vec<Reconciled> {
        let views = views.into_iter().zip(self.reader.objects());
        Vec::from_iter(views.map(|(view, found)| Reconciled {
            identity: found.object.identity(&view, self.config.envelope),
            view,
            changes: Vec::new(),
        }))
    }

    /// Sets the views with which the sink was last claimed, as far as the host has recorded them.
    pub fn set_claimed_views(&mut self, views: Vec<View>) {
        self.first_open = FirstOpen::Pending(views);
    }

    /// Opens a sink that refuses its inferred keys again, with the next of the
    /// [alternatives](EarlierKey::alternatives). Returns the result that stands, or `None` if the sink
    /// is being opened again.
    pub(super) fn retry_with_earlier_keys(
        &mut self,
        result: Result<Option<String>, SinkError>,
    ) -> Option<Result<Option<String>, SinkError>> {
        let Err(error @ SinkError::Permanent(_)) = &result else {
            if result.is_ok() {
                self.first_open = FirstOpen::Done;
            }
            return Some(result);
        };
        if let FirstOpen::Pending(claimed) = &self.first_open {
            let views = self.inferred_views().unwrap_or_default();
            let others =
                EarlierKey::alternatives(claimed, self.reader.objects(), &self.config, &views);
            self.first_open = FirstOpen::Refused(error.clone(), others);
        }
        let FirstOpen::Refused(first, others) = &mut self.first_open else {
            return Some(result);
        };
        let Some(views) = others.pop_front() else {
            return Some(Err(first.clone()));
        };
        self.writer.identify(self.with_identities(views));
        self.writer.open(&mut self.cx);
        None
    }

    /// Compares the configured views with the stored checkpoint, schedules the snapshots and
    /// resyncs that the differences require, and returns the views to use from now on.
    fn reconcile(&mut self, stored: &Checkpoint) -> Result<Vec<Reconciled>, CatalogError> {
        let configured = self.configured_views(&stored.views)?;
        let objects = self.reader.objects().iter().zip(configured);
        let lookup = Lookup {
            environment: self.reader.environment(),
            views: objects
                .map(|(found, configured)| (&found.object, configured.view))
                .collect(),
        };
        let admission = admit(stored, lookup, &self.spec.schema, &self.config)?;
        let mut current = admission.views;
        let is_superseded = self
            .writer
            .claim
            .as_ref()
            .is_some_and(|claim| claim.needs_snapshot);
        let annotations = stored.annotations();
        let recorded = annotations.binding.and_then(|binding| binding.release);
        // If the checkpoint records no Materialize release, the server may or may not format keys
        // differently now, which normally forces a snapshot. Exempt a leased sink from this
        // precaution: it may be unable to clear its target, and would then stop.
        let component = &self.spec.schema.settings.component;
        let is_exempt = recorded.is_none() && component.iter().any(|component| component.leased);
        let release = Origin::of(self.reader.objects()).release;
        let release = if self.writer.tracks_release() && !is_exempt {
            release
        } else {
            None
        };
        // A view that returns sends the deletes that it has missed. If the views share a collection,
        // those can hit rows that have moved to another view meanwhile.
        let returns = |view: &Reconciled| annotations.removed.contains(&view.view.name);
        let is_leased = self.spec.schema.leased_target().is_some();
        let has_late_deletes = is_leased && current.iter().any(returns);
        let identities = Vec::from_iter(current.iter().map(|view| view.identity.clone()));
        for (index, view) in current.iter_mut().enumerate() {
            let forecast = self.reader.forecast();
            forecast.classify_addition(stored, &identities, index, view)?;
            forecast.classify(stored, view);
            let respells =
                |current| spelling::respells(&view.view, self.config.envelope, recorded, current);
            let is_stale = is_superseded || has_late_deletes || release.is_some_and(respells);
            if is_stale && stored.frontier.is_some() && !view.needs_snapshot() {
                // Force a snapshot, because a resync would trust a ledger that is stale.
                view.changes
                    .retain(|change| !matches!(change, Change::Swapped { .. }));
                view.changes.push(if is_superseded {
                    Change::SnapshotAsked
                } else if has_late_deletes {
                    Change::OtherViewReturned
                } else {
                    Change::Respelled
                });
            }
        }
        for view in &admission.removed {
            self.report(view, Change::Removed);
        }
        // An event sink may omit the snapshot of a view that the checkpoint lacks. That of a view
        // that is renamed or comes back replaces pending changes, so the claim already lists it.
        let known = (identities.iter()).filter(|view| is_known_view(stored, &identities, view));
        let mut previous = stored.views.clone();
        if self.spec.sends_events() {
            previous.extend(known.cloned());
        }
        self.apply(&previous, &current);
        self.reader.expired.keeps_versions = self.keeps_versions(stored, &current);
        for (index, current) in current.iter().enumerate() {
            if annotations.resync.contains(&current.view.name) {
                self.reader.expired.add_gap(index, GapCause::Interrupted);
            }
            if let Some(read_at) = annotations.omitted_at.get(&current.view.name) {
                self.reader.expired.interrupted_at.insert(index, *read_at);
            }
        }
        Ok(current)
    }

    /// Returns whether a history needs a snapshot that should be read at the last commit, and all snapshots
    /// can be. One that only an operator has asked for is of the present, because it may be meant to skip a
    /// state. The checkpoint has a view's old columns until its snapshot commits.
    fn keeps_versions(&self, stored: &Checkpoint, current: &[Reconciled]) -> bool {
        let Some(from) = stored.frontier.filter(|from| *from < self.config.end()) else {
            return false;
        };
        let mut is_due = false;
        for (now, found) in current.iter().zip(self.reader.objects()) {
            if !now.needs_snapshot() {
                continue;
            }
            let then = stored.views.iter().find(|then| then.name == now.view.name);
            let Some(then) = then.filter(|then| then.shard == now.identity.shard) else {
                return false;
            };
            if (found.object.frontiers).is_none_or(|frontiers| frontiers.read > from) {
                return false;
            }
            let is_asked = then.needs_snapshot || now.changes.contains(&Change::SnapshotAsked);
            is_due |= now.view.keeps_history && (!is_asked || then.columns != now.identity.columns);
        }
        is_due
    }

    /// Reports the views' changes, and schedules the snapshots and resyncs that they require.
    fn apply(&mut self, previous: &[ViewIdentity], current: &[Reconciled]) {
        for (index, current) in current.iter().enumerate() {
            let is_swap = |change: &Change| matches!(change, Change::Swapped { .. });
            let is_swapped = current.changes.iter().any(is_swap);
            if is_swapped {
                self.reader.expired.add_gap(index, GapCause::Swap);
            }
            if current.needs_snapshot() {
                self.reader.expired.add_snapshot(index);
            }
            if is_swapped || current.needs_snapshot() {
                self.writer
                    .keep_identity(index, &current.view.name, previous);
            }
            for change in &current.changes {
                self.report(&current.identity, change.clone());
            }
        }
    }

    fn report(&mut self, view: &ViewIdentity, change: Change) {
        let entry = (view.id.clone(), change.clone());
        if !self.reported_changes.contains(&entry) {
            self.reported_changes.push(entry);
            let object = view.object.clone();
            self.cx.tell(Notice::ObjectChanged { object, change });
        }
    }

    /// Returns whether the checkpoint may be newer than the last catalog lookup. With a stale
    /// lookup, a standby would undo a schema change that the active worker has already followed.
    fn is_lookup_stale(&mut self, stored: &Checkpoint) -> bool {
        let ids: Vec<_> = stored.views.iter().map(|view| view.id.clone()).collect();
        let objects = self.reader.objects();
        let is_known = |id: &String| objects.iter().any(|found| found.object.short_id() == id);
        if !self.spec.schema.follows() || ids.iter().all(is_known) {
            return false;
        }
        let read = (stored.generation, ids);
        self.read_before_lookup.replace(read.clone()) != Some(read)
    }

    /// Validates the checkpoint that the opened sink returned, and claims the next epoch unless the
    /// session must first wait or repeat the lookup.
    pub(super) fn adopt(&mut self, mut found: Option<Checkpoint>) -> Result<(), SessionError> {
        let is_expected =
            self.reader.context.prior == Some(PriorRun::Checkpointed) && !self.writer.has_epoch();
        if found.is_none() && (is_expected || self.writer.is_watching()) {
            // The sink had a checkpoint earlier, so someone has removed it to retire the sink.
            // Fail, because a new snapshot would revive the sink.
            return Err(SessionError::CheckpointLost);
        }
        // Forget the pending snapshots and resyncs, unless the sink was reopened to move the
        // committed frontier back (a rewind). The checkpoint does not record the gap that caused a
        // rewind.
        if !self.reopens_to_rewind {
            self.reader.expired = Default::default();
        }
        self.stored = found.as_ref().and_then(|found| found.frontier);
        if let Some(found) = &found {
            if self.is_lookup_stale(found) {
                self.writer.forget_opened();
                self.reader.look_up_again(&mut self.cx);
                return Ok(());
            }
            let current = self.reconcile(found)?;
            if found.component != self.config.component_digest {
                self.cx.tell(Notice::ComponentChanged {
                    from: found.component.clone(),
                    to: self.config.component_digest.clone(),
                });
            }
            if self.writer.identify(current) {
                // The sink was opened with new columns that the schema policy excludes, or without
                // a key that it keeps. Reopen it with the right views.
                self.writer.open(&mut self.cx);
                return Ok(());
            }
            if let Some(pause) = found.pause()
                && pause.lasts(self.writer.pause_clock)
            {
                if self.reader.context.is_once {
                    return Err(SessionError::Paused(pause.clone()));
                }
                self.writer.wait_for_resume(pause.clone(), &mut self.cx);
                return Ok(());
            }
            if self.writer.stands_by(found, &mut self.cx) {
                return Ok(());
            }
        }
        match found.as_ref().and_then(|found| found.frontier) {
            None => self.reader.check_not_over(self.config.up_to)?,
            Some(frontier) => {
                if !self.has_reached(frontier, found.as_ref())?
                    || self.refresh_lookup_before_rewind(frontier)
                {
                    self.writer.forget_opened();
                    return Ok(());
                }
                if frontier >= self.config.end() && !self.continues_after_end(found.as_ref())? {
                    self.writer.mark_complete(frontier);
                    self.end(Outcome::Finished);
                    return Ok(());
                }
            }
        }
        crate::checkpoint::check_size(self.writer.identities())?;
        self.writer.adopt_ledger(self.stored, &mut self.cx)?;
        if let Some(found) = &mut found {
            self.rewind_if_ahead(found);
        }
        self.reopens_to_rewind = false;
        self.writer.origin = Origin::of(self.reader.objects());
        let snapshots = self.reader.expired.snapshots();
        self.writer.claim(found, snapshots, &mut self.cx)
    }

    /// Starts a fresh catalog lookup if the committed frontier `from` appears to need a rewind, and
    /// returns whether a lookup was started. After a slow start, the last lookup can be older than
    /// the checkpoint, so `from` may only seem to be ahead of the objects.
    fn refresh_lookup_before_rewind(&mut self, from: Frontier) -> bool {
        let mut objects = self.reader.objects().iter();
        let needs_lookup = objects.any(|found| found.object.check_reached(from).is_err())
            && self.rewinds_from.replace(from) != Some(from);
        if needs_lookup {
            self.reader.look_up_again(&mut self.cx);
        }
        needs_lookup
    }

    /// Returns whether the objects have reached the committed frontier `from`. If not, starts a
    /// fresh lookup, because another worker may have committed since the last lookup. Fails if the
    /// same frontier is still ahead after that.
    pub(super) fn has_reached(
        &mut self,
        from: Frontier,
        stored: Option<&Checkpoint>,
    ) -> Result<bool, CatalogError> {
        let committed = stored.map_or(self.writer.identities(), |checkpoint| &checkpoint.views);
        match self.reader.check_not_ahead(from, committed) {
            Ok(()) => {
                self.ahead_frontier = None;
                Ok(true)
            }
            // The objects are behind `from`. If `from` has changed since the last check, another
            // worker is still committing, so repeat the catalog lookup.
            Err(_) if self.ahead_frontier.replace(from) != Some(from) => {
                self.reader.look_up_again(&mut self.cx);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
