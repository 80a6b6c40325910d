//! The statuses of the custom resources. Absent fields are written as `null`, which removes them in a
//! merge patch.

mod report;
mod verification;

use mz_sink_config::ConfigError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::report::{FailedVersion, SinkReport, WorkerState};
pub use self::verification::VerificationStatus;
use crate::grants::Grants;

/// The longest message, in bytes. A component chooses the text of its errors.
const MAX_MESSAGE: usize = 1024;

const ACCEPTED: &str = "Accepted";
const READY: &str = "Ready";
const HEALTHY: &str = "Healthy";
// As kstatus recommends, these two are present only while they are true.
const RECONCILING: &str = "Reconciling";
const STALLED: &str = "Stalled";

/// The reason and the message of a condition.
pub type Cause = (String, String);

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
    StartFailed,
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
    /// `Accepted`, `Ready`, `Healthy`, `Reconciling` or `Stalled`.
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
    /// that spec. `Reconciling`: it is becoming ready. `Stalled`: it needs attention. `Healthy`:
    /// it is up to date and has no warning; the reason is the state that `status` shows.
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
    pub lease: Option<LeaseReference>,
    /// The objects that the sink reads, or `query`.
    source: Option<String>,
    /// The number of stored dead letters, as of the last count.
    pub dead_letters: Option<usize>,
    grants: Option<Grants>,
    pub last_verification: Option<VerificationStatus>,
}

/// The Lease of the pod. This status is current only while that Lease is being renewed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseReference {
    /// The namespace of the pod and its Lease.
    pub namespace: String,
    /// The name of the pod and its Lease.
    pub name: String,
}

/// Whether the tenant can be used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantStatus {
    /// The generation that this status was computed from.
    observed_generation: i64,
    /// `Ready`: the whole spec is in effect. `Stalled`: it is not.
    conditions: Vec<Condition>,
    /// The namespaces that belong to the tenant.
    pub namespaces: Vec<String>,
    /// The Sinks that count towards `spec.sinks`.
    sinks: usize,
}

impl SinkStatus {
    /// The status after `self`. `now` is in RFC 3339 format.
    pub fn next(&self, report: SinkReport, now: &str) -> Self {
        let rejection = report.rejection();
        let is_rejected = rejection
            .as_ref()
            .map(|rejection| rejection.reason != Reason::StartFailed);
        let rejected = rejection.map(Rejection::into_cause);
        let obstacle = rejected.clone().or_else(|| report.obstacle());
        let abnormal = match &report.worker {
            _ if rejected.is_some() => Some(STALLED),
            Some(worker) if worker.stuck.is_some() => Some(STALLED),
            Some(worker) if worker.state == "paused" => None,
            _ => Some(RECONCILING),
        };
        let conditions = Conditions::new(&self.conditions, report.generation, now);
        let mut list = vec![conditions.unless(ACCEPTED, rejected)];
        list.extend(conditions.readiness(obstacle, abnormal));
        let health = match &report.worker {
            Some(worker) => worker.health.clone(),
            None if is_rejected.is_some() => Some(("failed", String::new())),
            None => Some(("behind", String::new())),
        };
        if let Some((state, message)) = health {
            let status = if state == "running" { "True" } else { "False" };
            list.push(conditions.condition(HEALTHY, status, (camel_case(state), message)));
        }
        let last_verification = match &report.worker {
            Some(worker) => worker.verification.clone(),
            None => self.last_verification.clone(),
        };
        let worker = report.worker.unwrap_or_default();
        // A worker's error outlasts a rejection, which ends with the spec.
        let last_error = match &report.desired {
            Err(rejection) => Some(("config".into(), rejection.message.clone())),
            Ok(_) => worker.last_error,
        };
        let last_error = last_error.map(|(code, message)| {
            let message = truncated(message);
            let same = self
                .last_error
                .as_ref()
                .filter(|last_error| last_error.message == message);
            let time = same.map_or(now, |same| &same.time).into();
            LastError {
                code,
                message,
                time,
            }
        });
        let state = match (is_rejected, worker.started, worker.state) {
            (Some(true), None, _) => "rejected".into(),
            (.., state) if state.is_empty() => "starting".into(),
            (.., state) => state,
        };
        Self {
            observed_generation: report.generation,
            conditions: list,
            state: Some(state),
            pod: Some(report.lease.name.clone()),
            sink_id: report.sink_id,
            component: Some(worker.component).filter(|name| !name.is_empty()),
            last_error,
            lease: Some(report.lease),
            source: report.source,
            dead_letters: report.dead_letters.or(self.dead_letters),
            grants: report.grants,
            last_verification,
        }
    }

