//! Builds and sends one attempt at a write, including the checkpoint text that it stores.

use std::collections::BTreeSet;

use super::{InFlight, Outcome, Purpose, Reload, State, Writer};
use crate::batch::BatchInfo;
use crate::checkpoint::{Checkpoint, FORMAT, Nonce, ViewIdentity};
use crate::cut::Taken;
use crate::ledger::Mode;
use crate::other_rows;
use crate::planted::{self, Planted};
use crate::recovery::replaced_views;
use crate::release::Segment;
use crate::session::command::{Command, Notice, Write};
use crate::session::{Context, SessionError};
use crate::spelling;
use crate::types::{Envelope, Frontier, Timestamp, View};

impl Writer {
    /// Starts writing a batch to the sink.
    pub(in crate::session) fn write(
        &mut self,
        taken: Taken,
        lower: Frontier,
        reload: Reload,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        // A batch with `selections` contains only the hash buckets that differ from the ledger.
        // Without a valid ledger, the sink would mistake those rows for the whole view.
        if !reload.selections.is_empty() && self.ledger_latest().is_none() {
            return Err(SessionError::Ledger(
                "the ledger became invalid during a resync".into(),
            ));
        }
        let info = BatchInfo {
            rows: taken.segments.iter().map(|s| s.rows as u64).sum(),
            bytes: taken.segments.iter().map(|s| s.bytes as u64).sum(),
            snapshot_of: taken.snapshot_of,
            ..self.empty_batch(lower, taken.upper)
        };
        self.record_starts(&info.snapshot_of, reload.omitted_below);
        let mut in_flight = self.in_flight(Purpose::Batch, info, Some(taken.upper));
        in_flight.segments = taken.segments;
        in_flight.gap = self.gap(&in_flight, &reload);
        let has_all_views = in_flight.info.snapshot_of.len() == self.identities.len();
        in_flight.has_put_all_keys |= has_all_views && !reload.is_rebuild && self.claims_keys();
        // A snapshot omits the duplicated keys.
        in_flight.has_put_all_keys &= reload.duplicates.values().all(|keys| keys.0.is_empty());
        in_flight.plan = self.plan_ledger(&in_flight.info, reload);
        if let Some(plan) = &in_flight.plan {
            in_flight.tag = Some(plan.tag.clone());
        }
        self.send(Box::new(in_flight), cx)
    }

    /// Returns whether the checkpoint records the Materialize release, in order to detect a change
    /// in how the server prints keys. Sinks that store rows record it, and so do subscriptions.
    /// Other event receivers do not, because a delete for a key's old text could remove a live row.
    pub(in crate::session) fn tracks_release(&self) -> bool {
        !self.spec.sends_events() || (self.claim.is_none() && self.spec.stores_rows())
    }

    /// Adopts the stored checkpoint, and claims the next epoch with an empty write.
    pub(in crate::session) fn claim(
        &mut self,
        found: Option<Checkpoint>,
        snapshots: &BTreeSet<usize>,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        self.epoch = found.as_ref().map_or(1, |found| found.epoch + 1);
        // If another sink has written to the target, treat its rows as generation 1, so that the
        // first snapshot replaces them.
        let inherited = u64::from(
            self.claim
                .as_ref()
                .is_some_and(|claim| claim.needs_snapshot),
        );
        self.generation = found.as_ref().map_or(inherited, |found| found.generation);
        let annotations = found.as_ref().map(Checkpoint::annotations);
        self.annotations = annotations.cloned().unwrap_or_default();
        let is_leased = self.spec.schema.leased_target().is_some();
        let earlier = if self.spec.sends_events() || is_leased {
            found.as_ref()
        } else {
            None
        };
        self.annotations.record_removed(earlier, &self.identities);
        // A run that sends snapshots records this too, because it may fail before the next one omits them.
        if let Some(earlier) = earlier
            && self.spec.sends_events()
        {
            self.annotations.replaced = replaced_views(earlier, &self.identities, self.spec.runner);
        }
        let recorded = self.annotations.binding.and_then(|binding| binding.release);
        let release = self.origin.release.or(recorded);
        let continues = found.as_ref().is_some_and(|found| found.frontier.is_some())
            && snapshots.len() < self.identities.len();
        let earlier_target = self.annotations.target.take();
        let policy = &self.spec.schema;
        self.annotations.target =
            other_rows::claim(policy, &self.identities, earlier_target, continues);
        if let Some(claim) = &self.claim {
            self.annotations.owner = Some(claim.owner);
            self.annotations.binding = Some(claim.binding);
            self.annotations.routing.clone_from(&claim.routing);
        }
        let has_spellings = |view: &View| spelling::is_in_identity(view, self.config.envelope);
        if self.tracks_release() && release.is_some() && self.views.iter().any(has_spellings) {
            self.annotations.binding.get_or_insert_default().release = release;
        }
        // Mark the views in `snapshots` as needing a snapshot in the checkpoint. The claim stores
        // the current settings, and the target's rows match those settings only after a snapshot.
        for view in snapshots {
            if let Some(Some(former)) = self.former.get_mut(&(*view as u32)) {
                former.needs_snapshot = true;
            }
        }
        let is_pending = |view: &usize| {
            let name = &self.identities[*view].name;
            self.annotations.resync.contains(name)
        };
        self.ledger.resyncing = (0..self.identities.len()).filter(is_pending).collect();
        if let Some(gap) = &self.annotations.gap {
            cx.tell(Notice::EarlierGap(gap.clone()));
        }
        self.committed = found.and_then(|found| found.frontier);
        self.adopt_load(cx);
        if self.committed.is_none() {
            self.announce_load();
        }
        if self.committed.is_none() && !planted::is(Planted::GenerationNotRaised) {
            // Nothing is committed yet, so a snapshot will follow. Store the snapshot's generation
            // before writing any of its rows. If this worker then crashes during the snapshot, the
            // next worker takes a higher generation.
            self.generation += 1;
        }
        self.write_empty(Purpose::Claim, cx)
    }

