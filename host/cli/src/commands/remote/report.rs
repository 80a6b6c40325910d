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
    /// The report's messages in typed form.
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
    /// Whether the sink has not advanced since its last error. An error that it waits out is no retry.
    pub fn has_current_error(&self) -> bool {
        let Status {
            last_error,
            lag_ms,
            frontier,
            ..
        } = &self.status;
        last_error
            .as_ref()
            .is_some_and(|error| lag_ms.map_or(frontier.is_none(), |lag| error.ago_ms <= lag))
    }

    /// Whether the sink waits for a view that is gone.
    pub fn lacks_view(&self) -> bool {
        let code = self.status.last_error.as_ref().map(|error| &*error.code);
        matches!(code, Some("object-dropped" | "unknown-object"))
            && matches!(&*self.status.state, "starting" | "running")
            && self.has_current_error()
    }

    /// The worker's last comparison, with commands for `audience`.
    pub fn last_verification(&self, audience: &Audience) -> Option<LastVerification> {
        let mut last = LastVerification::deserialize(&self.fields["last_verification"]).ok()?;
        if let Some(message) = &self.parts.last_verification {
            last.text = message.text(audience);
        }
        Some(last)
    }
}
