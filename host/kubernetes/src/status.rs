//! The statuses of the custom resources. Absent fields are written as `null`, which removes them in a
//! merge patch.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::throttle::Urgency;

/// The longest message, in bytes. A component chooses the text of its errors.
const MAX_MESSAGE: usize = 1024;

const ACCEPTED: &str = "Accepted";
const READY: &str = "Ready";

/// Why a resource's spec is not in effect. The names are the reasons of its conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    InvalidSpec,
    SecretNotFound,
    StateNotShared,
    NamespaceConflict,
    NoTenant,
    TenantNotReady,
    DuplicateId,
    QuotaExceeded,
    UpdateFailed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub reason: Reason,
    pub message: String,
}

impl Rejection {
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }
}

/// An aspect of the resource's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// `Accepted` or `Ready`.
    #[serde(rename = "type")]
    kind: String,
    /// `True` or `False`.
    status: String,
    /// A machine-readable reason.
    reason: String,
    /// A human-readable explanation, with the next step.
    message: String,
    /// The generation that the condition was computed from.
    observed_generation: i64,
    /// When `status` last changed.
    last_transition_time: String,
}

/// The most recent error. The sink may have recovered since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastError {
    /// One of the program's error codes.
    code: String,
    /// What happened.
    message: String,
    /// When it was first reported.
    time: String,
}

/// What the sink's pod last reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SinkStatus {
    /// The generation that this status was computed from.
    observed_generation: i64,
    /// `Accepted`: the spec is in effect. `Ready`: the sink is keeping the target up to date with
    /// that spec.
    conditions: Vec<Condition>,
    /// `waiting`, `starting`, `queued`, `snapshot`, `running`, `standing-by`, `paused`, `restarting`, `failed`,
    /// `finished`, `rejected` or `stopped`.
    pub state: Option<String>,
    /// The pod that is responsible for the sink.
    pub pod: Option<String>,
    /// The id of the sink in its target, its checkpoint and its dead letters.
    pub sink_id: Option<String>,
    /// The component's name and version.
    component: Option<String>,
    last_error: Option<LastError>,
}

/// Whether the tenant can be used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantStatus {
    /// The generation that this status was computed from.
    observed_generation: i64,
    /// `Ready`: the whole spec is in effect.
    conditions: Vec<Condition>,
    /// The namespaces that belong to the tenant.
    pub namespaces: Vec<String>,
    /// The Sinks that count towards `spec.sinks`.
    sinks: usize,
}

/// What the supervisor knows about a sink.
#[derive(Clone, Debug, Default)]
pub struct WorkerState {
    pub state: String,
    pub is_ready: bool,
    /// The code and the explanation.
    pub stuck: Option<(String, String)>,
    /// The code and the message.
    pub last_error: Option<(String, String)>,
    pub component: String,
    /// The version of its latest worker.
    pub started: Option<u64>,
    pub failed: Option<FailedVersion>,
}

/// Why a version of a sink failed.
#[derive(Clone, Debug)]
pub struct FailedVersion {
    pub content: u64,
    pub code: String,
    pub message: String,
}

/// Everything that a sink's status is made of.
pub struct SinkReport<'a> {
    pub generation: i64,
    pub pod: &'a str,
    /// Set if the sink is admitted.
    pub sink_id: Option<String>,
    /// The version that its spec describes.
    pub desired: Result<u64, Rejection>,
    pub worker: Option<WorkerState>,
}

impl SinkReport<'_> {
    /// A component checks its settings only when it starts, so a valid spec can still fail.
    fn rejection(&self) -> Option<Rejection> {
        let desired = match &self.desired {
            Ok(desired) => *desired,
            Err(rejection) => return Some(rejection.clone()),
        };
        let WorkerState {
            started, failed, ..
        } = self.worker.as_ref()?;
        let failed = failed.as_ref().filter(|it| it.content == desired)?;
        let reason = match started {
            Some(started) if *started != desired => Reason::UpdateFailed,
            None if failed.code == "config" => Reason::InvalidSpec,
            _ => return None,
        };
        Some(Rejection::new(reason, &failed.message))
    }

    /// Why an accepted sink is not ready, as a reason and a message.
    fn obstacle(&self) -> Option<(String, String)> {
        let Some(worker) = &self.worker else {
            return Some(("Starting".into(), String::new()));
        };
        if worker.is_ready {
            let is_current = worker.started == self.desired.as_ref().ok().copied();
            let message = "the previous version runs until the new one is loaded";
            return (!is_current).then(|| ("Updating".into(), message.into()));
        }
        let has_failed = matches!(&*worker.state, "failed" | "restarting");
        let (word, message) = match (&worker.last_error, &worker.stuck) {
            (Some((_, message)), _) if has_failed => (&worker.state, message.as_str()),
            (_, Some((code, message))) => (code, message.as_str()),
            _ => (&worker.state, ""),
        };
        Some((camel_case(word), message.into()))
    }
}