    /// Returns whether the stored checkpoint already records these pending snapshots and resyncs,
    /// with a new generation for the snapshots. If not, starts an empty write that records them.
    pub(in crate::session) fn announce(
        &mut self,
        snapshots: &BTreeSet<usize>,
        resyncs: &BTreeSet<usize>,
        cx: &mut Context,
    ) -> Result<bool, SessionError> {
        let has_snapshots = snapshots.is_empty()
            || (self.has_raised_generation && snapshots.is_subset(&self.announced));
        if has_snapshots && resyncs.is_subset(&self.ledger.resyncing) {
            return Ok(true);
        }
        self.ledger.resyncing.clone_from(resyncs);
        if has_snapshots {
            self.heartbeat(cx)?;
        } else {
            self.announced.extend(snapshots);
            self.announce_load();
            self.generation += u64::from(!planted::is(Planted::GenerationNotRaisedAgain));
            self.write_empty(Purpose::Generation, cx)?;
        }
        Ok(false)
    }

    /// Rewrites the checkpoint with the same frontier.
    pub(in crate::session) fn heartbeat(&mut self, cx: &mut Context) -> Result<(), SessionError> {
        self.write_empty(Purpose::Heartbeat, cx)
    }

    fn write_empty(&mut self, purpose: Purpose, cx: &mut Context) -> Result<(), SessionError> {
        let at = self.committed.unwrap_or(0);
        let info = self.empty_batch(at, at);
        let in_flight = self.in_flight(purpose, info, self.committed);
        self.send(Box::new(in_flight), cx)
    }

    /// Returns the metadata of a batch without rows.
    pub(super) fn empty_batch(&self, lower: Frontier, upper: Frontier) -> BatchInfo {
        BatchInfo {
            lower,
            upper,
            committed: self.committed,
            generation: self.generation,
            epoch: self.epoch,
            rows: 0,
            bytes: 0,
            snapshot_of: Vec::new(),
        }
    }

    /// Returns the view identities to store in the checkpoint of the write that `info` describes.
    pub(super) fn next_views(&self, info: &BatchInfo) -> Vec<ViewIdentity> {
        let views = self.identities.iter().zip(0..);
        let views = views.filter_map(|(current, view)| {
            if info.snapshot_of.contains(&view) {
                return Some(current.clone());
            }
            let mut identity = match self.former.get(&view) {
                Some(former) if !planted::is(Planted::FormerForgotten) => former.clone()?,
                _ => current.clone(),
            };
            identity.needs_snapshot |= self.announced.contains(&(view as usize));
            Some(identity)
        });
        views.collect()
    }

    /// Creates a write without segments. [`Self::send`] fills in its nonce and checkpoint text.
    fn in_flight(&self, purpose: Purpose, info: BatchInfo, frontier: Option<Frontier>) -> InFlight {
        InFlight {
            next: Checkpoint {
                format: FORMAT,
                sink_id: self.config.sink_id.clone(),
                epoch: self.epoch,
                nonce: Nonce::default(),
                generation: self.generation,
                frontier,
                component: self.config.component_digest.clone(),
                views: self.next_views(&info),
            },
            info,
            segments: Vec::new(),
            next_text: String::new(),
            purpose,
            give_up: None,
            unknown: None,
            tag: self.ledger.stored_tag.clone(),
            plan: None,
            has_put_all_keys: self.annotations.has_put_all_keys && self.claims_keys(),
            prepared: None,
            gap: None,
            deferral: None,
            may_land_late: false,
            rebases: 0,
        }
    }

