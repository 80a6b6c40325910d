//! Derives the situation of a view from the checkpoint and the catalog.

use super::decision::{Cause, LedgerState, Recovery, Timing, decide};
use super::spec::SinkSpec;
use crate::catalog::{CatalogError, Change, Reconciled, ResolvedObject};
use crate::checkpoint::{Checkpoint, Nonce, ViewIdentity};
use crate::ledger::Layout;
use crate::release::resume_as_of;
use crate::session::config::SessionConfig;
use crate::types::{CLOSED, Frontier, View};

/// Predicts how a sink would recover, given the current catalog state of its objects.
#[derive(Clone, Copy, Debug)]
pub struct Forecast<'a> {
    pub spec: &'a SinkSpec,
    pub config: &'a SessionConfig,
    pub objects: &'a [ResolvedObject],
    pub ledger: LedgerState,
}

/// The prediction for one view: the cause, the chosen recovery, and the differences from the
/// checkpoint.
type Prediction = Result<(Cause, Recovery, Vec<Change>), CatalogError>;

impl<'a> Forecast<'a> {
    /// Creates a forecast that assumes a valid ledger.
    pub fn new(
        spec: &'a SinkSpec,
        config: &'a SessionConfig,
        objects: &'a [ResolvedObject],
    ) -> Self {
        Self {
            spec,
            config,
            objects,
            ledger: LedgerState::Valid,
        }
    }

    /// Chooses the recovery for `cause`, for a sink whose committed frontier is `from`.
    pub(crate) fn decide(&self, cause: Cause, from: Frontier) -> Recovery {
        let is_future =
            !self.is_ticking() || self.objects.iter().any(|found| is_behind(found, from));
        let timing = if is_future {
            Timing::Future
        } else {
            Timing::Past
        };
        decide(self.spec, cause, self.ledger, timing)
    }

    /// Returns the recovery that the sink would use if an object's history expired.
    pub fn after_expiry(&self) -> Recovery {
        self.decide(Cause::HistoryLost, 0)
    }

    /// Returns whether at least one object's frontier advances with the wall clock.
    fn is_ticking(&self) -> bool {
        let is_ticking = |found: &ResolvedObject| found.object.is_open() && !found.is_scheduled();
        self.objects.iter().any(is_ticking)
    }

    /// Returns whether the committed frontier `from` must move back before the view at index `view`
    /// can be read in full.
    pub(crate) fn must_rewind(&self, view: usize, from: Frontier) -> bool {
        // If all views have refresh schedules, snapshot rows can be given a future timestamp, which
        // avoids the rewind. This does not work for events, which would have to wait for the next
        // refresh.
        let dates_forward = self.objects.iter().all(ResolvedObject::is_scheduled)
            && self.spec.preferred(Cause::Rewound) == Recovery::Snapshot;
        is_behind(&self.objects[view], from) || !(self.is_ticking() || dates_forward)
    }

    /// Determines what has happened to a view since the checkpoint `stored`. If the last change in
    /// `now` is a [`Change::Followed`], also updates that change to match the preferred recovery.
    pub(crate) fn classify(&self, stored: &Checkpoint, now: &mut Reconciled) -> Cause {
        let schema = &self.spec.schema;
        let annotations = stored.annotations();
        let then = stored.views.iter().find(|then| then.name == now.view.name);
        let mut cause = Cause::Nothing;
        if let (Some(then), Some(change)) = (then, now.changes.last_mut())
            && let Change::Followed { difference, .. } = change
            && stored.frontier.is_some()
            && !self.config.identity.refollow
            // Only a snapshot changes the key.
            && then.key == now.identity.key
        {
            let settings = annotations.changed_settings(&schema.settings, then);
            let keeps_shape = then.columns == now.identity.columns && settings.is_empty();
            cause = match (then.shard == now.identity.shard, keeps_shape) {
                (true, _) => Cause::Altered,
                (false, true) => Cause::Swapped,
                (false, false) => Cause::Reshaped,
            };
            let difference = std::mem::take(difference);
            *change = match self.spec.preferred(cause) {
                Recovery::Resync => Change::Swapped {
                    difference,
                    effect: self.effect_of_resync(then, &now.identity),
                },
                other => Change::Followed {
                    difference,
                    takes_snapshot: other == Recovery::Snapshot,
                },
            };
        }
        if now.needs_snapshot() {
            cause = Cause::Requested;
        } else if annotations.resync.contains(&now.view.name) {
            cause = Cause::Interrupted;
        }
        cause
    }

