//! Starts the views' subscriptions, with all snapshots at a common timestamp.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::{Outcome, Phase, Plan, Reader, Resolving};
use crate::catalog::{CatalogError, Frontiers, ResolvedObject};
use crate::checkpoint::ViewIdentity;
use crate::planted::{self, Planted};
use crate::release::{Start, resume_as_of};
use crate::scan::Scan;
use crate::session::Context;
use crate::session::command::Notice;
use crate::session::key_watch::{KeyWatch, Snapshot};
use crate::slice::Relation;
use crate::types::{CLOSED, Frontier, Timestamp, View};

/// The default interval at which Materialize advances the timestamps of a source.
const TICK: Duration = Duration::from_secs(1);

impl Reader {
    /// Discards the buffered changes, and resumes every view at `from`. Views that cannot resume
    /// are read in full, as are all views if `from` is `None`.
    pub(in crate::session) fn begin(
        &mut self,
        from: Option<Frontier>,
        views: Arc<[View]>,
        cx: &mut Context,
    ) {
        for (view, found) in self.objects.iter().enumerate() {
            // A view that is read in full needs no earlier history, so measure its history margin
            // from its write frontier instead of the committed frontier.
            let frontiers = found.object.frontiers;
            let present = frontiers.map(|frontiers| frontiers.write);
            let committed = if self.expired.contains(view) {
                present
            } else {
                from.map(|from| self.expired.start_of(view, from))
                    .or(present)
            };
            self.report_margin(found, frontiers, committed, cx);
        }
        self.views = views;
        self.backlog.lower = from;
        self.omits_at = None;
        self.retries.has_worked |= from.is_some();
        let all = 0..self.streams.len();
        // The committed frontier of scheduled views is their next refresh, which lies in the future
        // and cannot be read yet.
        let past = if self.is_scheduled() { None } else { from };
        let plan = Plan {
            from,
            read_at: past.and_then(|from| self.expired.early_time(from)),
            snapshots: match from {
                None => all.collect(),
                Some(_) => self.expired.all(),
            },
            skips: match from {
                None => BTreeSet::new(),
                Some(_) => std::mem::take(&mut self.expired.skips),
            },
            ..Plan::default()
        };
        self.size_or_start(plan, cx);
    }

    pub(super) fn size_or_start(&mut self, plan: Plan, cx: &mut Context) {
        let can_hold = self
            .objects
            .iter()
            .all(|found| !found.object.has_own_timeline);
        if self.spec.stream_above.is_some() && can_hold && !plan.snapshots.is_empty() {
            self.drop_held(cx);
            self.size(plan, None, cx);
        } else {
            self.hold_or_start(plan, cx);
        }
    }

    pub(super) fn hold_or_start(&mut self, plan: Plan, cx: &mut Context) {
        // The server may choose the snapshot's timestamp only if no other subscription has to start
        // at the same timestamp.
        let is_one_snapshot = self.streams.len() == 1
            && plan.from.is_none()
            && !plan.is_streamed
            && self.watch_mode(0).is_none();
        // For a non-materialized view of constants, the server would choose the maximum timestamp.
        let first = &self.objects[0].object;
        let may_be_constant = first.is_computed() && !first.has_own_timeline;
        let may_choose =
            is_one_snapshot && !may_be_constant && !self.is_second_snapshot_of_events(&plan);
        if let Some(read_at) = plan.read_at {
            self.start_at(plan, read_at, cx);
        } else if may_choose || (plan.snapshots.is_empty() && plan.skips.is_empty()) {
            self.start(&plan, None, cx);
        } else {
            // Discard the changes that earlier subscriptions have buffered. The new subscriptions
            // begin at `plan.from` and send those changes again.
            self.drop_held(cx);
            if self.omits_at.is_some() {
                // An error in another view must not delay the start of these.
                let omitted = plan
                    .snapshots
                    .iter()
                    .map(|view| self.objects[*view].clone());
                self.side.hold(&Vec::from_iter(omitted), cx);
            } else {
                self.side.hold(&self.objects, cx);
            }
            self.phase = Phase::Holding(plan);
        }
    }