    /// Sends one attempt at the write. Each attempt has a unique checkpoint text, so that an
    /// attempt that is applied late can be recognised.
    pub(super) fn send(
        &mut self,
        mut in_flight: Box<InFlight>,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        self.attempt += 1;
        in_flight.unknown = None;
        let schema = &self.spec.schema;
        let identities = &in_flight.next.views;
        self.annotations = self.annotations.next(&schema.settings, identities);
        if schema.binds_templates(&self.config) {
            let advances = Some(in_flight.info.upper) > self.committed;
            let templates = &schema.templates;
            templates.record(&mut self.annotations, identities, advances);
        }
        self.annotations.ledger.clone_from(&in_flight.tag);
        if let Some(environment) = &self.origin.environment {
            self.annotations.environment = Some(environment.clone());
        }
        self.annotations.resync = self.pending_resyncs(&in_flight.info);
        let mut annotations = self.annotations.clone();
        annotations.has_put_all_keys = in_flight.has_put_all_keys;
        let lists_all_views = identities.len() == self.identities.len();
        if lists_all_views {
            annotations.replaced.clear();
        }
        annotations
            .omitted_at
            .retain(|name, _| self.awaits_omission(name, identities));
        (annotations.starts).retain(|_, start| Some(*start) > in_flight.next.frontier);
        if !in_flight.info.snapshot_of.is_empty() {
            annotations.load = None;
        }
        for view in &in_flight.info.snapshot_of {
            let name = &self.identities[*view as usize].name;
            annotations.replace.remove(name);
        }
        annotations
            .snapshots
            .extend(self.counted_snapshots(&in_flight));
        in_flight.next.nonce = Nonce::of_worker(&self.worker, self.attempt, annotations);
        if planted::is(Planted::NoNonce) {
            in_flight.next.nonce = Nonce::default();
        }
        in_flight.next_text = in_flight.next.encode()?;
        // Keeping only the last change per key is valid only under the upsert envelope.
        let nets = self.config.netted
            && self.config.envelope == Envelope::Upsert
            && spans_timestamps(&in_flight.segments);
        let write = Box::new(Write {
            info: in_flight.info.clone(),
            views: self.views(),
            segments: in_flight.segments.clone(),
            net: nets,
            spared: self.spared_views(&in_flight.info),
            expected: self.expected.clone(),
            next: in_flight.next_text.clone(),
        });
        cx.push(match in_flight.plan.clone() {
            Some(plan) => Command::WriteWithLedger(write, plan),
            None => Command::Write(write),
        });
        self.state = State::Writing(in_flight);
        Ok(())
    }

    /// Returns the view name and timestamp of each snapshot in a write, if the target stores row
    /// multiplicities (the diff envelope).
    pub(super) fn counted_snapshots(&self, in_flight: &InFlight) -> Vec<(String, Timestamp)> {
        if self.config.envelope != Envelope::Diff || self.spec.sends_events() {
            return Vec::new();
        }
        // Exclude resyncs and ledger rebuilds: they do not reset the target's multiplicities, so
        // rows that were missing stay missing.
        let is_resync = |view| {
            let plan = in_flight.plan.as_ref();
            plan.is_some_and(|plan| plan.mode == Mode::Rebuild || plan.resync_of.contains(view))
        };
        let views = in_flight.info.snapshot_of.iter();
        views
            .filter(|view| !is_resync(view))
            .map(|view| self.identities[*view as usize].name.clone())
            .map(|name| (name, in_flight.info.upper.saturating_sub(1)))
            .collect()
    }

    pub(super) fn send_again(&mut self, in_flight: Box<InFlight>, cx: &mut Context) -> Outcome {
        match self.send(in_flight, cx) {
            Ok(()) => Outcome::Nothing,
            Err(error) => Outcome::Failed(error),
        }
    }
}

/// Returns whether the segments span several timestamps, so that a key can occur more than once.
fn spans_timestamps(segments: &[Segment]) -> bool {
    let times = segments.iter().map(|s| (s.min, s.max));
    let span = times.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
    span.is_some_and(|(min, max)| min < max)
}
