//! What people and scripts see of a sink.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mz_sink_core::message::{Audience, Message};
use mz_sink_core::types::CLOSED;
use mz_sink_driver::Snapshot;
use mz_sink_health::{Activity, Observation, StuckReason};
use mz_sink_sandbox::Limit;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::advice::{StatusParts, stuck_message};
use crate::diagnostic::Diagnostic;
use crate::record::Record;
use crate::staleness::Stale;
use crate::verification::LastVerification;

/// Why a sink is not delivering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Trouble {
    /// A stable code for scripts: `failed`, `failing`, `history-lost`, `silent`, `slow` or
    /// `crowded`.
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

/// How far a committed frontier is behind the clock. A finished sink cannot fall behind.
pub(crate) fn lag(committed: u64, activity: Activity) -> Option<Duration> {
    if committed == 0 || committed == CLOSED || activity == Activity::Finished {
        return None;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default();
    Some(now.saturating_sub(Duration::from_millis(committed)))
}

impl From<StuckReason> for Trouble {
    fn from(stuck: StuckReason) -> Self {
        Self {
            code: stuck.code().into(),
            text: stuck.to_string(),
        }
    }
}

/// The status of a sink. Counters start at zero when the process starts.
#[derive(Serialize, ToSchema)]
pub(crate) struct StatusResponse {
    #[serde(flatten)]
    status: Status,
    /// Where the sink writes, in words; `null` until its component is loaded.
    target: Option<String>,
    /// The fraction of a streamed snapshot that the sink has read, from 0 to 1.
    snapshot_ratio: Option<f64>,
    /// The rows of that snapshot that the sink has read.
    snapshot_rows: Option<u64>,
    /// All rows of that snapshot.
    snapshot_total_rows: Option<u64>,
    /// The estimated time remaining for the snapshot, in milliseconds.
    snapshot_left_ms: Option<u64>,
    /// The last interval whose individual changes the sink did not receive.
    last_gap: Option<GapResponse>,
    /// Whether its worker is retrying an error, and the sink is not stuck yet.
    is_retrying: bool,
    /// Whether the sink has waited for a service's rate limit within the last minute.
    is_throttled: bool,
    /// Why the sink is not delivering, or else its last error, laid out for display.
    diagnostic: Option<Diagnostic>,
    /// Why the sink's files are not in effect. It runs a previous version until the process exits.
    refused_change: Option<Diagnostic>,
    /// Why the data is old, if the cause is in Materialize.
    stale: Option<Stale>,
    /// The worker's last comparison of its target with its views.
    last_verification: Option<LastVerification>,
    /// `diagnostic`, `last_error` and `last_verification` as lists of texts and commands.
    #[schema(value_type = Object)]
    parts: StatusParts,
}

/// A gap in the changes, and how it was closed.
#[derive(Serialize, ToSchema)]
struct GapResponse {
    /// The committed frontier before the gap, in milliseconds since the Unix epoch.
    lower: u64,
    /// The committed frontier after the gap.
    upper: u64,
    /// `history-lost`, `swap`, `view-error`, `duplicate-keys`, `added-columns` or `interrupted-resync`.
    cause: String,
    /// Whether only the difference was sent, rather than a snapshot.
    resync: bool,
    /// The number of rows written to close the gap.
    rows: u64,
}

impl StatusResponse {
    pub(crate) fn of(record: &Record) -> Self {
        let loading = record.progress.loading();
        let (status, message) = Status::with_message(record);
        let audience = record.audience();
        let mut parts = status.parts(message.as_ref(), audience.clone());
        parts.last_verification = (record.progress.verification())
            .map(|last| last.message().with_settings_for(&audience));
        Self {
            target: record.target(),
            is_retrying: status.is_retrying(),
            is_throttled: record.component().1.is_throttled(),
            diagnostic: parts.diagnostic_for(&audience),
            parts,
            refused_change: record.refused_change(),
            last_verification: LastVerification::of(record),
            stale: record.progress.staleness().map(Stale::from),
            status,
            snapshot_ratio: loading.map(|loading| loading.ratio()),
            snapshot_rows: loading.map(|loading| loading.rows),
            snapshot_total_rows: loading.map(|loading| loading.total),
            snapshot_left_ms: loading.and_then(|loading| loading.remaining()).map(millis),
            last_gap: record.progress.last_gap().map(|gap| GapResponse {
                lower: gap.lower,
                upper: gap.upper,
                cause: gap.cause,
                resync: gap.resync,
                rows: gap.rows,
            }),
        }
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

impl Status {
    /// The status of a sink now.
    pub fn of(record: &Record) -> Self {
        Self::with_message(record).0
    }

    /// Also returns the message of its last error.
    fn with_message(record: &Record) -> (Self, Option<Message>) {
        let worker = record.progress.snapshot();
        let seen = seen(record, &worker);
        let stuck = record.progress.stuck(&seen);
        let (about, usage) = record.component();
        let last = record.progress.last_message();
        let audience = Audience {
            restarts: stuck == Some(StuckReason::Failing),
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
                text: stuck_message(reason).text(&audience),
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
            lag_ms: lag(record.progress.current_frontier(), seen.activity).map(millis),
            last_commit_ago_ms: worker.since_commit.map(millis),
            history_left_ms: seen.margin_ms,
            is_history_short: worker.is_margin_low,
            is_history_held: record.progress.hold_age().is_some()
                && stuck != Some(StuckReason::HistoryLost),
            commits: worker.batches,
            changes_read: worker.rows_read,
            changes_committed: worker.rows_committed,
            retries: worker.retries,
            dead_letters: worker.dead_letters,
            memory_bytes: worker.memory,
            disk_bytes: worker.spilled,
            component_memory_bytes: usage.most(Limit::Memory),
        };
        (status, last.map(|(_, message)| message))
    }
}
