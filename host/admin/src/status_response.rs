//! The admin API's response for one sink, as the server writes it and a client reads it.
//!
//! [`Status`] is the part that `sinks --json` and `status --json` print. A client and a server that
//! are one release apart must understand each other, so a new field must be optional.

use mz_sink_message::Audience;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::advice::StatusParts;
use crate::diagnostic::Diagnostic;
use crate::health::{DeadLetterCount, Health, process_name};
use crate::record::Record;
use crate::staleness::Stale;
use crate::status::{Status, millis};
use crate::verification::LastVerification;

/// The status of a sink. Counters start at zero when the process starts.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct StatusResponse {
    /// The state and the counters.
    #[serde(flatten)]
    pub status: Status,
    /// The verdict on the sink's health, as every command shows it.
    pub health: Health,
    /// The process that has sent this status, as `HOST:PID`.
    pub process: String,
    /// The stored dead letters; `null` until they are counted.
    pub stored_dead_letters: Option<DeadLetterCount>,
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

impl StatusResponse {
    /// Returns the current status of a sink.
    pub fn of(record: &Record) -> Self {
        let loading = record.progress.loading();
        let (status, mut parts) = Status::with_parts(record);
        let audience = record.audience();
        let evidence = &parts.evidence;
        let health = evidence.health(&evidence.verdict(), &audience);
        let is_throttled = evidence.is_throttled;
        parts.last_verification = (record.progress.verification())
            .map(|last| last.message().with_settings_for(&audience));
        let is_waiting = status.is_retrying() || status.stuck.is_some();
        let is_waiting = is_waiting && !matches!(&*status.state, "paused" | "failed");
        let next_retry = if is_waiting {
            record.progress.next_retry()
        } else {
            None
        };
        Self {
            health,
            process: process_name().into(),
            stored_dead_letters: record.dead_letters(),
            next_retry_ms: next_retry.map(millis),
            target: record.target(),
            is_retrying: status.is_retrying(),
            is_throttled,
            diagnostic: (parts.diagnostic.as_ref())
                .map(|message| Diagnostic::new(&parts.code, message, &audience)),
            parts,
            refused_change: (record.refused_change())
                .map(|(code, message)| Diagnostic::new(&code, &message, &audience)),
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
