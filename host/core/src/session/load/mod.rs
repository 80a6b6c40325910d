//! A *load* streams a large snapshot to the sink while it is being read, one *slice* (a part of a
//! view that one subscription reads) at a time.
//!
//! ```text
//!   slices at a held time ──> rows, by position ──> cache <──RowsWanted── sink
//!             ^───────────── a position before the cache ─┘
//! ```
//!
//! A slice always yields the same rows in the same order. A rewind by the sink, a retried write and
//! a lost connection are therefore all handled by rereading the slice and skipping to the position.
//! Each slice is drained at full speed, so that the server does not buffer for a slow sink.
//! Backpressure delays only the start of the next slice.

mod cache;
mod planning;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::connection::{Connection, SourceError, Step};
use super::reservation::Reservation;
use super::{Command, Context, Now, SessionConfig, SessionError, SourceEvent};
use crate::budget::MemoryBudget;
use crate::chunk::Chunk;
use crate::classify::{ErrorClass, Phase, classify, is_dropped_id, is_permanent, view_error};
use crate::duplicates::DuplicateKeys;
use crate::ledger::Selection;
use crate::ordinals::BucketOrdinals;
use crate::release::{STREAMED, Segment, SegmentId, Start};
use crate::retry::Retries;
use crate::server_error::ServerError;
use crate::slice::{Relation, Size, Slice, ranges};
use crate::types::{Frontier, Timestamp, View};
use cache::Cache;
use planning::Planning;

/// The retry limit for an optional planning query. It is low because the query itself may have
/// caused the transient error.
const PLANNING_RETRIES: u32 = 2;

/// The parameters of a streamed snapshot.
#[derive(Debug)]
pub(super) struct LoadPlan {
    pub(super) views: Arc<[View]>,
    /// The relation and size of each view. A view that needs no snapshot has size zero.
    pub(super) relations: Vec<(Relation, Size)>,
    /// For each view, the duplicated keys to skip, because the key watch handles their rows. An
    /// entry is `None` until the key watch has found the view's duplicated keys.
    pub(super) omitted: Vec<Option<DuplicateKeys>>,
    /// The views whose hash buckets are compared with the ledger. The sizes of these views are only
    /// estimates.
    pub(super) compared: BTreeSet<usize>,
    pub(super) tries_ranges: bool,
    pub(super) committed: Frontier,
    pub(super) read_at: Timestamp,
    /// The timestamp that is assigned to the rows. For scheduled views, it is later than `read_at`.
    pub(super) as_of: Timestamp,
    pub(super) result_limit: u64,
    pub(super) budget: Option<MemoryBudget>,
    /// How long the server took to count the rows.
    pub(super) scan_time: Duration,
    pub(super) marks_violations: bool,
    /// Whether to count the rows in a first pass before delivering them. The sink is promised an
    /// exact row count, and the server's count includes duplicates.
    pub(super) counts_first: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    BetweenSlices,
    Queued,
    Reading,
    Backoff { until: Now },
}

/// The running row counts of one pass over the slices.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    /// The number of rows for the sink, across all views.
    position: u64,
    /// The number of rows for the sink in the current view.
    rows: u64,
    /// The number of rows that the server has sent for the current view, including duplicates. This
    /// is only a lower bound if there are key violations.
    multiplicity: u64,
    has_violations: bool,
}

