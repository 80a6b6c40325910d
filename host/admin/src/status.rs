//! The status of one sink, as the admin API writes it and a client reads it.
//!
//! A client and a server that are one release apart must understand each other, so a new field must
//! be optional.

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
use crate::diagnostic::Diagnostic;
use crate::health::{DeadLetterCount, Evidence, Health, process_name};
use crate::pause::Pause;
use crate::record::Record;
use crate::staleness::Stale;
use crate::verification::LastVerification;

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
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = StatusResponse)]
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
    /// The verdict on the sink's health, as every command shows it.
    pub health: Health,
    /// The process that has sent this status, as `HOST:PID`.
    pub process: String,
    /// The stored dead letters; `null` until they are counted.
    pub stored_dead_letters: Option<DeadLetterCount>,
    /// The operator's pause, with its reason and its end.
    pub pause: Option<Pause>,
    /// Milliseconds for which the history stays held if no worker renews the hold.
    pub hold_left_ms: Option<u64>,
    /// Milliseconds until the next retry or restart, while the sink waits for one.
    pub next_retry_ms: Option<u64>,
    /// Where the sink writes, in words; `null` until its component is loaded.
    pub target: Option<String>,
    /// The fraction of a streamed snapshot that the sink has read, from 0 to 1.
    pub snapshot_ratio: Option<f64>,
    /// The rows of that snapshot that the sink has read.
    pub snapshot_rows: Option<u64>,
    /// All rows of that snapshot.
    pub snapshot_total_rows: Option<u64>,
    /// The estimated time remaining for the snapshot, in milliseconds.
    pub snapshot_left_ms: Option<u64>,
    /// The last interval whose individual changes the sink did not receive.
    pub last_gap: Option<GapResponse>,
    /// Whether its worker is retrying an error, and the sink is not stuck yet.
    pub is_retrying: bool,
    /// Whether the sink is waiting for a service's rate limit, or has done so within the last minute.
    pub is_throttled: bool,
    /// Why the sink is not delivering, or else its last error, laid out for display.
    pub diagnostic: Option<Diagnostic>,
    /// Why the sink's files are not in effect. It runs a previous version until the process exits.
    pub refused_change: Option<Diagnostic>,
    /// Why the data is old, if the cause is in Materialize.
    pub stale: Option<Stale>,
    /// The worker's last comparison of its target with its views.
    pub last_verification: Option<LastVerification>,
    /// `diagnostic`, `last_error` and `last_verification` as lists of texts and commands.
    #[schema(value_type = Object)]
    pub parts: StatusParts,
}

/// A gap in the changes, and how it was closed.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct GapResponse {
    /// The committed frontier before the gap, in milliseconds since the Unix epoch.
    lower: u64,
    /// The committed frontier after the gap.
    upper: u64,
    /// `history-lost`, `swap`, `view-error`, `duplicate-keys`, `added-columns`, `late-delete` or
    /// `interrupted-resync`.
    cause: String,
    /// Whether only the difference was sent, rather than a snapshot.
    resync: bool,
    /// The number of rows written to close the gap.
    rows: u64,
}

/// The members that only the admin API has. A command words them for its own reader.
const API_MEMBERS: [&str; 19] = [
    "pause",
    "hold_left_ms",
    "health",
    "process",
    "stored_dead_letters",
    "next_retry_ms",
    "target",
    "snapshot_ratio",
    "snapshot_rows",
    "snapshot_total_rows",
    "snapshot_left_ms",
    "last_gap",
    "is_retrying",
    "is_throttled",
    "diagnostic",
    "refused_change",
    "stale",
    "last_verification",
    "parts",
];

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
    /// Returns the current status of a sink.
    pub fn of(record: &Record) -> Self {
        let loading = record.progress.loading();
        let worker = record.progress.snapshot();
        let seen = seen(record, &worker);
        let (about, usage) = record.component();
        let last = record.progress.last_message();
        let evidence = Evidence::gather(record, &worker, &seen);
        let stuck = evidence.verdict().stuck();
        let audience = Audience {
            restarts: stuck == Some(Reason::Stuck(StuckReason::Failing)),
            ..record.audience()
        };
        let is_working = matches!(
            seen.activity,
            Activity::Starting | Activity::Snapshot | Activity::Running
        );
        let is_retrying = worker.failures > 0 && stuck.is_none() && is_working;
        let is_stopped = matches!(seen.activity, Activity::Paused | Activity::Failed);
        let next_retry = if (is_retrying || stuck.is_some()) && !is_stopped {
            record.progress.next_retry()
        } else {
            None
        };
        let mut status = Self {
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
            process: process_name().into(),
            stored_dead_letters: record.dead_letters(),
            pause: record.current_pause(),
            hold_left_ms: record.hold_left().map(millis),
            target: record.target(),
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
            is_retrying,
            is_throttled: evidence.is_throttled,
            next_retry_ms: next_retry.map(millis),
            refused_change: (record.refused_change())
                .map(|(code, message)| Diagnostic::new(&code, &message, &record.audience())),
            stale: record.progress.staleness().map(Stale::from),
            last_verification: LastVerification::of(record),
            health: Health::default(),
            diagnostic: None,
            parts: StatusParts::default(),
        };
        status.explain(record, last.as_ref().map(|(_, message)| message), evidence);
        status
    }

    /// Fills the fields that explain the others. `last` is the message of the last error.
    fn explain(&mut self, record: &Record, last: Option<&Message>, mut evidence: Evidence) {
        let audience = record.audience();
        let parts = self.parts(last, record.audience());
        evidence.error = evidence.error.or_else(|| parts.diagnostic.clone());
        self.health = evidence.health(&evidence.verdict(), &audience);
        self.diagnostic = (parts.diagnostic.as_ref())
            .map(|message| Diagnostic::new(&parts.code, message, &audience));
        let verification = record.progress.verification();
        self.parts = StatusParts {
            last_verification: verification.map(|last| last.message().with_settings_for(&audience)),
            evidence,
            ..parts
        };
    }

    /// Returns the state and the counters, as `sinks --json` and `status --json` print them.
    pub fn counters(&self) -> serde_json::Value {
        let mut json = serde_json::json!(self);
        if let Some(members) = json.as_object_mut() {
            members.retain(|name, _| !API_MEMBERS.contains(&name.as_str()));
        }
        json
    }

    /// Says for which process the reporting one stands by, if it does.
    pub fn standby_note(&self) -> Option<String> {
        let evidence = &self.parts.evidence;
        evidence.is_standby.then(|| match &evidence.active_process {
            Some(process) => format!("stands by for the process {process}"),
            None => "stands by for another process or a command".into(),
        })
    }

    /// Returns the worker's last comparison, with commands for `audience`.
    pub fn last_verification_for(&self, audience: &Audience) -> Option<LastVerification> {
        let mut last = self.last_verification.clone()?;
        if let Some(message) = &self.parts.last_verification {
            last.text = message.text(audience);
        }
        Some(last)
    }
}
