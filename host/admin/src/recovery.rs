//! The commands that inspect and repair a sink's data, and their results.

mod explain;
mod report;
mod resend;

use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use mz_sink_core::dead_letter::{Change, Entry};
use mz_sink_message::Message;
use mz_sink_message::excerpt::MAX_ERROR;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

use crate::problem::Problem;

pub use explain::{CountedRow, ExplainOptions, Explanation};
pub use report::{RepairReport, RowDifference, ViewReport};
pub use resend::{ResendOptions, ResendReport};

/// The most rows of one view that a verification lists. A repair takes at least as many at a time.
pub const MAX_DIFFERENCES: usize = 100_000;

/// The default and the maximum of [`VerifyOptions::memory`].
pub const VERIFY_MEMORY: u64 = 128 << 20;

/// A command for one sink. An empty list of ids or views selects all.
pub enum Command {
    /// Returns a list of [`DeadLetterSummary`].
    ListDeadLetters,
    /// Returns the stored dead letter with this id, including its values.
    ShowDeadLetter(String),
    /// Returns a [`ReplayReport`].
    Replay {
        /// The dead letters.
        ids: Vec<String>,
        /// Whether to write nothing.
        dry_run: bool,
    },
    /// Returns a message.
    Discard(Vec<String>),
    /// Returns a message.
    Resnapshot(Vec<String>),
    /// Returns a message.
    AcceptEnvironment,
    /// Returns a list of [`ViewReport`].
    Verify(VerifyOptions),
    /// Returns a [`RepairReport`].
    Repair(RepairOptions),
    /// Returns an [`Explanation`].
    Explain {
        /// The row.
        options: ExplainOptions,
        /// Whether the caller may read row values.
        sees_values: bool,
    },
    /// Returns a [`ResendReport`]. It stops after its current part once the sender is dropped.
    Resend(ResendOptions, tokio::sync::oneshot::Receiver<()>),
}

/// The response body of a [`Command`].
pub type CommandResult<'a, T = Value> = BoxFuture<'a, Result<T, ActionError>>;

/// A failed command, with its text as data, so that a client can complete its commands.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ActionError {
    /// What went wrong.
    #[serde(flatten)]
    pub problem: Problem,
    /// `None` stands for 1.
    pub exit_code: Option<u8>,
}

impl ActionError {
    /// `message` is what the problem's `detail` was rendered from.
    pub fn new(problem: Problem, message: Message) -> Self {
        Self::from(Problem {
            parts: Some(message.bounded(MAX_ERROR)),
            ..problem
        })
    }
}

impl From<Problem> for ActionError {
    fn from(problem: Problem) -> Self {
        Self {
            problem,
            exit_code: None,
        }
    }
}

impl IntoResponse for ActionError {
    fn into_response(self) -> Response {
        crate::problem::response(self.problem.status, self)
    }
}

/// What to compare.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyOptions {
    /// Compare only this view.
    pub view: Option<String>,
    /// The percentage of the keys to compare. Default: 100.
    pub sample: f64,
    /// The maximum number of differing rows to list per view, up to 100,000. Default: 20.
    pub show: usize,
    /// Whether to include the values of differing rows.
    pub values: bool,
    /// Bytes of memory for rows, up to the default of 128 MiB.
    pub memory: u64,
}

impl Default for VerifyOptions {
    fn default() -> Self {
        Self {
            view: None,
            sample: 100.0,
            show: 20,
            values: false,
            memory: VERIFY_MEMORY,
        }
    }
}

/// What to repair.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RepairOptions {
    /// Repair only this view.
    pub view: Option<String>,
    /// Count the rows without writing them.
    pub dry_run: bool,
}

/// The result of a replay.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ReplayReport {
    /// A human-readable summary.
    pub message: String,
    /// The number of dead letters replayed, and then the number kept for each reason.
    #[serde(default)]
    pub lines: Vec<String>,
    /// Whether some of the selected dead letters were kept.
    #[serde(default)]
    pub is_incomplete: bool,
}

/// A row that did not reach the target. It has no values except those of its key.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = DeadLetter)]
pub struct DeadLetterSummary {
    /// The id that identifies it in other calls.
    pub id: String,
    /// The id of its sink.
    pub sink_id: String,
    /// The view that the row belongs to.
    pub view: String,
    /// The time of the change, in milliseconds since the Unix epoch.
    pub time: u64,
    /// `put` or `delete`.
    pub op: String,
    /// Whether the row is part of a snapshot.
    pub snapshot: bool,
    /// A hash that all dead letters of one row share. Only for callers who may discard them.
    pub key: Option<String>,
    /// The row's key by column, if it is known. Only for callers who may discard dead letters.
    pub row_key: Option<BTreeMap<String, Option<String>>>,
    /// The category of the rejection.
    pub category: String,
    /// The reason for the rejection.
    pub message: String,
    /// Whether a later change has delivered the row.
    pub is_superseded: bool,
}

impl From<&Entry> for DeadLetterSummary {
    fn from(entry: &Entry) -> Self {
        Self {
            id: entry.id.clone(),
            sink_id: entry.sink_id.clone(),
            view: entry.view.clone(),
            time: entry.change.time,
            op: entry.change.op.clone(),
            snapshot: entry.snapshot,
            key: Some(entry.key.clone()).filter(|key| !key.is_empty()),
            row_key: entry.row_key(),
            category: entry.category.clone(),
            message: entry.message.clone(),
            is_superseded: false,
        }
    }
}

impl DeadLetterSummary {
    /// An entry without values, which is enough for a selection.
    pub fn to_entry(&self) -> Entry {
        Entry {
            id: self.id.clone(),
            sink_id: self.sink_id.clone(),
            view: self.view.clone(),
            key: self.key.clone().unwrap_or_default(),
            category: self.category.clone(),
            message: self.message.clone(),
            change: Change {
                time: self.time,
                ordinal: 0,
                op: self.op.clone(),
                count: 1,
            },
            snapshot: self.snapshot,
            event: false,
            version: false,
            displaced: false,
            text: None,
            line: String::new(),
            position: 0,
        }
    }
}