#[derive(Debug)]
pub(super) struct Load {
    id: u64,
    plan: LoadPlan,
    config: Arc<SessionConfig>,
    /// The planning step in progress; `None` once all slices are known.
    planning: Option<Planning>,
    /// The selected hash buckets of each view that is read only in part.
    pub(super) selections: BTreeMap<u32, Selection>,
    pub(super) connection: Connection,
    reservation: Reservation,
    /// Whether any slice was opened.
    has_started: bool,
    state: State,
    retries: Retries,
    /// For each view, the number of slices that its whole snapshot is split into.
    parts: Vec<u64>,
    /// All slices in reading order, each with the index of its view.
    slices: Vec<(usize, Slice)>,
    /// The value of `tally` at the end of each finished slice, in the current pass over the slices.
    finished: Vec<Tally>,
    tally: Tally,
    buckets: BucketOrdinals,
    /// For each view, the number of rows that the sink gets.
    rows: Vec<u64>,
    is_counting: bool,
    /// Whether rows are cached while they are counted, so that delivering them needs no second
    /// read.
    caches_count: bool,
    /// The chunk that is being filled. Its rows come directly after the rows in `cache`.
    open: Option<Chunk>,
    cache: Cache,
    /// A high-water mark: rows below this position may have reached the sink, so their order must
    /// not change.
    furthest: u64,
    /// The position of the row that the sink last requested.
    cursor: u64,
    /// The size limit of the sink's pending request for rows, or `None` if no request is pending.
    requested_bytes: Option<usize>,
    /// Whether the sink has requested a row that was already evicted from the cache. The cache then
    /// keeps more rows, because the sink is likely to miss again.
    has_missed: bool,
    spill_quota: u64,
}

impl Load {
    pub(super) fn new(
        plan: LoadPlan,
        connection: usize,
        first_id: SegmentId,
        config: Arc<SessionConfig>,
    ) -> Self {
        let mut load = Self {
            id: first_id,
            planning: None,
            selections: BTreeMap::new(),
            connection: Connection::new(connection),
            reservation: Reservation::new(connection),
            has_started: false,
            parts: Vec::new(),
            state: State::BetweenSlices,
            retries: Retries::default(),
            slices: Vec::new(),
            finished: Vec::new(),
            tally: Tally::default(),
            buckets: BucketOrdinals::default(),
            rows: plan.relations.iter().map(|(_, size)| size.rows).collect(),
            is_counting: false,
            caches_count: false,
            open: None,
            cache: Cache::new(first_id),
            furthest: 0,
            cursor: 0,
            requested_bytes: None,
            has_missed: false,
            spill_quota: config.spill_bytes.div_ceil(2),
            plan,
            config,
        };
        load.plan_views();
        load
    }

    fn split(&self, view: usize, slice: Slice) -> Option<Vec<(usize, Slice)>> {
        let parts = if slice == Slice::WHOLE {
            self.parts[view]
        } else {
            2
        };
        let parts = self.plan.relations[view].0.split(slice, parts)?;
        Some(parts.into_iter().map(|part| (view, part)).collect())
    }

    /// Sets the duplicated keys to skip in a view, unless they are already set.
    pub(super) fn omit(&mut self, view: usize, keys: &DuplicateKeys) {
        self.plan.omitted[view].get_or_insert_with(|| keys.clone());
    }

    /// Returns the view and slice to read next; `None` during planning and after the last slice.
    fn current(&self) -> Option<(usize, Slice)> {
        if self.planning.is_some() {
            return None;
        }
        self.slices.get(self.finished.len()).copied()
    }

    /// Returns whether the sink's write must not start yet. The write waits until the slices are
    /// planned and their rows are counted. It also waits for the first slice's memory reservation,
    /// because a long wait for memory could make a running write time out.
    pub(super) fn delays_write(&self) -> bool {
        let awaits_budget = self.plan.budget.is_some() && !self.has_started;
        self.planning.is_some() || self.is_counting || (awaits_budget && !self.slices.is_empty())
    }

    /// Returns how many bytes reading may be ahead of the sink before the next slice has to wait.
    fn disk_margin(&self) -> u64 {
        self.spill_quota / 4
    }

    pub(super) fn has_room(&self) -> bool {
        self.cache.spilled < self.spill_quota
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.cache.memory
    }

    pub(super) fn spilled_bytes(&self) -> u64 {
        self.cache.spilled
    }

