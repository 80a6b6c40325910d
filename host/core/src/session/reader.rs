//! The half of the session that talks to Materialize: all views, from one time, at one frontier.
//!
//! ```text
//!   look up every view ──> [epoch is claimed] ──> resume all, or hold one time readable and
//!                                                 start the snapshots at it one after another
//! ```
//!
//! Any view's failure ends all of them, and all start again at the common frontier.

mod admission;
mod failure;
mod gaps;
mod names;
mod rebuild;
mod resolve;
mod snapshot;
mod start;
mod stream;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::command::{Command, Notice, SourceEvent};
use super::load::Load;
use super::side::{Side, SideResponse};
use super::writer::Reload;
use super::{Now, SessionConfig, SessionError, SourcePolicy};
use crate::catalog::ResolvedObject;
use crate::cut::{self, Taken};
use crate::release::{Held, STREAMED, Segment, SegmentId};
use crate::retry::{Entropy, Retries};
use crate::types::{Frontier, Timestamp, View};
use admission::Estimates;
use gaps::Expired;
use names::NameWatch;
use rebuild::Rebuild;
use resolve::Resolving;
use stream::ViewStream;
pub(super) use stream::{key_violation, stream_error};

#[derive(Debug)]
enum Phase {
    Resolving(Resolving),
    /// Every object is known; the session says from where to read.
    Resolved,
    /// Waits for a time at which all can be read.
    Holding(Plan),
    /// Waits for the sizes of the snapshots, at the held time if there is one.
    Sizing(Plan, Option<Timestamp>),
    Streaming {
        /// The view whose snapshot is being read.
        loading: Option<usize>,
        /// Views whose snapshot has not begun, in order, and their time.
        waiting: VecDeque<usize>,
        as_of: Timestamp,
    },
    Waiting {
        until: Now,
    },
    Ended,
    /// Everything is committed, and only another object under a view's name can change that.
    AwaitingReplacement,
    Stopped,
}

/// From where each view is to be read.
#[derive(Debug, Default)]
struct Plan {
    /// Where the views resume that need no snapshot.
    from: Option<Frontier>,
    /// Views that need one.
    snapshots: BTreeSet<usize>,
    /// Views that continue from now.
    skips: BTreeSet<usize>,
    /// The time of the snapshots, if it is held already.
    read_at: Option<Timestamp>,
    sizes: snapshot::Sizes,
    is_streamed: bool,
}

/// What the session needs to know after an event.
#[derive(Debug)]
pub(super) enum Outcome {
    Nothing,
    /// Every object is known.
    Resolved,
    Failed(SessionError),
}

#[derive(Debug)]
pub(super) struct Reader {
    phase: Phase,
    policy: SourcePolicy,
    streams: Vec<ViewStream>,
    /// The result of the last lookup; empty before the first.
    objects: Vec<ResolvedObject>,
    /// Whether the driver holds the history of some object.
    is_holding: bool,
    /// The id of the only catalog request whose response is still wanted.
    catalog_request: u64,
    /// Notices that a later lookup does not repeat.
    reported: Vec<Notice>,
    /// How often in a row a view has computed an error or was missing.
    view_errors: u32,
    /// Whether another object has taken a name, and has not been read yet.
    has_new_object: bool,
    names: NameWatch,
    rebuild: Rebuild,
    estimates: Estimates,
    /// If the ledger is valid, the latest time of its entries.
    pub(super) recorded_until: Option<Timestamp>,
    side: Side,
    views: Arc<[View]>,
    /// One for each view, once there is a stream.
    held: Vec<Held>,
    retries: Retries,
    entropy: Entropy,
    was_connected: bool,
    renewed_credentials: bool,
    looked_up_again: bool,
    pub(super) expired: Expired,
    /// Views that continue from now, because their history is gone.
    skipping: BTreeSet<usize>,
    /// The first time that was held readable since the epoch was claimed, if a snapshot of events has
    /// to be later.
    first_held: Option<Timestamp>,
    /// Upper frontier of the last batch that the writer got, or of what was committed before.
    lower: Option<Frontier>,
    spilled: BTreeMap<SegmentId, (usize, u64)>,
    next_poll: Option<Now>,
    changes_read: u64,
    /// The streamed snapshot. It and its hold outlast failures of the subscriptions.
    load: Option<Load>,
    /// Whether the writer has a batch whose rows come from a load.
    is_writing_load: bool,
    /// How many loads were started, and how many in a row have failed.
    loads: u16,
    load_failures: u32,
    /// Whether a load has met duplicate keys.
    has_duplicates: bool,
}

