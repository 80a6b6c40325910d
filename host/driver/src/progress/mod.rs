//! The metrics and current status of a sink. They can be read at any time from any thread, and
//! outlive the sink's workers.

mod course;
mod events;
mod health;
mod loading;
mod pause;
mod queue;
mod restart;
mod staleness;
mod times;
mod verification;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

use mz_sink_core::ledger::Gap;
use mz_sink_core::session::{Notice, Outcome};
use mz_sink_core::types::CLOSED;
use mz_sink_health::{Activity, Observation};
use mz_sink_message::Message;
use tokio::time::Instant;

pub use course::LastError;
pub use events::SinkEvent;
pub use loading::SnapshotProgress;
pub use staleness::{Staleness, StoppedSource, clock_skew};
pub use times::Distribution;

use course::ProgressState;
use loading::Delivery;
use times::Histogram;

use crate::mutex::lock;

/// How many categories of rejected rows are counted separately.
const CATEGORIES: usize = 64;

/// The live metrics and status of a sink, which its successive workers update.
#[derive(Debug, Default)]
pub struct Progress {
    began: CreationTime,
    rows_read: AtomicU64,
    rows_committed: AtomicU64,
    batches: AtomicU64,
    bytes_committed: AtomicU64,
    committed: AtomicU64,
    read: AtomicU64,
    /// The latest frontier below which every change had been read and no change was waiting to be
    /// written.
    drained: AtomicU64,
    memory: AtomicU64,
    spilled: AtomicU64,
    connects: AtomicU64,
    commits: Histogram,
    /// When the last commit happened. Like the other atomic instants here, it is stored as
    /// milliseconds since `began` plus 1, so that 0 means never.
    last_commit: AtomicU64,
    last_news: AtomicU64,
    /// Serializes repairs with batch writes: a write takes the read lock, and a repair the write
    /// lock. Safety does not depend on this lock, because the checkpoint fences both.
    writes: tokio::sync::RwLock<()>,
    unwritten_since: AtomicU64,
    hold_opened: AtomicU64,
    state: Mutex<ProgressState>,
    events: Mutex<VecDeque<SinkEvent>>,
    /// The progress of a streamed snapshot, as `(rows pulled, total rows, start of the current
    /// attempt)`.
    loading: Mutex<Option<(u64, u64, Instant)>>,
    delivery: Mutex<Option<Delivery>>,
    /// The rows that the sink has pulled in the current attempt at a write.
    pulled: Mutex<Option<Delivery>>,
    retries: Mutex<BTreeMap<&'static str, u64>>,
    dead_letters: Mutex<BTreeMap<String, u64>>,
}

#[derive(Debug)]
struct CreationTime(Instant);

impl Default for CreationTime {
    fn default() -> Self {
        Self(Instant::now())
    }
}

/// A point-in-time copy of a sink's metrics. Counters accumulate over all of its workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The number of changes received from Materialize, excluding progress rows.
    pub rows_read: u64,
    /// The number of changes committed to the target.
    pub rows_committed: u64,
    /// The number of commits, including those of empty batches.
    pub batches: u64,
    /// The in-memory size of all committed changes, in bytes.
    pub bytes_committed: u64,
    /// The committed frontier; 0 before the first commit.
    pub committed: u64,
    /// The frontier up to which all changes have been read; 0 until one is known.
    pub read: u64,
    /// The bytes of changes that are buffered in memory.
    pub memory: u64,
    /// The bytes of changes that are spilled to disk.
    pub spilled: u64,
    /// The number of attempts to connect to Materialize.
    pub connects: u64,
    /// The number of retries, for all error codes together.
    pub retries: u64,
    /// The number of rejected rows. A row counts each time it is rejected.
    pub dead_letters: u64,
    /// How often Materialize ended a stream because this program read too slowly.
    pub fell_behind: u64,
    /// The epoch of the most recent worker that claimed the sink.
    pub epoch: Option<u64>,
    /// The number of consecutive failures.
    pub failures: u32,
    /// How long ago the last commit was.
    pub since_commit: Option<Duration>,
    /// Whether so little history is retained that a longer outage would force a new snapshot.
    pub is_margin_low: bool,
    /// The inputs of the health check. `seen.activity` is the activity of the worker, not of its
    /// supervisor.
    pub seen: Observation,
}

