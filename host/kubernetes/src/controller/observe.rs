//! Compares the supervisor's sinks with their resources: passes on requests, and writes statuses.

use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use mz_sink_admin::health::Evidence;
use mz_sink_admin::{Record, Status};
use serde_json::{Value, json};

use super::handover::Attempt;
use super::{Controller, LocalSink, record};
use crate::admission;
use crate::api::Kind;
use crate::cluster::SinkResource;
use crate::placement::Role;
use crate::reporter::StatusWrite;
use crate::status::{
    FailedVersion, LeaseReference, SinkReport, SinkStatus, Urgency, VerificationStatus, WorkerState,
};

/// How long after an error a starting sink counts as failing. It must exceed the time between passes.
const RECENT_ERROR: Duration = Duration::from_secs(5);

/// How long a fenced owner waits before it takes the sink back, for its watches to catch up.
const RECLAIM_AFTER: Duration = Duration::from_secs(1);

/// How often the workers' events are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn now_rfc3339() -> String {
    format!("{:.0}", Timestamp::now())
}

/// The status of a valid `Sink` whose current version is the one that `record` runs.
pub fn sink_status(record: &Record) -> Value {
    let rollout = record.rollout();
    let failed = rollout.failed.as_ref().map(|(content, _)| *content);
    let content = rollout
        .started
        .map(|started| started.content)
        .or(failed)
        .unwrap_or_default();
    let status = Status::of(record);
    let mut worker = worker_state(&mut None, record, status, Some(content), &str::to_owned);
    worker.verification = VerificationStatus::of(record, None);
    let report = SinkReport {
        generation: 1,
        lease: LeaseReference::default(),
        sink_id: Some(record.sink_id.clone()),
        desired: Ok(content),
        worker: Some(worker),
        source: None,
        dead_letters: None,
        grants: None,
    };
    json!(SinkStatus::default().next(report, &now_rfc3339()))
}

impl Controller {
    /// Forwards the workers' events.
    pub(super) fn poll_workers(&mut self) {
        if self.polled.elapsed() < POLL_INTERVAL {
            return;
        }
        self.polled = Instant::now();
        let is_alone = !self.has_successor();
        for (key, local) in &mut self.sinks {
            let Ok(name) = &local.admission else {
                continue;
            };
            let Some(sink) = self.cluster.sinks.get(key) else {
                continue;
            };
            let Some(record) = record(&self.fleet, name) else {
                continue;
            };
            if local.role != Role::Owner && !is_alone {
                continue;
            }
            for event in local.events.of_worker(&record, self.polled) {
                self.reporter.events.send(key, &sink.metadata, event);
            }
        }
    }

    pub(super) fn observe(&mut self) {
        let is_alone = !self.has_successor();
        let is_current = self.cluster.members.is_current(Instant::now());
        let now = now_rfc3339();
        let mut writes = Vec::new();
        for (key, local) in &mut self.sinks {
            let Some(sink) = self.cluster.sinks.get(key) else {
                continue;
            };
            let name = local.admission.as_ref().ok().cloned();
            let record = name.as_ref().and_then(|name| record(&self.fleet, name));
            if let Some(record) = &record {
                let details = || sink.pause.clone().unwrap_or_default();
                record.pause(local.assigned.is_paused.then(details));
            }
            // While it waits for a successor, a pod applies no new spec, but its statuses stay true.
            let is_last_owner =
                is_alone && sink.status.pod.as_ref() == Some(&self.pod) && local.spec == sink.spec;
            if !(local.role == Role::Owner || is_last_owner) || !is_current {
                continue;
            }
            let desired = match &local.admission {
                Ok(name) => self.validation.sinks.get(name).cloned(),
                Err(rejection) => Some(Err(rejection.clone())),
            };
            let Some(desired) = desired else { continue };
            let mut worker = None;
            let dead_letters = record.as_ref().and_then(|record| record.dead_letters());
            let mut has_taken_over = name.is_none();
            let mut is_overdue = false;
            if let Some((name, record)) = name.as_ref().zip(record) {
                let status = Status::of(&record);
                self.needs_plan |= local.role == Role::Owner && local.steer(sink, &record, &status);
                // A sink that can run on neither pod must not delay a drain.
                let has_failed_twice = status.state == "failed"
                    && matches!(sink.status.state.as_deref(), Some("failed" | "rejected"));
                has_taken_over = has_failed_twice || needs_no_predecessor(&record, &status);
                let attempt = attempt(&record, &status);
                let limit = self.drain_timeout;
                is_overdue = local.handover.is_overdue(attempt, limit, Instant::now());
                let clean = |message: &str| self.assignment.without_paths(name, message);
                let content = desired.as_ref().ok().copied();
                let previous = sink.status.last_verification.as_ref();
                worker = Some(WorkerState {
                    verification: VerificationStatus::of(&record, previous),
                    ..worker_state(&mut local.failed, &record, status, content, &clean)
                });
            }
            // Writing the status makes the previous pod release the sink and its history.
            let previous = sink.status.pod.as_deref().filter(|pod| *pod != self.pod);
            let is_handover = previous.is_some_and(|pod| self.cluster.members.contains(pod));
            if is_handover && !has_taken_over && desired.is_ok() && !is_overdue {
                continue;
            }
            let report = SinkReport {
                generation: sink.metadata.generation,
                lease: LeaseReference {
                    namespace: self.reporter.api.namespace.clone(),
                    name: self.pod.clone(),
                },
                sink_id: name.as_ref().map(admission::sink_id),
                desired,
                worker,
                source: local.source.clone(),
                dead_letters: dead_letters.map(|count| count.stored),
                grants: name.and_then(|name| self.validation.grants.get(&name.tenant).cloned()),
            };
            let status = sink.status.next(report, &now);
            for event in local
                .events
                .of_status(&sink.status, &status, is_handover, Instant::now())
            {
                self.reporter.events.send(key, &sink.metadata, event);
            }
            if let Some(urgency) = sink.status.difference(&status) {
                let write = StatusWrite::new(Kind::Sink, &sink.metadata, &status);
                writes.push((key.clone(), urgency, write));
            }
        }
        if is_current {
            for (name, summary) in self.tenants.iter() {
                let Some(tenant) = self.cluster.tenants.get(name) else {
                    continue;
                };
                let rejection = self.validation.tenants.get(name);
                let status = tenant.status.next(
                    tenant.metadata.generation,
                    rejection.or(summary.conflict.as_ref()).cloned(),
                    (summary.namespaces.clone(), summary.sinks),
                    &now,
                );
                if status != tenant.status {
                    let write = StatusWrite::new(Kind::Tenant, &tenant.metadata, &status);
                    writes.push(((String::new(), name.clone()), Urgency::Transition, write));
                }
            }
        }
        self.reporter.write(writes);
    }

