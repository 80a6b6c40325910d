//! What can be seen of a sink: counters and its present state. They can be read at any time and from
//! any thread, and outlast the workers of the sink.

mod course;
mod events;
mod health;
mod loading;
mod queue;
mod restart;
mod staleness;
mod times;
mod verification;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use mz_sink_core::excerpt::{MAX_MESSAGE, excerpt};
use mz_sink_core::ledger::Gap;
use mz_sink_core::message::Message;
use mz_sink_core::session::{Notice, Outcome};
use mz_sink_core::types::CLOSED;
use mz_sink_health::{Activity, Observation};
use restart::RestartGuard;
use tokio::time::Instant;

pub use course::LastError;
#[doc(hidden)]
pub use events::SinkEvent;
pub use loading::SnapshotProgress;
#[doc(hidden)]
pub use staleness::{Staleness, StoppedSource};
pub use times::Distribution;

use course::Course;
use events::EventLog;
use times::Times;
use verification::VerificationState;

/// How many categories of rejected rows are counted separately.
const CATEGORIES: usize = 64;

/// What can be seen of a sink.
#[derive(Debug)]
pub struct Progress {
    began: Instant,
    rows_read: AtomicU64,
    rows_committed: AtomicU64,
    batches: AtomicU64,
    bytes_committed: AtomicU64,
    committed: AtomicU64,
    read: AtomicU64,
    /// The last read frontier at which no change was waiting.
    drained: AtomicU64,
    memory: AtomicU64,
    spilled: AtomicU64,
    connects: AtomicU64,
    commits: Times,
    /// Moments as milliseconds since `began`, and 1 more; 0 for never.
    last_commit: AtomicU64,
    last_news: AtomicU64,
    pub(crate) restart: RestartGuard,
    verification: VerificationState,
    unwritten_since: AtomicU64,
    hold_opened: AtomicU64,
    course: Mutex<Course>,
    events: Mutex<EventLog>,
    /// The position and size of a streamed snapshot, and when it was last at its first row.
    loading: Mutex<Option<(u64, u64, Instant)>>,
    retries: Mutex<BTreeMap<&'static str, u64>>,
    dead_letters: Mutex<BTreeMap<String, u64>>,
}

/// What can be seen at one moment. Numbers count from the first worker on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Changes received, progress rows left out.
    pub rows_read: u64,
    /// Changes committed.
    pub rows_committed: u64,
    /// Commits, also of empty batches.
    pub batches: u64,
    /// Bytes committed, by their size in memory.
    pub bytes_committed: u64,
    /// The committed frontier; 0 before the first commit.
    pub committed: u64,
    /// The frontier up to which everything has been read; 0 before.
    pub read: u64,
    /// Bytes of changes in memory.
    pub memory: u64,
    /// Bytes of changes on disk.
    pub spilled: u64,
    /// Connections that were opened to Materialize, or tried.
    pub connects: u64,
    /// Number of retries.
    pub retries: u64,
    /// Rejected rows. A row that was rejected several times counts several times.
    pub dead_letters: u64,
    /// How often Materialize ended a stream because this program read too slowly.
    pub fell_behind: u64,
    /// The epoch of the last worker.
    pub epoch: Option<u64>,
    /// Failures in a row.
    pub failures: u32,
    /// How long ago the last commit was.
    pub since_commit: Option<Duration>,
    /// Whether the history is so short that a longer failure would end in a new snapshot.
    pub is_margin_low: bool,
    /// What the health of the sink depends on. The activity is that of the worker.
    pub seen: Observation,
}

impl Default for Progress {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            began: now,
            rows_read: AtomicU64::new(0),
            rows_committed: AtomicU64::new(0),
            batches: AtomicU64::new(0),
            bytes_committed: AtomicU64::new(0),
            committed: AtomicU64::new(0),
            read: AtomicU64::new(0),
            drained: AtomicU64::new(0),
            memory: AtomicU64::new(0),
            spilled: AtomicU64::new(0),
            connects: AtomicU64::new(0),
            commits: Times::default(),
            last_commit: AtomicU64::new(0),
            last_news: AtomicU64::new(0),
            restart: RestartGuard::default(),
            verification: VerificationState::default(),
            unwritten_since: AtomicU64::new(0),
            hold_opened: AtomicU64::new(0),
            course: Mutex::new(Course::new(now)),
            events: Mutex::default(),
            loading: Mutex::default(),
            retries: Mutex::default(),
            dead_letters: Mutex::default(),
        }
    }
}

