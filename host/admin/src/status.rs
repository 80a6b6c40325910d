//! What people and scripts see of a sink.

use std::time::{Duration, UNIX_EPOCH};

use mz_sink_core::types::CLOSED;
use mz_sink_driver::Snapshot;
use mz_sink_health::verdict::Reason;
use mz_sink_health::{Activity, Observation, StuckReason};
use mz_sink_message::{Audience, Message, command};
use mz_sink_sandbox::Limit;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::advice::StatusParts;
use crate::health::Evidence;
use crate::record::Record;

/// Why a sink is not delivering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Trouble {
    /// A stable code for scripts: `failed`, `failing`, `history-lost`, `silent`, `slow` or
    /// `crowded`. A standby can also report `unresponsive` or `exited` for the active process.
    pub code: String,
    /// What is wrong, and what to do.
    pub text: String,
}

/// The most recent error. The sink may have recovered since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failure {
    /// A stable error code for scripts.
    pub code: String,
    /// What happened, and possibly what to do.
    pub text: String,
    /// Milliseconds since the error.
    pub ago_ms: u64,
}

/// The status of a sink. Counters start at zero when the process starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Status {
    /// Its tenant; `run` for the sink of `mz-wasm-sink run`.
    pub tenant: String,
    /// Its name within the tenant.
    pub sink: String,
    /// Its id in the target and in the log.
    pub sink_id: String,
    /// `waiting`, `starting`, `queued`, `snapshot`, `running`, `standing-by`, `paused`, `restarting`,
    /// `failed` or `finished`.
    pub state: String,
    /// Milliseconds since it entered this state.
    pub state_for_ms: u64,
    /// Whether the target is being kept up to date.
    pub is_ready: bool,
    /// Why it is not delivering, if it is unlikely to recover soon on its own.
    pub stuck: Option<Trouble>,
    /// The most recent error.
    pub last_error: Option<Failure>,
    /// The number of consecutive failures.
    pub failures: u32,
    /// The component's name and version; empty until it is loaded.
    pub component: String,
    /// `transactional`, `convergent` or `at-least-once`; empty until the component is loaded.
    pub guarantee: String,
    /// The objects that it reads.
    pub objects: Vec<String>,
    /// The epoch of its worker.
    pub epoch: Option<u64>,
    /// The committed frontier: the target has every change before it. In milliseconds since the
    /// Unix epoch.
    pub frontier: Option<u64>,
    /// The target's lag behind the wall clock. `null` if nothing is committed, or no further
    /// changes are possible.
    pub lag_ms: Option<u64>,
    /// Milliseconds since the last commit of this process.
    pub last_commit_ago_ms: Option<u64>,
    /// How long the sink could be stopped and still resume from its last commit. Negative if it
    /// could not resume.
    pub history_left_ms: Option<i64>,
    /// Whether that margin is so short that a longer outage would require a new snapshot.
    pub is_history_short: bool,
    /// Whether this process holds history, which then lasts only while it runs.
    #[serde(default)]
    pub is_history_held: bool,
    /// Commits, including empty batches.
    pub commits: u64,
    /// Changes read.
    pub changes_read: u64,
    /// Changes committed.
    pub changes_committed: u64,
    /// Retries.
    pub retries: u64,
    /// Rows rejected.
    pub dead_letters: u64,
    /// Bytes of changes buffered in memory.
    pub memory_bytes: u64,
    /// Bytes of changes spilled to disk.
    pub disk_bytes: u64,
    /// Peak memory of the component, in bytes.
    pub component_memory_bytes: u64,
}

/// What a sink does, with what the process knows besides its worker.
pub(crate) fn seen(record: &Record, worker: &Snapshot) -> Observation {
    match record.without_worker() {
        None => {
            // A write that only a quota makes long is not stuck while its rows get through.
            let idle = record
                .component()
                .1
                .since_throttled_progress()
                .unwrap_or(Duration::MAX);
            Observation {
                unwritten: worker.seen.unwritten.map(|unwritten| unwritten.min(idle)),
                ..worker.seen
            }
        }
        Some((activity, since)) => Observation {
            activity,
            since,
            // Nothing is being read or written.
            unwritten: None,
            ..worker.seen
        },
    }
}

