//! The status of a sink in a running process, whichever release that process runs.

use mz_sink_admin::health::Evidence;
use mz_sink_admin::{LastVerification, Status, StatusParts};
use mz_sink_message::Audience;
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
    /// The evidence of the sink's health.
    pub evidence: Evidence,
    /// The whole response, for the fields that older releases lack.
    pub fields: Value,
}

impl TryFrom<Value> for WorkerReport {
    type Error = serde_json::Error;

    fn try_from(fields: Value) -> Result<Self, Self::Error> {
        let status = Status::deserialize(&fields)?;
        let parts =
            StatusParts::deserialize(&fields["parts"]).unwrap_or_else(|_| status.parts_from_text());
        let evidence = parts.evidence.clone();
        Ok(Self {
            evidence: evidence.unwrap_or_else(|| Evidence::from_status(&status, &parts, &fields)),
            status,
            parts,
            fields,
        })
    }
}

impl WorkerReport {
    /// Says for which process the reporting one stands by, if it does.
    pub fn standby_note(&self) -> Option<String> {
        let active = self.evidence.active_process.as_ref();
        self.evidence.is_standby.then(|| match active {
            Some(process) => format!("stands by for the process {process}"),
            None => "stands by for another process or a command".into(),
        })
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
