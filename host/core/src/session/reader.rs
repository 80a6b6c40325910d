//! The half of the session that talks to Materialize. It reads all views and combines their
//! progress into one frontier.
//!
//! ```text
//!   look up every view ──> [epoch is claimed] ──> resume all, or hold one time readable and
//!                                                 start the snapshots at it one after another
//! ```
//!
//! If one view's subscription fails, all subscriptions are closed and restart at the common
//! frontier.

mod admission;
mod backlog;
mod duplicates;
mod failure;
mod gaps;
mod names;
mod omission;
mod rebuild;
mod resolve;
mod retry;
mod snapshot;
mod start;
mod stream;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::command::SourceEvent;
use super::context::{PriorRun, RunContext};
use super::load::Load;
use super::side::{Side, SideResponse};
use super::writer::Reload;
use super::{Context, Now, SessionConfig, SessionError};
use crate::catalog::ResolvedObject;
use crate::cut::{self, Taken};
use crate::recovery::{Forecast, SinkSpec};
use crate::release::{Held, STREAMED, Segment, resume_as_of};
use crate::types::{Frontier, Timestamp, View};
use admission::Estimates;
use backlog::Backlog;
pub(super) use duplicates::{check_violation, key_violations};
use gaps::Expired;
pub(super) use gaps::first_resync_time;
use rebuild::Rebuild;
use resolve::{Lookups, Resolving};
use retry::SourceRetries;
use snapshot::Loads;
use stream::ViewStream;
pub(super) use stream::stream_error;

#[derive(Debug)]
enum Phase {
    Resolving(Resolving),
    /// All objects are resolved. The reader waits for the session to call [`Reader::begin`].
    Resolved,
    /// The side connection is acquiring a timestamp at which all objects are readable.
    Holding(Plan),
    /// The size queries for the snapshots are running, at the held timestamp if there is one.
    Sizing(Plan, Option<Timestamp>),
    Streaming {
        /// The views whose snapshots are incomplete, in order. The first is being read, and the
        /// others have not begun. All are read at `as_of`.
        loading: VecDeque<usize>,
        as_of: Timestamp,
    },
    Waiting {
        until: Now,
    },
    Ended,
    /// All changes are committed. New changes can arrive only if a view is replaced by another
    /// object with the same name.
    AwaitingReplacement,
    Stopped,
}

/// Describes where the subscription of each view starts.
#[derive(Debug, Default)]
struct Plan {
    /// The frontier from which the views without a snapshot resume.
    from: Option<Frontier>,
    /// The views that need a snapshot.
    snapshots: BTreeSet<usize>,
    /// The views that skip their lost history and continue from the current time.
    skips: BTreeSet<usize>,
    /// The timestamp of the snapshots, if it is already chosen.
    read_at: Option<Timestamp>,
    sizes: snapshot::Sizes,
    is_streamed: bool,
}

/// The result of an event, for the session to act on.
#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    /// All objects have been resolved in the catalog.
    Resolved,
    Failed(SessionError),
}

#[derive(Debug)]
pub(super) struct Reader {
    spec: Arc<SinkSpec>,
    config: Arc<SessionConfig>,
    pub(super) context: RunContext,
    /// The Materialize [release](crate::spelling::release) that the latest connection reported.
    pub(super) release: Option<u32>,
    /// The frontier that a run-once session must commit before it ends.
    pub(super) goal: Option<Frontier>,
    phase: Phase,
    streams: Vec<ViewStream>,
    side: Side,
    /// The result of the last lookup; empty before the first.
    objects: Vec<ResolvedObject>,
    views: Arc<[View]>,
    lookups: Lookups,
    retries: SourceRetries,
    pub(super) backlog: Backlog,
    pub(super) expired: Expired,
    loads: Loads,
    rebuild: Rebuild,
    /// The frontier at which the snapshots that are being read will commit, if they are omitted.
    omits_at: Option<Frontier>,
    /// The timestamp of each omitted snapshot that is being read.
    omitted_at: BTreeMap<usize, Timestamp>,
    estimates: Estimates,
}