    /// The status after its pod has stopped without a successor.
    pub fn stopped(&self, now: &str) -> Self {
        let mut status = self.clone();
        let cause = ("Stopped".into(), "no pod runs this sink".into());
        let conditions = Conditions::new(&self.conditions, self.observed_generation, now);
        status
            .conditions
            .retain(|condition| condition.kind == ACCEPTED);
        let readiness = conditions.readiness(Some(cause), Some(STALLED));
        status.conditions.extend(readiness);
        let cause = ("Stopped".into(), String::new());
        status
            .conditions
            .push(conditions.unless(HEALTHY, Some(cause)));
        status.state = Some("stopped".into());
        status.pod = None;
        status.lease = None;
        status
    }

    /// Why the sink needs attention.
    pub fn stalled(&self) -> Option<Cause> {
        let found = self
            .conditions
            .iter()
            .find(|condition| condition.kind == STALLED)?;
        Some((found.reason.clone(), found.message.clone()))
    }

    /// Whether this generation of the spec was rejected.
    pub fn rejects(&self, generation: i64) -> bool {
        let is_rejection =
            |condition: &Condition| condition.kind == ACCEPTED && condition.status == "False";
        self.observed_generation == generation && self.conditions.iter().any(is_rejection)
    }

    /// `None` if `next` is the same.
    pub fn difference(&self, next: &Self) -> Option<Urgency> {
        let outline = |status: &Self| {
            let mut outline = status.clone();
            for condition in &mut outline.conditions {
                condition.message.clear();
            }
            // Nothing waits for it, and an older CRD prunes it.
            outline.last_verification = None;
            // The CRD of 0.1.2 prunes these fields, so they would differ after every write.
            if self.lease.is_none() {
                outline.lease = None;
                outline.source = None;
                outline.dead_letters = None;
                outline.grants = None;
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
        let conditions = Conditions::new(&self.conditions, generation, now);
        Self {
            observed_generation: generation,
            conditions: conditions.readiness(cause, Some(STALLED)),
            namespaces,
            sinks,
        }
    }
}

impl Rejection {
    fn into_cause(self) -> Cause {
        (format!("{:?}", self.reason), self.message)
    }
}

/// Builds the conditions that follow `previous`.
struct Conditions<'a> {
    previous: &'a [Condition],
    generation: i64,
    now: &'a str,
}

impl<'a> Conditions<'a> {
    fn new(previous: &'a [Condition], generation: i64, now: &'a str) -> Self {
        Self {
            previous,
            generation,
            now,
        }
    }

    /// `Ready`, and while there is an `obstacle`, the `abnormal` condition with the same cause.
    fn readiness(&self, obstacle: Option<Cause>, abnormal: Option<&str>) -> Vec<Condition> {
        let ready = self.unless(READY, obstacle.clone());
        let abnormal = abnormal.zip(obstacle);
        let abnormal = abnormal.map(|(kind, cause)| self.condition(kind, "True", cause));
        [ready].into_iter().chain(abnormal).collect()
    }

    /// A condition that is true unless there is a `cause`.
    fn unless(&self, kind: &str, cause: Option<Cause>) -> Condition {
        match cause {
            Some(cause) => self.condition(kind, "False", cause),
            None => self.condition(kind, "True", (kind.into(), String::new())),
        }
    }

    fn condition(&self, kind: &str, status: &str, (reason, message): Cause) -> Condition {
        let mut previous = self.previous.iter();
        let same = previous.find(|condition| condition.kind == kind && condition.status == status);
        Condition {
            kind: kind.into(),
            status: status.into(),
            reason,
            message: truncated(message),
            observed_generation: self.generation,
            last_transition_time: same
                .map_or(self.now, |condition| &condition.last_transition_time)
                .into(),
        }
    }
}

fn truncated(mut message: String) -> String {
    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
    message
}

pub fn camel_case(kebab: &str) -> String {
    let words = kebab.split('-').filter_map(|word| word.split_at_checked(1));
    words
        .map(|(first, rest)| first.to_uppercase() + rest)
        .collect()
}

#[cfg(test)]
mod tests;

/// How much a status differs from the stored one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// In something that `kubectl wait` or another pod may be waiting for.
    Transition,
    /// Only in messages, which can change with every retry.
    Detail,
}

/// Leaves out the file and the line, which the author of a resource has never seen.
pub(crate) fn invalid_spec(error: &ConfigError) -> Rejection {
    let message = match error {
        ConfigError::Field { field, message, .. } => {
            format!("spec.{field}: {message}")
        }
        ConfigError::Syntax { message, .. } | ConfigError::Refused { message, .. } => {
            message.to_string()
        }
        other => other.to_string(),
    };
    Rejection::new(Reason::InvalidSpec, message)
}