    /// Returns the sink's position and the total number of rows.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.cursor, self.rows.iter().sum())
    }

    pub(super) fn timeout(&self) -> Option<Now> {
        match self.state {
            State::Backoff { until } => Some(until),
            State::BetweenSlices | State::Queued | State::Reading => self.reservation.timeout(),
        }
    }

    /// Returns one placeholder segment for each non-empty view. In a write, the placeholder
    /// represents the view's streamed rows.
    pub(super) fn placeholders(&self) -> impl Iterator<Item = Segment> {
        let views = self.rows.iter().zip(&self.plan.relations).zip(0..);
        views
            .map(|((rows, (_, size)), view)| Segment {
                id: STREAMED,
                view,
                rows: *rows as usize,
                bytes: size.bytes as usize,
                min: self.plan.as_of,
                max: self.plan.as_of,
                chunk: None,
            })
            .filter(|segment| segment.rows > 0)
    }

    /// Releases the connection and the cache, and fails the sink's pending request with `reason`.
    pub(super) fn close(mut self, reason: &str, cx: &mut Context) {
        self.end_slice(cx);
        self.cache.reset(0, cx);
        if self.requested_bytes.is_some() {
            cx.push(Command::Rows(Err(reason.into())));
        }
    }

    pub(super) fn request(&mut self, row: u64, max_bytes: usize, cx: &mut Context) {
        self.cursor = row;
        self.requested_bytes = Some(max_bytes);
        if row < self.cache.start() {
            self.has_missed = true;
            self.end_slice(cx);
            self.finished.retain(|tally| tally.position <= row);
            self.open = None;
            self.cache.reset(row, cx);
        }
    }

    /// Makes all possible progress: serves the sink's request, frees memory and starts the next
    /// slice.
    pub(super) fn pump(&mut self, cx: &mut Context) {
        // Leave a quarter of the memory for changes that arrive during the snapshot.
        let memory = self.config.memory_bytes / 4 * 3;
        let disk_margin = self.disk_margin();
        // Stop caching if the snapshot is larger than estimated, because the sink does not drain
        // the cache during the counting pass.
        if self.is_counting && self.cache.bytes_from(0) > disk_margin {
            self.caches_count = false;
            self.open = None;
            self.furthest = 0;
            self.cache.reset(0, cx);
        }
        let margin = disk_margin.min(memory as u64 / 2);
        self.cache.evict(
            self.cursor,
            if self.has_missed { disk_margin } else { margin },
            cx,
        );

        let ahead = self.cache.bytes_from(self.cursor);
        let current = self.current();
        let is_enough = |max: &mut usize| ahead > margin.min(*max as u64) || current.is_none();
        if let Some(max_bytes) = self.requested_bytes.take_if(is_enough) {
            cx.push(Command::Rows(Ok(self.cache.get(self.cursor, max_bytes))));
        }
        self.cache.spill(memory, cx);

        self.reservation.expire(cx);
        if matches!(self.state, State::Backoff { until } if until <= cx.now) {
            self.state = State::BetweenSlices;
        }
        if self.planning.is_some() && self.state == State::BetweenSlices {
            self.request_plan(cx);
        }
        if let Some((view, slice)) = current
            && self.state == State::BetweenSlices
            && ahead <= disk_margin
            && self.plan.omitted[view].is_some()
        {
            if self.plan.budget.is_none() {
                return self.open_slice(cx);
            }
            let (relation, size) = &self.plan.relations[view];
            let bytes = relation.slice_bytes(slice, *size);
            let scan_time = self.plan.scan_time;
            self.state = State::Queued;
            self.reservation
                .request(bytes, scan_time, self.has_started, None, cx);
        }
    }

    pub(super) fn handle_reserved(&mut self, cx: &mut Context) {
        if self.reservation.grant(cx.now) {
            self.open_slice(cx);
        }
    }

    fn open_slice(&mut self, cx: &mut Context) {
        let Some((view, slice)) = self.current() else {
            return;
        };
        self.state = State::Reading;
        self.has_started = true;
        self.tally = self.finished.last().copied().unwrap_or_default();
        self.buckets.reset();
        let start = Start::SnapshotAt(self.plan.read_at);
        let end = self.plan.read_at.saturating_add(1);
        let (relation, _) = &self.plan.relations[view];
        self.connection
            .subscribe(relation.subscribe(slice, start, Some(end)), cx);
    }

    fn end_slice(&mut self, cx: &mut Context) {
        self.connection.disconnect(cx);
        self.reservation.release(cx);
        self.state = State::BetweenSlices;
    }

    /// Handles an event on the load's connection. After [`SourceError::Temporary`], a new load at a
    /// different timestamp may succeed.
    pub(super) fn handle(
        &mut self,
        event: SourceEvent,
        jitter: f64,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        let cluster = self.config.cluster.as_deref();
        match self.connection.handle(event, cluster, cx) {
            Ok(Step::Ended) => {
                self.end_slice(cx);
                self.retries.reset();
                self.finish_slice()
            }
            Ok(Step::Selected) => self.advance_plan(cx),
            Ok(_) => Ok(()),
            Err(SourceError::Server(phase, error)) => self.failed(phase, error, jitter, cx),
            Err(error) => Err(error),
        }
    }

    fn failed(
        &mut self,
        phase: Phase,
        mut error: ServerError,
        jitter: f64,
        cx: &mut Context,
    ) -> Result<(), SourceError> {
        use ErrorClass::{Canceled, CredentialsExpired, FellBehind, ResultTooLarge, Transient};
        self.end_slice(cx);
        let planned = self.planning.as_ref().map(|_| self.planned_view());
        if let Some(view) = planned.or(self.current().map(|(view, _)| view)) {
            let (relation, _) = &mut self.plan.relations[view];
            if relation.drop_refused_bound(&error) {
                return Ok(());
            }
            view_error::add_hint(&mut error, [&relation.name]);
        }
        let class = classify(phase, error.code.as_deref(), &error.message);
        let is_transient = matches!(class, Transient | FellBehind | CredentialsExpired)
            || (class == ErrorClass::Fatal && !is_permanent(&error));
        let is_gone = matches!(class, ErrorClass::HistoryLost | ErrorClass::ObjectDropped)
            || is_dropped_id(&error);
        let has_bounds = matches!(self.planning, Some(Planning::Ranges(_)))
            || self
                .current()
                .is_some_and(|(_, slice)| slice.range.is_some());
        if has_bounds && class == ErrorClass::Fatal && !is_gone {
            ranges::redact(&mut error);
        }
        let is_optional = !is_gone && self.planning.as_ref().is_some_and(Planning::is_optional);
        let may_retry =
            is_transient && (!is_optional || self.retries.failures() < PLANNING_RETRIES);
        let wait = may_retry
            .then(|| {
                self.retries
                    .next_wait(&self.config.retry, cx.now, None, jitter)
            })
            .flatten();
        if is_optional && wait.is_none() {
            self.fall_back(format!("a query failed: {error}"), cx);
            return Ok(());
        }
        let error = SessionError::Server { class, error };
        if let Some(wait) = wait {
            self.state = State::Backoff {
                until: cx.now.saturating_add(wait),
            };
            cx.retrying(error, wait, self.retries.failures());
            return Ok(());
        }
        let may_reorder = self.finished.last().map_or(0, |tally| tally.position) >= self.furthest;
        match (class, self.current()) {
            (ResultTooLarge, Some((view, slice))) if may_reorder => {
                let at = self.finished.len();
                let parts = self.split(view, slice).ok_or(error)?;
                self.slices.splice(at..=at, parts);
                Ok(())
            }
            (Canceled, _) => Err(SourceError::Final(error)),
            _ => Err(SourceError::Temporary(error)),
        }
    }
}
