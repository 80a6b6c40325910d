//! The part of a status that says whether a sink's target was found to match its views.

use mz_sink_compare::verification::Verification;
use mz_sink_message::Audience;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::record::Record;

/// The result of a worker's last comparison of its target with its views. It has no keys or values.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct LastVerification {
    /// `matches`, `repaired`, `differs`, `failed` or `skipped`.
    pub result: String,
    /// When it ended, in milliseconds since the Unix epoch.
    pub time: u64,
    /// Keys that the target is known to lack. A failure keeps the earlier numbers.
    pub missing: u64,
    /// Keys that only the target has.
    pub extra: u64,
    /// Keys with other values in the target.
    pub different: u64,
    /// The rows that the repair wrote.
    pub repaired: u64,
    /// The error code of a failure.
    pub error: Option<String>,
    /// The result as a sentence, with what to do about it.
    pub text: String,
}

impl LastVerification {
    /// Words the advice for `audience`.
    pub fn new(last: &Verification, audience: &Audience) -> Self {
        Self {
            result: last.verdict.name().into(),
            time: last.time,
            missing: last.missing,
            extra: last.extra,
            different: last.different,
            repaired: last.repaired,
            error: last.error.clone(),
            text: last.message().text(audience),
        }
    }

    /// That of a sink, if it has one.
    pub fn of(record: &Record) -> Option<Self> {
        let last = record.progress.verification()?;
        Some(Self::new(&last, &record.audience()))
    }
}