    /// Fails if an object has not reached the committed frontier, unless the object will be read in
    /// full anyway.
    pub(in crate::session) fn check_not_ahead(
        &self,
        from: Frontier,
        committed: &[ViewIdentity],
    ) -> Result<(), CatalogError> {
        let objects = self.objects.iter().enumerate();
        objects
            .filter(|(view, _)| !self.expired.contains(*view))
            .try_for_each(|(_, found)| found.object.check_resumable(from, committed))
    }

    /// Returns whether the committed frontier must move back before a view can be read in full.
    pub(in crate::session) fn must_rewind(&self, from: Frontier) -> bool {
        let mut expired = self.expired.all().into_iter();
        expired.any(|view| self.forecast().must_rewind(view, from))
    }

    /// Returns a recent timestamp that is not in the future, or 0 if all objects are constant.
    pub(in crate::session) fn present(&self) -> Timestamp {
        let frontiers = self
            .objects
            .iter()
            .filter_map(|found| found.object.frontiers);
        let readable = frontiers
            .map(|frontiers| frontiers.read)
            .filter(|read| *read != CLOSED);
        readable.min().unwrap_or_default()
    }

    /// Fails if an object has already advanced past `up_to`.
    pub(in crate::session) fn check_not_over(
        &self,
        up_to: Option<Frontier>,
    ) -> Result<(), CatalogError> {
        let mut objects = self.objects.iter().map(|found| &found.object);
        up_to.map_or(Ok(()), |up_to| {
            objects.try_for_each(|object| object.check_not_over(up_to))
        })
    }

    /// Starts the planned snapshots once the side connection holds all objects readable at `as_of`.
    /// Waits and retries if `as_of` is too early.
    pub(super) fn held_at(&mut self, as_of: Timestamp, cx: &mut Context) -> Outcome {
        let Phase::Holding(plan) = std::mem::replace(&mut self.phase, Phase::Stopped) else {
            return Outcome::Nothing;
        };
        let mut objects = self.objects.iter().map(|found| &found.object);
        if let Some(up_to) = self.config.up_to.filter(|up_to| *up_to <= as_of)
            && let Some(object) = objects.find(|object| object.is_open())
        {
            let error = CatalogError::Over {
                object: object.name(),
                up_to,
                write: as_of.saturating_add(1),
            };
            return Outcome::Failed(error.into());
        }
        if let Some(from) = plan.from
            && as_of.saturating_add(1) < from
            && !self.is_scheduled()
        {
            // The held timestamp is behind the committed frontier, so wait and retry. A new object
            // may need a moment to catch up with the other objects, or with the next refresh of the
            // object that it replaced. A committed frontier that is far ahead has already been
            // rejected or rewound.
            let error = CatalogError::CheckpointAhead {
                object: self.config.views[0].object.clone(),
                frontier: from,
                write: as_of.saturating_add(1),
            };
            let wait = Duration::from_millis(from - as_of).clamp(TICK, 60 * TICK);
            return self.wait(wait, error.into(), cx);
        }
        if self.is_second_snapshot_of_events(&plan) || !self.expired.resyncs().is_empty() {
            // The snapshot or resync needs a later timestamp than any row that a worker may already
            // have sent. The ledger records that bound. Without a ledger, use this worker's first
            // held timestamp, because earlier workers read no later than that.
            let recorded = plan.from.and(self.expired.recorded_until);
            let sent_until =
                recorded.unwrap_or_else(|| *self.expired.first_held.get_or_insert(as_of));
            let earliest = plan.from.unwrap_or(0).max(sent_until.saturating_add(1));
            if as_of < earliest {
                let error = CatalogError::StandsStill {
                    object: self.config.views[0].object.clone(),
                    frontier: earliest,
                };
                // This wait does not use the retry budget. It ends when the source advances.
                let shortest = self.config.retry.min_backoff.min(TICK);
                let wait = Duration::from_millis(earliest - as_of).clamp(shortest, 60 * TICK);
                if wait <= TICK && !self.objects.iter().any(|found| found.object.is_open()) {
                    // Constant objects are held at the server's wall-clock time, which always
                    // advances, so wait without reporting an error.
                    self.disconnect(cx);
                    let until = cx.now.saturating_add(wait);
                    self.phase = Phase::Waiting { until };
                } else {
                    self.wait(wait, error.into(), cx);
                }
                return Outcome::Nothing;
            }
            self.expired.first_held = None;
        }
        self.start_at(plan, as_of, cx);
        Outcome::Nothing
    }