impl Progress {
    /// Returns the current values of all metrics.
    pub fn snapshot(&self) -> Snapshot {
        let now = Instant::now();
        let committed = self.committed.load(Relaxed);
        let state = lock(&self.state);
        let (margin_ms, is_margin_low) = state.margin(committed, now);
        // Force the history margin to be negative once history is lost. The last measurement may
        // predate the loss, and no margin is measured while holds keep the history.
        let margin_ms = if state.is_history_lost {
            Some(margin_ms.unwrap_or(-1).min(-1))
        } else {
            margin_ms
        };
        let since = |then: Instant| now.saturating_duration_since(then);
        let ago = |moment: &AtomicU64| self.ago(moment, now);
        let retries = lock(&self.retries);
        let queued = state.queued_since.map(|start| (Activity::Queued, start));
        let initial = (Activity::Starting, self.began.0);
        let (activity, activity_since) = queued.or(state.activity).unwrap_or(initial);
        // Waiting for a quota is neither a failure nor a slow write, and a delivered row is progress.
        let failing = (state.failing_since).map(|start| state.throttled_until.unwrap_or(start));
        let idle = state
            .advanced_at
            .max(state.throttled_until)
            .map_or(Duration::MAX, since);
        Snapshot {
            rows_read: self.rows_read.load(Relaxed),
            rows_committed: self.rows_committed.load(Relaxed),
            batches: self.batches.load(Relaxed),
            bytes_committed: self.bytes_committed.load(Relaxed),
            committed,
            read: self.read.load(Relaxed),
            memory: self.memory.load(Relaxed),
            spilled: self.spilled.load(Relaxed),
            connects: self.connects.load(Relaxed),
            retries: retries.values().sum(),
            dead_letters: lock(&self.dead_letters).values().sum(),
            fell_behind: retries.get("fell-behind").copied().unwrap_or(0),
            epoch: state.epoch,
            failures: state.failures,
            since_commit: ago(&self.last_commit),
            is_margin_low,
            seen: Observation {
                activity,
                since: since(activity_since),
                failing: failing
                    .map(since)
                    .max(state.names_unchecked_since.map(since)),
                silent: match committed {
                    CLOSED => Duration::ZERO,
                    _ => ago(&self.last_news).unwrap_or(since(self.began.0)),
                },
                unwritten: ago(&self.unwritten_since).map(|time| time.min(idle)),
                margin_ms,
            },
        }
    }

    /// Returns the frontier below which the target has every change, or 0 before the first commit.
    /// It can be ahead of the committed frontier, because a sink with idle views commits only every
    /// `commit.idle_interval`.
    pub fn current_frontier(&self) -> u64 {
        self.committed.load(Relaxed).max(self.drained.load(Relaxed))
    }

    /// Returns a histogram of commit durations, each measured from the call to the sink until its
    /// response.
    pub fn commits(&self) -> Distribution {
        self.commits.distribution()
    }

    /// The age of the oldest read transaction that holds history for the sink, if there is one.
    pub fn hold_age(&self) -> Option<Duration> {
        self.ago(&self.hold_opened, Instant::now())
    }

    pub(crate) fn set_hold(&self, opened: Option<Instant>) {
        match opened {
            Some(opened) => self.note(&self.hold_opened, opened),
            None => self.hold_opened.store(0, Relaxed),
        }
    }

    /// Records that the check for swapped views is failing, or that it works if `failure` is
    /// `None`. `failure` holds the start time and the error message. Returns whether the check
    /// worked before this call.
    pub(crate) fn set_names_unchecked(&self, failure: Option<(Instant, &Message)>) -> bool {
        let mut state = lock(&self.state);
        // Do not overwrite the error of a failing worker, which is more informative.
        if let Some((_, message)) = failure
            && state.failing_since.is_none()
        {
            state.set_last_error("names-unchecked", message.clone(), Instant::now());
        }
        let since = failure.map(|(since, _)| since);
        std::mem::replace(&mut state.names_unchecked_since, since).is_none()
    }