impl Reader {
    pub(super) fn new(
        seed: u64,
        spec: Arc<SinkSpec>,
        config: Arc<SessionConfig>,
        context: RunContext,
    ) -> Self {
        Self {
            phase: Phase::Resolving(Resolving::Connecting),
            streams: (0..config.views.len()).map(ViewStream::new).collect(),
            side: Side::new(config.views.len()),
            goal: None,
            objects: Vec::new(),
            views: Arc::from([]),
            lookups: Lookups::default(),
            release: None,
            retries: SourceRetries::new(seed, context.prior >= Some(PriorRun::Connected)),
            backlog: Backlog::default(),
            expired: Expired::default(),
            loads: Loads::default(),
            rebuild: Rebuild::default(),
            omits_at: None,
            omitted_at: BTreeMap::new(),
            estimates: Estimates::default(),
            spec,
            config,
            context,
        }
    }

    pub(super) fn connect(&mut self, cx: &mut Context) {
        self.phase = Phase::Resolving(Resolving::Connecting);
        self.interrupt_omission();
        // Discard the rows of an interrupted ledger rebuild, because the new lookup may resolve to
        // different objects.
        if std::mem::take(&mut self.rebuild.is_reading) {
            self.drop_held(cx);
        }
        for stream in &mut self.streams {
            stream.connection.connect(cx);
        }
    }

    pub(super) fn is_resolved(&self) -> bool {
        matches!(self.phase, Phase::Resolved)
    }

    /// Returns whether the reader is streaming changes, with no snapshot or resync pending.
    pub(super) fn is_following(&self) -> bool {
        matches!(self.phase, Phase::Streaming { .. })
            && self.expired.is_empty()
            && !self.backlog.has_snapshot()
    }

