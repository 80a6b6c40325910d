//! The last verification in a sink's status, which is also how it reaches the sink's next pod.

use k8s_openapi::jiff::Timestamp;
use mz_sink_admin::{LastVerification, Record};
use mz_sink_compare::verification::Verification;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of the sink's last comparison of its target with its views.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VerificationStatus {
    /// `matches`, `repaired`, `differs`, `failed` or `skipped`.
    result: String,
    /// When it ended.
    time: String,
    /// A human-readable explanation, with the next step.
    message: String,
    /// Keys that the target is known to lack.
    missing: u64,
    /// Keys that only the target has.
    extra: u64,
    /// Keys with other values in the target.
    different: u64,
    /// The rows that the repair wrote.
    repaired: u64,
    /// The error code of a failure.
    error: Option<String>,
}

impl VerificationStatus {
    /// The sink's result. A sink that has none takes `previous`, unless it makes no comparisons.
    pub fn of(record: &Record, previous: Option<&Self>) -> Option<Self> {
        if let Some(last) = previous.and_then(Self::parse) {
            record.progress.inherit_verification(last);
        }
        let last = LastVerification::of(record)?;
        let time = Timestamp::from_millisecond(last.time.try_into().ok()?).ok()?;
        Some(Self {
            message: last.text,
            result: last.result,
            time: format!("{time:.3}"),
            missing: last.missing,
            extra: last.extra,
            different: last.different,
            repaired: last.repaired,
            error: last.error,
        })
    }

    fn parse(&self) -> Option<Verification> {
        let time: Timestamp = self.time.parse().ok()?;
        Some(Verification {
            verdict: serde_json::from_value(self.result.as_str().into()).ok()?,
            time: time.as_millisecond().try_into().ok()?,
            missing: self.missing,
            extra: self.extra,
            different: self.different,
            repaired: self.repaired,
            error: self.error.clone(),
            ..Verification::default()
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_next_pod_keeps_the_result_until_verification_is_turned_off() {
        let previous = VerificationStatus {
            result: "repaired".into(),
            time: "2026-01-01T00:00:00.250Z".into(),
            message: "repaired 2 rows in the target".into(),
            repaired: 2,
            ..VerificationStatus::default()
        };
        let record = Record::new("acme/orders".parse().unwrap(), "acme.orders".into(), false);
        let next = || VerificationStatus::of(&record, Some(&previous));
        assert_eq!(next().as_ref(), Some(&previous));
        record.progress.enable_verification(false);
        assert_eq!(next(), None);
    }
}