    /// After the last pod has stopped its sinks, keeps their statuses from saying that they run.
    /// Returns whether any still does.
    pub(super) fn report_stopped(&mut self) -> bool {
        if self.has_successor() || !self.cluster.members.is_current(Instant::now()) {
            return false;
        }
        let now = now_rfc3339();
        let sinks = self.cluster.sinks.iter();
        let writes: Vec<_> = sinks
            .filter(|(_, sink)| sink.status.pod.as_ref() == Some(&self.pod))
            .map(|(key, sink)| {
                let write =
                    StatusWrite::new(Kind::Sink, &sink.metadata, &sink.status.stopped(&now));
                (key.clone(), Urgency::Transition, write)
            })
            .collect();
        let has_any = !writes.is_empty();
        self.reporter.write(writes);
        has_any
    }
}

impl LocalSink {
    /// Restarts the sink if its annotation has changed, and takes it back if another pod has fenced
    /// it. Returns whether the assignment has changed.
    fn steer(&mut self, sink: &SinkResource, record: &Record, status: &Status) -> bool {
        if self.restart != sink.restart {
            self.restart.clone_from(&sink.restart);
            if self.restart.is_some() {
                record.restart();
            }
        }
        // Once for each epoch: a worker also stands by for a command, and must keep waiting for that.
        let reclaims = status.state == "standing-by"
            && Duration::from_millis(status.state_for_ms) >= RECLAIM_AFTER
            && self.reclaimed_after != Some(status.epoch);
        if reclaims {
            self.reclaimed_after = Some(status.epoch);
            self.assigned.takeovers += 1;
        }
        reclaims
    }
}

/// Also updates `failed`, the last failure of a desired version.
fn worker_state(
    failed: &mut Option<FailedVersion>,
    record: &Record,
    status: Status,
    desired: Option<u64>,
    clean: &dyn Fn(&str) -> String,
) -> WorkerState {
    let rollout = record.rollout();
    let evidence = Evidence::of(record);
    let health = evidence.health(&evidence.verdict(), &record.audience());
    // The messages of the other states change with every row of a snapshot.
    let state = evidence.verdict().state.name();
    let is_explained = matches!(state, "degraded" | "stuck" | "failed");
    let message = is_explained.then(|| clean(&health.reason.summary));
    if let Some((content, problem)) = rollout.failed.filter(|failed| Some(failed.0) == desired) {
        *failed = Some(FailedVersion {
            content,
            message: clean(&problem.detail),
            code: problem.code,
        });
    }
    WorkerState {
        health: Some((state, message.unwrap_or_default())),
        state: status.state,
        is_ready: status.is_ready,
        has_frontier: status.frontier.is_some(),
        stuck: status.stuck.map(|stuck| (stuck.code, clean(&stuck.text))),
        last_error: status
            .last_error
            .map(|last_error| (last_error.code, clean(&last_error.text))),
        component: status.component,
        started: rollout.started.map(|started| started.content),
        failed: failed.clone(),
        verification: None,
    }
}

fn attempt(record: &Record, status: &Status) -> Attempt {
    let error = record.progress.last_error();
    Attempt {
        is_failing: matches!(&*status.state, "failed" | "rejected")
            || error.is_some_and(|error| error.ago < RECENT_ERROR),
        has_claimed: status.epoch.is_some(),
    }
}

/// Whether the sink no longer depends on the history that its previous pod holds.
fn needs_no_predecessor(record: &Record, status: &Status) -> bool {
    match &*status.state {
        // The state changes when the subscription is sent, which is too early.
        "running" => {
            let progress = record.progress.snapshot();
            progress.batches > 0 || progress.read > progress.committed
        }
        "snapshot" | "paused" | "finished" => true,
        _ => false,
    }
}
