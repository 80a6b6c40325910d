//! The status of a sink in a running process, whichever release that process runs.

use mz_sink_admin::{LastVerification, Status, StatusParts};
use mz_sink_core::message::Audience;
use serde::Deserialize;
use serde_json::Value;

/// A response of the admin API about one sink.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
pub struct WorkerReport {
    /// The fields that every release sends.
    pub status: Status,
    /// Its texts as data.
    pub parts: StatusParts,
    /// The whole response, for the fields that older releases lack.
    pub fields: Value,
}

impl TryFrom<Value> for WorkerReport {
    type Error = serde_json::Error;

    fn try_from(fields: Value) -> Result<Self, Self::Error> {
        let status = Status::deserialize(&fields)?;
        let parts =
            StatusParts::deserialize(&fields["parts"]).unwrap_or_else(|_| status.parts_from_text());
        Ok(Self {
            status,
            parts,
            fields,
        })
    }
}

impl WorkerReport {
    /// The worker's last comparison, with commands for `audience`.
    pub fn last_verification(&self, audience: &Audience) -> Option<LastVerification> {
        let mut last = LastVerification::deserialize(&self.fields["last_verification"]).ok()?;
        if let Some(message) = &self.parts.last_verification {
            last.text = message.text(audience);
        }
        Some(last)
    }
}