    /// Describes which rows differ from those that were delivered with the columns of `then`.
    fn effect_of_resync(&self, then: &ViewIdentity, now: &ViewIdentity) -> &'static str {
        let is_new = |(name, _): &(String, String)| then.columns.iter().all(|(old, _)| old != name);
        let has_new_column = now.columns.iter().any(is_new);
        let then = Layout::recorded(then);
        let now = Layout::recorded(now);
        let needs_all_columns = self.spec.stores_state;
        if now.has_whole_rows() && has_new_column {
            // The ledger's rows are converted, with NULL in the new columns.
            "sends every row again that has a value in a new column"
        } else if !now.has_whole_rows() && !now.can_match(&then, needs_all_columns) {
            "sends every row again, because the delivered rows had other columns"
        } else {
            Recovery::Resync.effect()
        }
    }

    /// Returns the checkpoint that a sink with the settings of `spec` has once it has caught up with `views`.
    pub fn assumed_checkpoint(&self, spec: &SinkSpec, views: Vec<ViewIdentity>) -> Checkpoint {
        let frontiers = self
            .objects
            .iter()
            .filter_map(|found| found.object.frontiers);
        let readable = frontiers.map(|frontiers| frontiers.read).max().unwrap_or(0);
        let mut checkpoint = Checkpoint {
            format: 0,
            sink_id: self.config.sink_id.clone(),
            epoch: 0,
            nonce: Nonce::default(),
            generation: 0,
            frontier: Some(readable.saturating_add(1)),
            component: String::new(),
            views: views.clone(),
        };
        let settings = &spec.schema.settings;
        checkpoint.annotate(|annotations| *annotations = annotations.next(settings, &views));
        checkpoint
    }

    /// Predicts the recovery of each view for a session that starts now.
    pub fn next_start(&self, stored: &Checkpoint, views: &[View]) -> Vec<Prediction> {
        let both = self.objects.iter().zip(views);
        let current: Vec<_> = both
            .map(|(found, view)| found.object.identity(view, self.config.envelope))
            .collect();
        let mut all: Vec<_> = (views.iter().enumerate())
            .map(|(index, view)| self.predict(stored, &current, index, view))
            .collect();
        let from = stored.frontier.unwrap_or_default();
        let is_reread = |prediction: &Prediction| {
            matches!(
                prediction,
                Ok((_, Recovery::Resync | Recovery::Snapshot, _))
            )
        };
        if (0..all.len()).any(|view| is_reread(&all[view]) && self.must_rewind(view, from)) {
            for other in all
                .iter_mut()
                .flatten()
                .filter(|(_, recovery, _)| *recovery == Recovery::Resume)
            {
                other.0 = Cause::Rewound;
                other.1 = self.decide(Cause::Rewound, from);
            }
        }
        all
    }

    fn predict(
        mut self,
        stored: &Checkpoint,
        current: &[ViewIdentity],
        index: usize,
        view: &View,
    ) -> Prediction {
        let found = &self.objects[index];
        let schema = &self.spec.schema;
        let mut now = schema.reconcile(stored, &found.object, view.clone(), self.config)?;
        self.classify_addition(stored, current, index, &mut now)?;
        let mut cause = self.classify(stored, &mut now);
        let Some(from) = stored.frontier else {
            return Ok((cause, self.decide(Cause::Requested, 0), now.changes));
        };
        let envelope = self.config.envelope;
        let is_paired = self.spec.pairs_rows;
        if let Some(then) = stored.views.iter().find(|then| then.name == view.name)
            && self.ledger == LedgerState::Valid
            && !Layout::recorded(then).can_resync(&now.view, envelope, is_paired)
        {
            self.ledger = LedgerState::Incomparable;
        }
        if self.decide(cause, from) == Recovery::Resume {
            found.object.check_resumable(from, &stored.views)?;
            let read = found.object.frontiers.map_or(0, |frontiers| frontiers.read);
            let start = stored.annotations().start_of(&view.name, from);
            if resume_as_of(start) < read && from != CLOSED {
                cause = Cause::HistoryLost;
            }
        }
        Ok((cause, self.decide(cause, from), now.changes))
    }
}

pub(super) fn is_behind(found: &ResolvedObject, from: Frontier) -> bool {
    from == CLOSED || found.object.check_reached(from).is_err()
}