impl Reader {
    pub(super) fn new(seed: u64, views: usize, policy: SourcePolicy) -> Self {
        Self {
            phase: Phase::Resolving(Resolving::Connecting),
            was_connected: policy.has_connected,
            policy,
            streams: (0..views).map(ViewStream::new).collect(),
            objects: Vec::new(),
            is_holding: false,
            catalog_request: 0,
            reported: Vec::new(),
            view_errors: 0,
            has_new_object: false,
            names: NameWatch::default(),
            rebuild: Rebuild::default(),
            estimates: Estimates::default(),
            recorded_until: None,
            side: Side::new(views),
            views: Arc::from([]),
            held: Vec::new(),
            retries: Retries::default(),
            entropy: Entropy::new(seed),
            renewed_credentials: false,
            looked_up_again: false,
            expired: Expired::default(),
            skipping: BTreeSet::new(),
            first_held: None,
            lower: None,
            spilled: BTreeMap::new(),
            next_poll: None,
            changes_read: 0,
            load: None,
            is_writing_load: false,
            loads: 0,
            load_failures: 0,
            has_duplicates: false,
        }
    }

    pub(super) fn connect(&mut self, out: &mut VecDeque<Command>) {
        self.phase = Phase::Resolving(Resolving::Connecting);
        // The lookup may find other objects than those whose rows were read for the ledger.
        if std::mem::take(&mut self.rebuild.is_reading) {
            self.drop_held(out);
        }
        for stream in &mut self.streams {
            stream.connection.connect(out);
        }
    }

    pub(super) fn is_resolved(&self) -> bool {
        matches!(self.phase, Phase::Resolved)
    }

    /// Whether nothing more will come.
    pub(super) fn is_ended(&self) -> bool {
        matches!(self.phase, Phase::Ended)
    }

    /// The id of the environment that the objects are in.
    pub(super) fn environment(&self) -> Option<&str> {
        self.objects.first()?.environment.as_deref()
    }

    /// Whether anything was subscribed to yet.
    pub(super) fn has_read(&self) -> bool {
        !self.held.is_empty()
    }

    /// What the catalog said, of every view.
    pub(super) fn objects(&self) -> &[ResolvedObject] {
        &self.objects
    }

    /// Whether rows of a snapshot are arriving, or a read waits for the memory budget.
    pub(super) fn is_loading(&self) -> bool {
        self.load.is_some()
            || self.has_reservation()
            || matches!(self.phase, Phase::Streaming { loading: Some(view), .. } if !self.streams[view].is_quiet)
    }

    /// Whether everything up to the next scheduled refresh has been handed to the writer.
    pub(super) fn awaits_refresh(&self) -> bool {
        self.is_scheduled() && !self.has_snapshot() && self.closed() == self.lower
    }

    /// Whether the frontier advances only at scheduled refreshes.
    pub(super) fn is_scheduled(&self) -> bool {
        self.objects.iter().all(ResolvedObject::is_scheduled)
    }

    /// How long a target outage is worth waiting out for the sake of the holds.
    pub(super) fn outage_limit(&self) -> Duration {
        let applies = self.is_holding && self.policy.retries_while_held;
        self.policy
            .hold_limit
            .filter(|_| applies)
            .unwrap_or_default()
    }

    pub(super) fn timeout(&self) -> Option<Now> {
        match self.phase {
            Phase::Waiting { until } | Phase::Resolving(Resolving::Hold { until }) => Some(until),
            Phase::Streaming { .. } => self.next_poll,
            _ => None,
        }
    }

