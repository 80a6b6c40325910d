//! What a sink's status is made of, and why a sink is not accepted or not ready.

use super::{Cause, LeaseReference, Reason, Rejection, VerificationStatus, camel_case};
use crate::grants::Grants;

/// Errors that show that a spec cannot work with its tenant's grants or its objects.
const SPEC_ERRORS: [&str; 11] = [
    "bad-query",
    "component",
    "component-limit",
    "config",
    "configuration-changed",
    "grants",
    "no-key",
    "not-durable",
    "sessions",
    "short-retention",
    "up-to-passed",
];

/// Errors that show this only if the sink has never committed anything.
const FIRST_START_ERRORS: [&str; 3] = ["catalog", "sink-limit", "sink-permanent"];

/// What the supervisor knows about a sink.
#[derive(Clone, Debug, Default)]
pub struct WorkerState {
    /// The state of the verdict on the sink's health, and its explanation.
    pub health: Option<(&'static str, String)>,
    pub state: String,
    pub is_ready: bool,
    /// Whether anything is known to be committed.
    pub has_frontier: bool,
    /// The code and the explanation.
    pub stuck: Option<(String, String)>,
    /// The code and the message.
    pub last_error: Option<(String, String)>,
    pub component: String,
    /// The version of its latest worker.
    pub started: Option<u64>,
    pub failed: Option<FailedVersion>,
    pub verification: Option<VerificationStatus>,
}

impl WorkerState {
    fn has_failed(&self) -> bool {
        matches!(&*self.state, "failed" | "restarting")
    }

    /// Whether its last failure, which had this code, keeps it from ever starting.
    fn cannot_start(&self, code: &str) -> bool {
        if self.has_frontier {
            return self.has_failed() && SPEC_ERRORS.contains(&code);
        }
        // Another attempt proves nothing until it gets further.
        let is_down = self.has_failed() || matches!(&*self.state, "waiting" | "starting");
        is_down && (SPEC_ERRORS.contains(&code) || FIRST_START_ERRORS.contains(&code))
    }
}

/// Why a version of a sink failed.
#[derive(Clone, Debug)]
pub struct FailedVersion {
    pub content: u64,
    pub code: String,
    pub message: String,
}

/// Everything that a sink's status is made of.
pub struct SinkReport {
    pub generation: i64,
    /// The Lease of the reporting pod.
    pub lease: LeaseReference,
    /// Set if the sink is admitted.
    pub sink_id: Option<String>,
    /// The version that its spec describes.
    pub desired: Result<u64, Rejection>,
    pub worker: Option<WorkerState>,
    pub source: Option<String>,
    /// `None` until this pod has counted them.
    pub dead_letters: Option<usize>,
    pub grants: Option<Grants>,
}

impl SinkReport {
    /// A component checks its settings only when it starts, so a valid spec can still fail.
    pub(super) fn rejection(&self) -> Option<Rejection> {
        let desired = match &self.desired {
            Ok(desired) => *desired,
            Err(rejection) => return Some(rejection.clone()),
        };
        let worker = self.worker.as_ref()?;
        let failed = worker
            .failed
            .as_ref()
            .filter(|failed| failed.content == desired)?;
        let reason = match worker.started {
            Some(started) if started != desired => Reason::UpdateFailed,
            None if failed.code == "config" => Reason::InvalidSpec,
            _ if worker.cannot_start(&failed.code) => Reason::StartFailed,
            _ => return None,
        };
        Some(Rejection::new(reason, &failed.message))
    }

    /// Why an accepted sink is not ready.
    pub(super) fn obstacle(&self) -> Option<Cause> {
        let Some(worker) = &self.worker else {
            return Some(("Starting".into(), String::new()));
        };
        if worker.is_ready {
            let is_current = worker.started == self.desired.as_ref().ok().copied();
            let message = "the previous version runs until the new one is loaded";
            return (!is_current).then(|| ("Updating".into(), message.into()));
        }
        let (word, message) = match (&worker.last_error, &worker.stuck) {
            (_, Some((code, message))) if code == "history-lost" => (code, message.as_str()),
            (Some((_, message)), _) if worker.has_failed() => (&worker.state, message.as_str()),
            (_, Some((code, message))) => (code, message.as_str()),
            _ => (&worker.state, ""),
        };
        Some((camel_case(word), message.into()))
    }
}