    /// Returns the most recent history gap from which the sink recovered with a snapshot or a
    /// resync.
    pub fn last_gap(&self) -> Option<Gap> {
        lock(&self.state).last_gap.clone()
    }

    /// Returns the number of history gaps that were closed with a snapshot or a resync.
    pub fn gaps(&self) -> u64 {
        lock(&self.state).gaps
    }

    /// The progress of a streamed snapshot, or of a long write whose delivered rows are not sent
    /// again, while there is one.
    pub fn loading(&self) -> Option<SnapshotProgress> {
        let delivered = lock(&self.delivery).as_ref().and_then(Delivery::shown);
        delivered.or_else(|| {
            lock(&self.loading).map(|(rows, total, since)| SnapshotProgress {
                rows,
                total,
                elapsed: since.elapsed(),
            })
        })
    }

    /// Records how many rows of the current load are done, and its total. `None` ends the load.
    pub fn set_loading(&self, now: Option<(u64, u64)>) {
        let mut loading = lock(&self.loading);
        let before = *loading;
        *loading = now.map(|(rows, total)| match before {
            Some((earlier, _, since)) if rows > 0 => {
                if rows > earlier {
                    // Count progress as recovery, because the snapshot's commit may be hours away.
                    lock(&self.state).forget_failures();
                }
                (rows, total, since)
            }
            _ => (rows, total, Instant::now()),
        });
    }