    pub(super) fn handle_timeout(
        &mut self,
        now: Now,
        committed: Option<Frontier>,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        if self.timeout().is_none_or(|at| now < at) {
            return Outcome::Nothing;
        }
        match self.phase {
            Phase::Waiting { .. } => self.connect(out),
            Phase::Resolving(_) => return self.hold_settled(),
            _ => {
                self.schedule_poll(now, out);
                if committed.is_some() && self.side.is_idle() {
                    self.side.poll(self.object_ids(), out);
                }
            }
        }
        Outcome::Nothing
    }

    pub(super) fn stop(&mut self, out: &mut VecDeque<Command>) {
        self.end_load(out);
        self.disconnect(out);
        self.phase = Phase::Stopped;
    }

    fn disconnect(&mut self, out: &mut VecDeque<Command>) {
        for stream in &mut self.streams {
            stream.disconnect(out);
        }
        if self.load.is_none() || !self.side.is_holding() {
            self.side.disconnect(out);
        }
        self.catalog_request += 1;
        self.rebuild.held = None;
    }

    pub(super) fn policy(&self) -> &SourcePolicy {
        &self.policy
    }

    pub(super) fn lower(&self) -> Option<Frontier> {
        self.lower
    }

    /// The frontier below which everything is closed in every view.
    pub(super) fn closed(&self) -> Option<Frontier> {
        if self.held.is_empty() || self.load.as_ref().is_some_and(Load::delays_write) {
            return None;
        }
        cut::closed(&self.held)
    }

    pub(super) fn has_snapshot(&self) -> bool {
        self.held.iter().any(|held| held.snapshot_at().is_some())
    }

    pub(super) fn has_closed_rows(&self) -> bool {
        cut::has_closed_rows(&self.held)
    }

    pub(super) fn take_changes_read(&mut self) -> u64 {
        std::mem::take(&mut self.changes_read)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let held: usize = self.held.iter().map(Held::memory_bytes).sum();
        held + self.load.as_ref().map_or(0, Load::memory_bytes)
    }

    pub(super) fn spilled_bytes(&self) -> u64 {
        let held: u64 = self.spilled.values().map(|(_, bytes)| bytes).sum();
        held + self.load.as_ref().map_or(0, Load::spilled_bytes)
    }

    fn spilled_bytes_of(&self, view: usize) -> u64 {
        let of_view = self.spilled.values().filter(|(of, _)| *of == view);
        of_view.map(|(_, bytes)| bytes).sum()
    }

    /// Whether rows of this connection can be taken now.
    pub(super) fn wants_rows(&self, connection: usize, config: &SessionConfig) -> bool {
        if connection == self.policy.connections(config) {
            return self.load.as_ref().is_none_or(Load::has_room);
        }
        let is_blocked = self
            .streams
            .get(connection)
            .is_some_and(ViewStream::is_blocked);
        !is_blocked && self.has_room(connection, config)
    }

    fn has_room(&self, view: usize, config: &SessionConfig) -> bool {
        // A load has half of the disk.
        let shares = 1 + u64::from(self.load.is_some());
        self.spilled_bytes_of(view) * shares < config.spill_quota()
    }

    /// Whether some view has no more room.
    pub(super) fn is_full(&self, config: &SessionConfig) -> bool {
        (0..self.streams.len()).any(|view| !self.has_room(view, config))
    }

    /// Whether a view has no more room although no other view delays it. Then the changes that
    /// belong together are too large.
    pub(super) fn is_stuck(&self, config: &SessionConfig) -> bool {
        let joint = self.closed();
        let holds_back = |held: &Held| held.closed() == joint;
        let views = self.held.iter().enumerate();
        views
            .filter(|(_, held)| holds_back(held))
            .any(|(view, _)| !self.has_room(view, config))
    }