/// How far a frontier is behind Materialize's clock. A finished sink cannot fall behind.
pub(crate) fn lag(record: &Record, frontier: u64, activity: Activity) -> Option<Duration> {
    if frontier == 0 || frontier == CLOSED || activity == Activity::Finished {
        return None;
    }
    let now = millis(UNIX_EPOCH.elapsed().unwrap_or_default());
    let now = now.saturating_add_signed(-record.progress.clock_skew_ms());
    Some(Duration::from_millis(now.saturating_sub(frontier)))
}

impl From<StuckReason> for Trouble {
    fn from(stuck: StuckReason) -> Self {
        Self {
            code: stuck.code().into(),
            text: stuck.to_string(),
        }
    }
}

/// Returns the problem and the remedy for a sink that is stuck.
pub(crate) fn stuck_message(reason: StuckReason) -> Message {
    let message = Message::new(reason.problem());
    match reason {
        StuckReason::HistoryLost => message.advise_with(
            "take a new snapshot with {}, and raise RETAIN HISTORY on the object",
            [command("resnapshot")],
        ),
        _ => message.advise(reason.remedy()),
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

impl Status {
    /// The status of a sink now.
    pub fn of(record: &Record) -> Self {
        Self::with_parts(record).0
    }

    /// Returns the sink's status, and its typed messages with the evidence of its health.
    pub(crate) fn with_parts(record: &Record) -> (Self, StatusParts) {
        let worker = record.progress.snapshot();
        let seen = seen(record, &worker);
        let (about, usage) = record.component();
        let last = record.progress.last_message();
        let mut evidence = Evidence::gather(record, &worker, &seen);
        let stuck = evidence.verdict().stuck();
        let audience = Audience {
            restarts: stuck == Some(Reason::Stuck(StuckReason::Failing)),
            ..record.audience()
        };
        let status = Self {
            tenant: record.name.tenant.clone(),
            sink: record.name.sink.clone(),
            sink_id: record.sink_id.clone(),
            state: seen.activity.name().into(),
            state_for_ms: millis(seen.since),
            is_ready: stuck.is_none() && seen.activity.delivers(),
            stuck: stuck.map(|reason| Trouble {
                code: reason.code().into(),
                text: match reason {
                    Reason::Stuck(reason) => stuck_message(reason).text(&audience),
                    reason => evidence.explain(reason).text(&audience),
                },
            }),
            last_error: last.as_ref().map(|(error, message)| Failure {
                code: error.code.clone(),
                text: message.text(&audience),
                ago_ms: millis(error.ago),
            }),
            failures: worker.failures,
            component: about.component.clone(),
            guarantee: about.guarantee.clone(),
            objects: about.objects.clone(),
            epoch: worker.epoch,
            frontier: (worker.committed != 0).then_some(worker.committed),
            lag_ms: if evidence.has_own_lag(seen.activity) {
                lag(record, record.progress.current_frontier(), seen.activity).map(millis)
            } else {
                None
            },
            last_commit_ago_ms: worker.since_commit.map(millis),
            history_left_ms: seen.margin_ms,
            is_history_short: worker.is_margin_low,
            is_history_held: record.progress.hold_age().is_some()
                && stuck != Some(Reason::Stuck(StuckReason::HistoryLost)),
            commits: worker.batches,
            changes_read: worker.rows_read,
            changes_committed: worker.rows_committed,
            retries: worker.retries,
            dead_letters: worker.dead_letters,
            memory_bytes: worker.memory,
            disk_bytes: worker.spilled,
            component_memory_bytes: usage.most(Limit::Memory),
        };
        let parts = status.parts(last.as_ref().map(|(_, message)| message), record.audience());
        evidence.error = evidence.error.or_else(|| parts.diagnostic.clone());
        (status, StatusParts { evidence, ..parts })
    }
}