    /// Returns the number of retries for each error code.
    pub fn retries(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.retries).clone()
    }

    /// Returns the number of rejected rows per category. The sink chooses the categories, so any
    /// beyond the first 64 are counted together as `other`.
    pub fn dead_letters(&self) -> BTreeMap<String, u64> {
        lock(&self.dead_letters).clone()
    }

    /// Returns the most recent error, even if the sink has recovered since.
    pub fn last_error(&self) -> Option<LastError> {
        Some(self.last_message()?.0)
    }

    /// Like [`Self::last_error`], but also returns the structured message with its remedy.
    pub fn last_message(&self) -> Option<(LastError, Message)> {
        lock(&self.state).last_error(Instant::now())
    }

    /// Records an error that occurred outside of a worker, such as an invalid edit to a file. It
    /// becomes the last error, but a running worker does not count as failing.
    pub fn mention(&self, code: &str, message: Message) {
        lock(&self.state).set_last_error(code, message, Instant::now());
    }

    /// Records that a new worker is starting.
    pub fn begin(&self) {
        let now = Instant::now();
        self.note(&self.last_news, now);
        let mut state = lock(&self.state);
        state.activity = Some((Activity::Starting, now));
        state.has_delivered = false;
    }

    /// Records that the worker has ended with `outcome`, and resets its gauges.
    pub fn end(&self, outcome: &Outcome) {
        self.memory.store(0, Relaxed);
        self.spilled.store(0, Relaxed);
        self.unwritten_since.store(0, Relaxed);
        self.set_names_unchecked(None);
        self.set_loading(None);
        self.set_delivery(None);
        self.set_pulled(None);
        // A takeover by another worker is no failure of the sink.
        if let Outcome::Failed(error) = outcome
            && error.code() != "fenced"
        {
            let mut state = lock(&self.state);
            state.failed(error.code(), error.message(), Instant::now());
            state.throttled_until = None;
            state.is_history_lost = error.code() == "history-lost";
        }
    }

    pub(crate) fn connects(&self) {
        self.connects.fetch_add(1, Relaxed);
    }

    pub(crate) fn wrote(&self, time: Duration) {
        self.commits.add(time);
    }

    pub(crate) fn read_changes(&self, rows: u64) {
        if rows > 0 {
            self.rows_read.fetch_add(rows, Relaxed);
            self.note(&self.last_news, Instant::now());
        }
    }

    pub(crate) fn dead_lettered(&self, category: &str) {
        let mut counts = lock(&self.dead_letters);
        let category = match counts.len() < CATEGORIES || counts.contains_key(category) {
            true => category,
            false => "other",
        };
        *counts.entry(category.into()).or_insert(0) += 1;
        self.record_warning("dead-letter", format!("Rejected a row ({category})"));
    }

    /// Updates the counters, the status and the event list for a notice from the session.
    pub fn told(&self, notice: &Notice) {
        let now = Instant::now();
        self.record_notice(notice);
        match notice {
            Notice::Committed { rows, bytes, .. } => {
                self.rows_committed.fetch_add(*rows, Relaxed);
                self.bytes_committed.fetch_add(*bytes, Relaxed);
                self.batches.fetch_add(1, Relaxed);
                self.note(&self.last_commit, now);
                if self.unwritten_since.load(Relaxed) != 0 {
                    self.note(&self.unwritten_since, now);
                }
                lock(&self.state).committed(now);
            }
            Notice::AwaitingRefresh { frontier } => {
                // The view is expected to send nothing until its next refresh. Its silence counts
                // against the sink's health only once the refresh is overdue.
                let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                if clock < Duration::from_millis(*frontier) {
                    self.note(&self.last_news, now);
                }
                // Nothing will be committed before the refresh, so treat a caught-up sink as
                // recovered from any reconnect.
                if self.committed.load(Relaxed) >= *frontier
                    && self.unwritten_since.load(Relaxed) == 0
                {
                    lock(&self.state).committed(now);
                }
            }
            Notice::AwaitingReplacement => lock(&self.state).committed(now),
            notice => {
                if let Notice::Retrying { error, .. } = notice {
                    *lock(&self.retries).entry(error.code()).or_insert(0) += 1;
                }
                let committed = self.committed.load(Relaxed);
                lock(&self.state).handle_notice(notice, committed, now);
            }
        }
    }

    /// Records the committed and the read frontier, and the bytes buffered in memory and on disk.
    pub fn set(&self, committed: Option<u64>, read: Option<u64>, memory: u64, spilled: u64) {
        // Keep the previous worker's frontier until a new worker has read the checkpoint.
        if let Some(committed) = committed {
            let previous = self.committed.swap(committed, Relaxed);
            if previous > committed {
                // The frontier went backwards: the target was restored, or an operator has rewound
                // the checkpoint.
                self.drained.store(0, Relaxed);
            } else if previous < committed {
                self.other_worker_delivered();
            }
        }
        let read = read.unwrap_or(0);
        if self.read.swap(read, Relaxed) != read {
            self.note(&self.last_news, Instant::now());
        }
        self.memory.store(memory, Relaxed);
        self.spilled.store(spilled, Relaxed);
        let had_rows = self.unwritten_since.load(Relaxed) != 0;
        match memory + spilled > 0 {
            true if !had_rows => self.note(&self.unwritten_since, Instant::now()),
            false if had_rows => self.unwritten_since.store(0, Relaxed),
            _ => {}
        }
    }

    /// Records that the target has every change before `frontier`, although the checkpoint does not
    /// say so yet.
    pub(crate) fn set_delivered(&self, frontier: u64) {
        let mut state = lock(&self.state);
        if state.activity() == Activity::Running && frontier > self.current_frontier() {
            self.drained.store(frontier, Relaxed);
            state.caught_up();
        }
    }

    fn note(&self, moment: &AtomicU64, now: Instant) {
        let millis = now.saturating_duration_since(self.began.0).as_millis() as u64;
        moment.store(millis + 1, Relaxed);
    }

    /// Returns the time since the instant stored in `moment`, or `None` if it is unset.
    fn ago(&self, moment: &AtomicU64, now: Instant) -> Option<Duration> {
        let millis = moment.load(Relaxed).checked_sub(1)?;
        let elapsed = now.saturating_duration_since(self.began.0);
        Some(elapsed.saturating_sub(Duration::from_millis(millis)))
    }
}

#[cfg(test)]
mod tests;