    /// Takes a batch, with its lower bound.
    pub(super) fn take(
        &mut self,
        max_bytes: usize,
        out: &mut VecDeque<Command>,
    ) -> Option<(Taken, Frontier, Reload)> {
        self.closed()?;
        let mut taken = cut::take(&mut self.held, self.lower, max_bytes)?;
        if let Some(load) = &self.load {
            taken.segments.extend(load.placeholders());
            taken.segments.sort_by_key(|segment| segment.view);
            self.is_writing_load = load.placeholders().next().is_some();
            if !self.is_writing_load {
                self.end_load(out);
            }
        }
        let lower = match taken.snapshot_at {
            Some(as_of) if taken.snapshot_of.len() == self.held.len() => as_of,
            Some(as_of) => self.lower.unwrap_or(0).min(as_of),
            None => self.lower.unwrap_or(0),
        };
        self.lower = Some(taken.upper);
        let reload = if std::mem::take(&mut self.rebuild.is_reading) {
            Reload {
                is_rebuild: true,
                ..Reload::default()
            }
        } else {
            self.expired.take(&taken.snapshot_of)
        };
        Some((taken, lower, reload))
    }

    /// Forgets the expired views, because the session continues from another checkpoint.
    pub(super) fn forget_expired(&mut self) {
        self.expired = Expired::default();
        self.first_held = None;
    }

    /// Segments are committed or given up.
    pub(super) fn release(&mut self, segments: &[Segment], out: &mut VecDeque<Command>) {
        if segments.iter().any(|segment| segment.id == STREAMED) {
            if !self.is_load_lost() {
                self.load_failures = 0;
            }
            self.is_writing_load = false;
            self.end_load(out);
        }
        let spilled = segments
            .iter()
            .filter(|s| s.chunk.is_none() && s.id != STREAMED);
        self.forget(spilled.map(|s| s.id).collect(), out);
    }

    fn forget(&mut self, ids: Vec<SegmentId>, out: &mut VecDeque<Command>) {
        for id in &ids {
            self.spilled.remove(id);
        }
        if !ids.is_empty() {
            out.push_back(Command::Forget { ids });
        }
    }

    /// Spills changes until at most `memory` bytes are left, first from the view that holds most.
    pub(super) fn spill(&mut self, memory: usize, out: &mut VecDeque<Command>) {
        while self.memory_bytes() > memory {
            let mut views: Vec<_> = (0..self.held.len()).collect();
            views.sort_by_key(|view| std::cmp::Reverse(self.held[*view].memory_bytes()));
            let spilled = views
                .into_iter()
                .find_map(|view| Some((view, self.held[view].spill_newest()?)));
            let Some((view, (id, chunk, bytes))) = spilled else {
                break;
            };
            self.spilled.insert(id, (view, bytes as u64));
            out.push_back(Command::Spill { id, chunk });
        }
    }

    pub(super) fn handle(
        &mut self,
        now: Now,
        connection: usize,
        event: SourceEvent,
        committed: Option<Frontier>,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        if connection == self.policy.connections(config) {
            let jitter = self.entropy.unit();
            return match self
                .load
                .as_mut()
                .map(|load| load.handle(now, event, jitter, config, out))
            {
                Some(Err(error)) => self.load_failed(now, error, config, out),
                _ => Outcome::Nothing,
            };
        }
        if matches!(self.phase, Phase::Stopped | Phase::Waiting { .. }) {
            return Outcome::Nothing;
        }
        if let Some(view) = self.view_of(connection) {
            let outcome = self.handle_view_event(now, view, connection, event, config, out);
            return outcome.unwrap_or_else(|error| self.failed(now, view, error, config, out));
        }
        match self.side.handle(now, event, config, out) {
            Ok(SideResponse::Pending) => Outcome::Nothing,
            Ok(SideResponse::Held(time)) if matches!(self.phase, Phase::Streaming { .. }) => {
                self.rebuild.held = Some(time);
                Outcome::Nothing
            }
            Ok(SideResponse::Held(as_of)) => self.held_at(now, as_of, config, out),
            Ok(SideResponse::Polled(frontiers, names)) => {
                self.polled(&frontiers, &names, committed, config, out);
                Outcome::Nothing
            }
            Err(error) => self.side_failed(now, error, config, out),
        }
    }
}