impl Progress {
    /// Everything that is a number, now.
    pub fn snapshot(&self) -> Snapshot {
        let now = Instant::now();
        let committed = self.committed.load(Relaxed);
        let course = lock(&self.course);
        let (margin_ms, is_margin_low) = course.margin(committed, now);
        // The last measurement may be older than the loss, and held history is not measured.
        let margin_ms = if course.is_history_lost {
            Some(margin_ms.unwrap_or(-1).min(-1))
        } else {
            margin_ms
        };
        let since = |then: Instant| now.saturating_duration_since(then);
        let retries = lock(&self.retries);
        let (activity, activity_since) = course.shown_activity();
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
            epoch: course.epoch,
            failures: course.failures,
            since_commit: self.ago(&self.last_commit, now),
            is_margin_low,
            seen: Observation {
                activity,
                since: since(activity_since),
                failing: course
                    .failing_since
                    .map(since)
                    .max(course.names_unchecked_since.map(since)),
                silent: match self.committed.load(Relaxed) {
                    CLOSED => Duration::ZERO,
                    _ => self.ago(&self.last_news, now).unwrap_or(since(self.began)),
                },
                unwritten: self.ago(&self.unwritten_since, now),
                margin_ms,
            },
        }
    }

    /// The target has every change before this time; 0 before the first commit. While nothing changes,
    /// it is ahead of the committed frontier, which then only advances every `commit.idle_interval`.
    pub fn current_frontier(&self) -> u64 {
        self.committed.load(Relaxed).max(self.drained.load(Relaxed))
    }

    /// How long the commits took, from the call of the sink to its answer.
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

    /// Sets since when and why the names cannot be watched. Returns whether they could be before.
    pub(crate) fn set_names_unchecked(&self, failure: Option<(Instant, &Message)>) -> bool {
        let mut course = lock(&self.course);
        // An error of the worker itself says more.
        if let Some((_, message)) = failure.filter(|_| course.failing_since.is_none()) {
            course.tell("names-unchecked", message.clone(), Instant::now());
        }
        let since = failure.map(|(since, _)| since);
        std::mem::replace(&mut course.names_unchecked_since, since).is_none()
    }

    /// The last gap in the changes that the sink got. Internal.
    #[doc(hidden)]
    pub fn last_gap(&self) -> Option<Gap> {
        lock(&self.course).last_gap.clone()
    }

    /// How many gaps were closed. Internal.
    #[doc(hidden)]
    pub fn gaps(&self) -> u64 {
        lock(&self.course).gaps
    }

    /// The progress of a streamed snapshot, while there is one.
    pub fn loading(&self) -> Option<SnapshotProgress> {
        lock(&self.loading).map(|(rows, total, since)| SnapshotProgress {
            rows,
            total,
            elapsed: since.elapsed(),
        })
    }

    #[doc(hidden)]
    pub fn set_loading(&self, now: Option<(u64, u64)>) {
        let mut loading = lock(&self.loading);
        let before = *loading;
        *loading = now.map(|(rows, total)| match before {
            Some((earlier, _, since)) if rows > 0 => {
                if rows > earlier {
                    // The next commit, which would show the recovery, may be hours away.
                    lock(&self.course).forget_failures();
                }
                (rows, total, since)
            }
            _ => (rows, total, Instant::now()),
        });
    }

    /// The retries by the code of the error.
    pub fn retries(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.retries).clone()
    }

    /// The rejected rows by category. The sink chooses the categories, so those beyond the first 64
    /// are counted together as `other`.
    pub fn dead_letters(&self) -> BTreeMap<String, u64> {
        lock(&self.dead_letters).clone()
    }

    /// The last thing that went wrong. It may be over.
    pub fn last_error(&self) -> Option<LastError> {
        Some(self.last_message()?.0)
    }

    /// [`Self::last_error`] with its remedy as data. Internal.
    #[doc(hidden)]
    pub fn last_message(&self) -> Option<(LastError, Message)> {
        lock(&self.course).last_error(Instant::now())
    }

    /// Notes something that went wrong outside of a worker, such as a change of a file that cannot be
    /// used. A worker that goes on does not count as failing.
    #[allow(clippy::disallowed_methods, reason = "a released adapter")]
    pub fn mention(&self, code: &str, text: &str) {
        self.mention_message(
            code,
            Message::parse_error(code, &excerpt(text, MAX_MESSAGE)),
        );
    }

    /// [`Self::mention`] with a typed remedy. Internal.
    #[doc(hidden)]
    pub fn mention_message(&self, code: &str, message: Message) {
        lock(&self.course).tell(code, message, Instant::now());
    }

    /// A worker begins.
    #[doc(hidden)]
    pub fn begin(&self) {
        let now = Instant::now();
        self.note(&self.last_news, now);
        let mut course = lock(&self.course);
        course.activity = Activity::Starting;
        course.since = now;
    }

    /// A worker has ended.
    #[doc(hidden)]
    pub fn end(&self, outcome: &Outcome) {
        self.memory.store(0, Relaxed);
        self.spilled.store(0, Relaxed);
        self.unwritten_since.store(0, Relaxed);
        self.set_names_unchecked(None);
        self.set_loading(None);
        if let Outcome::Failed(error) = outcome {
            let mut course = lock(&self.course);
            course.failed(error.code(), error.message(), Instant::now());
            course.is_history_lost = error.code() == "history-lost";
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

    /// Takes a notice of the session.
    #[doc(hidden)]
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
                lock(&self.course).committed(now);
            }
            Notice::AwaitingRefresh { frontier } => {
                // Once the refresh is overdue, silence counts again.
                let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                if clock < Duration::from_millis(*frontier) {
                    self.note(&self.last_news, now);
                }
                // No commit will show that the sink has recovered from a reconnect.
                if self.committed.load(Relaxed) >= *frontier
                    && self.unwritten_since.load(Relaxed) == 0
                {
                    lock(&self.course).committed(now);
                }
            }
            Notice::AwaitingReplacement => lock(&self.course).committed(now),
            notice => {
                if let Notice::Retrying { error, .. } = notice {
                    *lock(&self.retries).entry(error.code()).or_insert(0) += 1;
                }
                let committed = self.committed.load(Relaxed);
                lock(&self.course).told(notice, committed, now);
            }
        }
    }

    #[doc(hidden)]
    pub fn set(&self, committed: Option<u64>, read: Option<u64>, memory: u64, spilled: u64) {
        // A worker that has just started knows less than the one before it.
        if let Some(committed) = committed
            && self.committed.swap(committed, Relaxed) > committed
        {
            // The target was restored, or an operator has moved the checkpoint back.
            self.drained.store(0, Relaxed);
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

    /// Notes that the target has every change before `frontier`, although it is not committed yet.
    pub(crate) fn set_delivered(&self, frontier: u64) {
        let mut course = lock(&self.course);
        if course.activity == Activity::Running && frontier > self.current_frontier() {
            self.drained.store(frontier, Relaxed);
            course.caught_up();
        }
    }

    fn note(&self, moment: &AtomicU64, now: Instant) {
        let millis = now.saturating_duration_since(self.began).as_millis() as u64;
        moment.store(millis + 1, Relaxed);
    }

    /// How long ago a moment was, if it was noted.
    fn ago(&self, moment: &AtomicU64, now: Instant) -> Option<Duration> {
        let millis = moment.load(Relaxed).checked_sub(1)?;
        let elapsed = now.saturating_duration_since(self.began);
        Some(elapsed.saturating_sub(Duration::from_millis(millis)))
    }
}

/// A panic cannot leave the content half changed, so a poisoned lock can still be used.
fn lock<T>(content: &Mutex<T>) -> MutexGuard<'_, T> {
    content.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