    /// Returns whether all subscriptions have reached their end.
    pub(super) fn is_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended)
    }

    /// Returns the id of the Materialize environment that contains the objects.
    pub(super) fn environment(&self) -> Option<&str> {
        self.objects.first()?.environment.as_deref()
    }

    /// Returns the catalog object of each view, as of the last lookup.
    pub(super) fn objects(&self) -> &[ResolvedObject] {
        &self.objects
    }

    /// Returns whether snapshot rows are arriving, or a read holds or awaits a memory reservation.
    pub(super) fn is_loading(&self) -> bool {
        let is_active = |view: &usize| !self.streams[*view].is_quiet;
        self.loads.current.is_some()
            || self.has_reservation()
            || matches!(&self.phase, Phase::Streaming { loading, .. } if loading.front().is_some_and(is_active))
    }

    /// Returns whether all changes up to the next scheduled refresh have been passed to the writer.
    pub(super) fn awaits_refresh(&self) -> bool {
        self.is_scheduled() && !self.backlog.has_snapshot() && self.closed() == self.backlog.lower
    }

    /// Returns whether all views have a refresh schedule, so that the frontier advances only at
    /// refreshes.
    pub(super) fn is_scheduled(&self) -> bool {
        self.objects.iter().all(ResolvedObject::is_scheduled)
    }

    /// Returns how long to keep retrying an unavailable target, since stopping would release the
    /// history holds. Returns zero if there are no holds, if such retries are disabled, or in a
    /// run-once session.
    pub(super) fn outage_limit(&self) -> Duration {
        let applies =
            self.lookups.is_holding && self.spec.retries_while_held() && !self.context.is_once;
        match self.spec.hold_limit {
            Some(limit) if applies => limit,
            _ => Duration::ZERO,
        }
    }

    pub(super) fn timeout(&self) -> Option<Now> {
        match self.phase {
            Phase::Waiting { until } | Phase::Resolving(Resolving::Hold { until }) => Some(until),
            Phase::Streaming { .. } => self.lookups.next_poll,
            _ => None,
        }
    }

    pub(super) fn handle_timeout(
        &mut self,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) -> Outcome {
        if self.timeout().is_none_or(|at| cx.now < at) {
            return Outcome::Nothing;
        }
        match self.phase {
            Phase::Waiting { .. } => self.connect(cx),
            Phase::Resolving(_) => return self.hold_settled(),
            _ => {
                self.schedule_poll(cx);
                if committed.is_some() && self.side.is_idle() {
                    self.side.poll(self.object_ids(), cx);
                }
            }
        }
        Outcome::Nothing
    }

    pub(super) fn stop(&mut self, cx: &mut Context) {
        self.end_load(cx);
        self.disconnect(cx);
        self.phase = Phase::Stopped;
    }

    fn disconnect(&mut self, cx: &mut Context) {
        for stream in &mut self.streams {
            stream.disconnect(cx);
        }
        if self.loads.current.is_none() || !self.side.is_holding() {
            self.side.disconnect(cx);
        }
        self.lookups.request += 1;
        self.rebuild.held = None;
    }

    /// Returns a forecast of how the views would recover. The forecast assumes a valid ledger,
    /// because only the writer knows the ledger's status.
    pub(super) fn forecast(&self) -> Forecast<'_> {
        Forecast::new(&self.spec, &self.config, &self.objects)
    }

    /// Returns the frontier below which the changes of all views are complete, or `None` if no
    /// batch can be taken yet.
    pub(super) fn closed(&self) -> Option<Frontier> {
        if self.backlog.held.is_empty()
            || self.loads.current.as_ref().is_some_and(Load::delays_write)
        {
            return None;
        }
        cut::closed(&self.backlog.held)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.backlog.memory_bytes() + self.loads.current.as_ref().map_or(0, Load::memory_bytes)
    }

    pub(super) fn spilled_bytes(&self) -> u64 {
        self.backlog.spilled_bytes() + self.loads.current.as_ref().map_or(0, Load::spilled_bytes)
    }

    /// Returns whether the reader can accept rows from this connection now.
    pub(super) fn wants_rows(&self, connection: usize) -> bool {
        if connection == self.spec.connections(&self.config) {
            return self.loads.current.as_ref().is_none_or(Load::has_room);
        }
        let is_blocked = match self.streams.get(connection) {
            Some(stream) => stream.is_blocked(),
            None => {
                let mut watches = self.streams.iter().flat_map(|stream| &stream.watch);
                watches.any(|watch| watch.pauses(connection))
            }
        };
        !is_blocked && self.has_room(connection)
    }

    fn has_room(&self, view: usize) -> bool {
        // While a snapshot is being streamed, half of the spill quota is reserved for it.
        let shares = 1 + u64::from(self.loads.current.is_some());
        self.backlog.spilled_bytes_of(view) * shares < self.config.spill_quota()
    }

    /// Returns whether any view has used up its spill quota.
    pub(super) fn is_full(&self) -> bool {
        (0..self.streams.len()).any(|view| !self.has_room(view))
    }

    /// Returns whether a view with the lowest frontier has used up its spill quota. No commit can
    /// free space then, because the changes that must commit together exceed the quota.
    pub(super) fn is_stuck(&self) -> bool {
        let joint = self.closed();
        let holds_back = |held: &Held| held.closed() == joint;
        let views = self.backlog.held.iter().enumerate();
        views
            .filter(|(_, held)| holds_back(held))
            .any(|(view, _)| !self.has_room(view))
    }

    /// Removes the next batch from the backlog. Returns the batch, its lower frontier, and a
    /// description of the views that it contains in full.
    pub(super) fn take(
        &mut self,
        max_bytes: usize,
        cx: &mut Context,
    ) -> Option<(Taken, Frontier, Reload)> {
        self.closed()?;
        if self.is_load_outdated() {
            return None;
        }
        let mut taken = cut::take(&mut self.backlog.held, self.backlog.lower, max_bytes)?;
        let mut reload = Reload {
            is_rebuild: std::mem::take(&mut self.rebuild.is_reading),
            ..Reload::default()
        };
        if let Some(load) = &self.loads.current {
            reload.selections.clone_from(&load.selections);
            taken.segments.extend(load.placeholders());
            taken.segments.sort_by_key(|segment| segment.view);
            self.loads.is_writing = load.placeholders().next().is_some();
            if !self.loads.is_writing {
                self.end_load(cx);
            }
        }
        if let Some(frontier) = self.omits_at {
            reload.omitted_below = Some(std::mem::replace(&mut taken.upper, frontier));
        }
        let lower = match taken.snapshot_at {
            _ if self.omits_at.is_some() => resume_as_of(taken.upper),
            Some(as_of) if taken.snapshot_of.len() == self.backlog.held.len() => as_of,
            Some(as_of) => self.backlog.lower.unwrap_or(0).min(as_of),
            None => self.backlog.lower.unwrap_or(0),
        };
        self.backlog.lower = Some(taken.upper);
        if !reload.is_rebuild {
            self.expired.take(&taken.snapshot_of, &mut reload);
        }
        self.take_duplicates(&taken, &mut reload, cx);
        for &index in &taken.snapshot_of {
            let columns = self.objects[index as usize].routed_by(&self.views[index as usize].name);
            reload.routed_by.insert(index, columns);
        }
        self.end_omission(cx);
        Some((taken, lower, reload))
    }

    /// Frees the storage of committed or abandoned `segments`: their spill files, and the streamed
    /// snapshot if one of the segments represents it.
    pub(super) fn release(&mut self, segments: &[Segment], cx: &mut Context) {
        if segments.iter().any(|segment| segment.id == STREAMED) {
            if !self.is_load_lost() {
                self.loads.failures = 0;
                self.loads.was_refused = false;
            }
            self.loads.is_writing = false;
            self.end_load(cx);
        }
        let spilled = segments
            .iter()
            .filter(|s| s.chunk.is_none() && s.id != STREAMED);
        self.backlog.forget(spilled.map(|s| s.id).collect(), cx);
    }

    /// Spills changes to disk until at most `memory` bytes remain in memory.
    pub(super) fn spill(&mut self, memory: usize, cx: &mut Context) {
        while self.memory_bytes() > memory
            && let Some(spill) = self.backlog.spill_largest()
        {
            cx.push(spill);
        }
    }

    pub(super) fn handle(
        &mut self,
        connection: usize,
        event: SourceEvent,
        committed: Option<Frontier>,
        cx: &mut Context,
    ) -> Outcome {
        if connection == self.spec.connections(&self.config) {
            let jitter = self.retries.entropy.unit();
            let load = self.loads.current.as_mut();
            return match load.map(|load| load.handle(event, jitter, cx)) {
                Some(Err(error)) => self.load_failed(error, cx),
                _ => Outcome::Nothing,
            };
        }
        if matches!(self.phase, Phase::Stopped | Phase::Waiting { .. }) {
            return Outcome::Nothing;
        }
        if let Some(view) = self.view_of(connection) {
            let outcome = self.handle_view_event(view, connection, event, cx);
            return outcome.unwrap_or_else(|error| self.failed(view, error, cx));
        }
        let cluster = self.config.cluster.as_deref();
        match self.side.handle(event, cluster, cx) {
            Ok(SideResponse::Pending) => Outcome::Nothing,
            Ok(SideResponse::Held(time)) if matches!(self.phase, Phase::Streaming { .. }) => {
                self.rebuild.held = Some(time);
                Outcome::Nothing
            }
            Ok(SideResponse::Held(time)) if self.awaits_goal() => self.set_goal(time, cx),
            Ok(SideResponse::Held(as_of)) => self.held_at(as_of, cx),
            Ok(SideResponse::Polled(frontiers, names)) => {
                self.polled(&frontiers, &names, committed, cx);
                Outcome::Nothing
            }
            Err(error) => self.side_failed(error, cx),
        }
    }
}