    fn start_at(&mut self, plan: Plan, as_of: Timestamp, cx: &mut Context) {
        if plan.is_streamed {
            self.size(plan, Some(as_of), cx);
        } else {
            self.start(&plan, Some(as_of), cx);
        }
    }

    /// Returns whether `plan` takes a snapshot for an event sink that may already have sent events
    /// from an earlier snapshot. If the object was replaced in between, a snapshot at the same
    /// timestamp would reuse the idempotency keys of those events.
    fn is_second_snapshot_of_events(&self, plan: &Plan) -> bool {
        let may_be_second = plan.from.is_some() || !self.expired.is_empty();
        self.spec.sends_events() && !plan.snapshots.is_empty() && may_be_second
    }

    /// Starts the subscriptions. Views that resume start immediately, and snapshots start one at a
    /// time.
    pub(super) fn start(&mut self, plan: &Plan, read_at: Option<Timestamp>, cx: &mut Context) {
        // The committed frontier of scheduled views is their next refresh. Their current contents
        // get the timestamp just before that refresh, so that the frontier does not move back.
        let earliest = match plan.from {
            Some(from) if self.is_scheduled() => resume_as_of(from),
            _ => 0,
        };
        let as_of = read_at.map(|time| time.max(earliest));
        let starts: Vec<_> = (0..self.streams.len())
            .map(|view| match (as_of, plan.from) {
                (None, Some(from)) if !plan.snapshots.contains(&view) => {
                    Start::Resume(self.expired.start_of(view, from))
                }
                (None, _) => Start::Snapshot,
                (Some(as_of), _) if plan.snapshots.contains(&view) => Start::SnapshotAt(as_of),
                (Some(as_of), _) if plan.skips.contains(&view) => {
                    Start::Resume(as_of.saturating_add(1))
                }
                (Some(as_of), from) => {
                    Start::Resume(self.expired.start_of(view, from.unwrap_or(as_of)))
                }
            })
            .collect();
        let snapshot_at = if plan.snapshots.is_empty() {
            None
        } else {
            as_of
        };
        self.backlog
            .restart(&self.views, &starts, snapshot_at, self.config.end(), cx);
        if let Some(read_at) = read_at.filter(|time| *time < earliest) {
            for view in &plan.snapshots {
                self.backlog.held[*view].read_early(read_at, earliest);
            }
        }
        if let Some((from, as_of)) = self.omits_at.zip(as_of) {
            self.isolate_snapshots(plan, from, as_of);
            let read_at = read_at.unwrap_or(as_of);
            self.omitted_at = plan.snapshots.iter().map(|view| (*view, read_at)).collect();
        }
        if plan.is_streamed
            && let Some((read_at, as_of)) = read_at.zip(as_of)
        {
            let dated = self.omits_at.map_or(as_of, resume_as_of);
            self.start_load(plan, read_at, dated);
        }
        let sizes = (0..starts.len()).map(|view| plan.sizes.of(view).map(|size| size.bytes));
        self.estimates.snapshot_bytes = sizes.collect();
        let mut loading = VecDeque::new();
        for (view, start) in starts.into_iter().enumerate() {
            match start {
                Start::Resume(_) if self.omits_at.is_some() => {}
                Start::Resume(_) => self.subscribe(view, start, cx),
                Start::Snapshot | Start::SnapshotAt(_) => loading.push_back(view),
            }
        }
        if let Some(&view) = loading.front() {
            let as_of = if planted::is(Planted::SnapshotsApart) {
                None
            } else {
                read_at
            };
            let start = as_of.map_or(Start::Snapshot, Start::SnapshotAt);
            self.subscribe(view, start, cx);
        }
        let as_of = read_at.unwrap_or_default();
        self.phase = Phase::Streaming { loading, as_of };
        self.schedule_poll(cx);
    }