impl SinkStatus {
    /// The status after `self`. `now` is in RFC 3339 format.
    pub fn next(&self, report: SinkReport<'_>, now: &str) -> Self {
        let rejected = report.rejection().map(Rejection::into_cause);
        let obstacle = rejected.clone().or_else(|| report.obstacle());
        let condition = |kind, cause| next(&self.conditions, kind, cause, report.generation, now);
        let worker = report.worker.unwrap_or_default();
        // A worker's error outlasts a rejection, which ends with the spec.
        let last_error = match &report.desired {
            Err(rejection) => Some(("config".into(), rejection.message.clone())),
            Ok(_) => worker.last_error,
        };
        let last_error = last_error.map(|(code, message)| {
            let message = truncated(message);
            let same = self.last_error.as_ref().filter(|it| it.message == message);
            let time = same.map_or(now, |same| &same.time).into();
            LastError {
                code,
                message,
                time,
            }
        });
        let state = match (&rejected, worker.started, worker.state) {
            (Some(_), None, _) => "rejected".into(),
            (.., state) if state.is_empty() => "starting".into(),
            (.., state) => state,
        };
        Self {
            observed_generation: report.generation,
            conditions: vec![condition(ACCEPTED, rejected), condition(READY, obstacle)],
            state: Some(state),
            pod: Some(report.pod.into()),
            sink_id: report.sink_id,
            component: Some(worker.component).filter(|name| !name.is_empty()),
            last_error,
        }
    }

    /// The status after its pod has stopped without a successor.
    pub fn stopped(&self, now: &str) -> Self {
        let mut status = self.clone();
        let cause = ("Stopped".into(), "no pod runs this sink".into());
        let generation = self.observed_generation;
        status.conditions.retain(|it| it.kind != READY);
        let ready = next(&self.conditions, READY, Some(cause), generation, now);
        status.conditions.push(ready);
        status.state = Some("stopped".into());
        status.pod = None;
        status
    }

    /// Whether this generation of the spec was rejected.
    pub fn rejects(&self, generation: i64) -> bool {
        let is_rejection = |it: &Condition| it.kind == ACCEPTED && it.status == "False";
        self.observed_generation == generation && self.conditions.iter().any(is_rejection)
    }

    /// `None` if `next` is the same.
    pub fn difference(&self, next: &Self) -> Option<Urgency> {
        let outline = |status: &Self| {
            let mut outline = status.clone();
            for condition in &mut outline.conditions {
                condition.message.clear();
            }
            (outline.last_error.take().is_some(), outline)
        };
        if self == next {
            None
        } else if outline(self) == outline(next) {
            Some(Urgency::Detail)
        } else {
            Some(Urgency::Transition)
        }
    }
}

impl TenantStatus {
    /// The status after `self`. `now` is in RFC 3339 format.
    pub fn next(
        &self,
        generation: i64,
        rejection: Option<Rejection>,
        (namespaces, sinks): (Vec<String>, usize),
        now: &str,
    ) -> Self {
        let cause = rejection.map(Rejection::into_cause);
        Self {
            observed_generation: generation,
            conditions: vec![next(&self.conditions, READY, cause, generation, now)],
            namespaces,
            sinks,
        }
    }
}

impl Rejection {
    fn into_cause(self) -> (String, String) {
        (format!("{:?}", self.reason), self.message)
    }
}

/// A condition that is true unless there is a `cause`: a reason and a message.
fn next(
    previous: &[Condition],
    kind: &str,
    cause: Option<(String, String)>,
    generation: i64,
    now: &str,
) -> Condition {
    let status = if cause.is_none() { "True" } else { "False" };
    let (reason, message) = cause.unwrap_or_else(|| (kind.into(), String::new()));
    let mut previous = previous.iter();
    let same = previous.find(|it| it.kind == kind && it.status == status);
    Condition {
        kind: kind.into(),
        status: status.into(),
        reason,
        message: truncated(message),
        observed_generation: generation,
        last_transition_time: same.map_or(now, |it| &it.last_transition_time).into(),
    }
}

fn truncated(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
    message
}

fn camel_case(kebab: &str) -> String {
    let words = kebab.split('-').filter_map(|word| word.split_at_checked(1));
    words
        .map(|(first, rest)| first.to_uppercase() + rest)
        .collect()
}

#[cfg(test)]
mod tests;