    fn subscribe(&mut self, view: usize, start: Start, cx: &mut Context) {
        let object = &self.objects[view].object;
        if !self.rebuild.is_reading {
            cx.tell(Notice::Subscribing {
                object: object.name(),
                start,
            });
        }
        let rows_from = match start {
            // A streamed snapshot is read on its own connection, so this subscription starts just
            // after the snapshot's timestamp.
            Start::SnapshotAt(as_of) if self.loads.current.is_some() => {
                Start::Resume(as_of.saturating_add(1))
            }
            start => start,
        };
        let mut scan = Scan::new(
            Relation::new(object, &self.views[view], &self.config),
            rows_from,
            self.config.up_to,
        );
        if let Some(budget) = self.spec.memory_budget {
            let bytes = self.estimates.snapshot_bytes[view];
            scan.pace(budget, &self.objects[view], self.estimates.looked_up, bytes);
        }
        self.streams[view].scan = Some(scan);
        let watch = start.as_of().zip(self.watch_mode(view));
        let watch = watch.map(|(as_of, mode)| {
            let connection = self.watch_connection(view);
            let memory = self.config.memory_bytes;
            let view = &self.views[view];
            let mut watch = KeyWatch::start(object, view, mode, as_of, connection, memory, cx);
            watch.keeps_withheld_rows = !self.spec.stores_rows();
            watch
        });
        let snapshot = if self.rebuild.is_reading {
            Snapshot::ForLedger
        } else {
            Snapshot::ForSink
        };
        let stream = &mut self.streams[view];
        stream.watch = watch;
        stream.duplicates = None;
        match &mut stream.watch {
            Some(watch) if start.is_snapshot() => watch.defer(snapshot),
            _ => self.open_piece(view, cx),
        }
    }

    /// Handles an advance of a view's frontier. If the view's snapshot is now complete, starts the
    /// next view's snapshot.
    pub(super) fn has_advanced(&mut self, view: usize, cx: &mut Context) {
        let Phase::Streaming { loading, as_of } = &mut self.phase else {
            return;
        };
        let as_of = *as_of;
        if loading.front() == Some(&view) && self.backlog.held[view].closed().is_some() {
            loading.pop_front();
            if let Some(&next) = loading.front() {
                self.subscribe(next, Start::SnapshotAt(as_of), cx);
            }
        }
        self.release_common_time(cx);
    }

    /// Discards the buffered changes, and rereads all views from the committed frontier.
    pub(in crate::session) fn reconnect(&mut self, cx: &mut Context) {
        self.backlog.lower = None;
        self.drop_held(cx);
        self.look_up_again(cx);
    }

    /// Like [`Self::reconnect`], but also resets the backlog to its state before the first
    /// subscription.
    pub(in crate::session) fn begin_again(&mut self, cx: &mut Context) {
        self.reconnect(cx);
        self.backlog.held.clear();
    }

    /// Like [`Self::begin_again`], but skips the catalog lookup if the subscriptions were healthy,
    /// because a busy server can take seconds for each catalog query. The name watch still detects
    /// a replaced object.
    pub(in crate::session) fn resume_with_known_objects(
        &mut self,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) {
        let can_reuse = self.is_following()
            && self.context.watches_names
            && self.objects.iter().all(ResolvedObject::follows_clock);
        self.begin_again(cx);
        if !can_reuse {
            return;
        }
        let Some(committed) = committed else {
            return;
        };
        self.phase = Phase::Resolving(Resolving::Reconnecting);
        // Extrapolate the objects' frontiers from the last catalog lookup. Estimates are safe,
        // because they are used only to pace reads and to report the history margin. If a timestamp
        // has in fact expired, the server rejects it.
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let looked_up = std::mem::replace(&mut self.estimates.looked_up, cx.now);
        let elapsed = millis(cx.now.saturating_sub(looked_up));
        for ResolvedObject { object, .. } in &mut self.objects {
            if let Some(Frontiers { read, write }) = &mut object.frontiers {
                *write = write.saturating_add(elapsed).max(committed);
                let retained = write.saturating_sub(millis(object.retention));
                *read = retained.min(resume_as_of(committed)).max(*read);
            }
        }
    }

    pub(super) fn drop_held(&mut self, cx: &mut Context) {
        if !self.loads.is_writing {
            self.end_load(cx);
        }
        self.backlog.clear(cx);
    }

    /// Closes the connections, and restarts with a new catalog lookup.
    pub(in crate::session) fn look_up_again(&mut self, cx: &mut Context) {
        self.disconnect(cx);
        self.connect(cx);
    }
}
