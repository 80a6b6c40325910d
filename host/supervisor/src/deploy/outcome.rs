//! Waits until the supervisor has acted on a changed file.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_admin::recovery::ActionError;
use mz_sink_admin::{Fleet, Name, Problem, Record, Status};
use mz_sink_config::tenants::TenantSink;
use mz_sink_health::Activity;
use mz_sink_message::{Audience, Form, Part, command};
use mz_sink_runtime::Failure;
use mz_sink_runtime::escape::one_line;
use tokio::time::{Instant, sleep};

use crate::lifecycle::{PROBATION, PROBATION_RETRIES};
use crate::names::sink_name;
use crate::versions::Versions;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the remedy of a failed start is a snapshot.
pub(super) fn advises_snapshot(cause: &Failure) -> bool {
    let mut parts = cause.message().parts();
    parts.any(|part| matches!(part, Part::Command { name, .. } if *name == "resnapshot"))
}

/// The error of a first deployment that stays, because it needs a snapshot.
pub(super) fn kept(cause: Failure) -> Failure {
    let summary = "the sink was deployed, but has stopped: ";
    let problem = cause.map_message(|message| message.without_remedy().below(summary));
    problem.advise_with(
        "To start it with a snapshot, run {} (which needs the operator or a recovery token), or \
         else run {}",
        ["resnapshot", "remove"].map(command),
    )
}

/// The error of a deployment, after `undone` has happened to the sink.
pub(super) fn rolled_back(cause: &Failure, undone: &str, is_rollback: bool) -> Failure {
    let message = cause.message().clone();
    let code = format!(" ({})", cause.code());
    let message = if advises_snapshot(cause) {
        // After the rollback, that remedy would take a snapshot of the previous version.
        let problem = message.without_remedy().append(code);
        if is_rollback {
            problem.advise_with(
                "To roll back with a snapshot, run {}, {}, {} (which needs the operator or a \
                 recovery token) and {}",
                ["pause", "rollback", "resnapshot", "resume"].map(command),
            )
        } else {
            problem.advise_with(
                "To keep such a change, run {}, deploy again, and run {} (which needs the \
                 operator or a recovery token) and {}",
                ["pause", "resnapshot", "resume"].map(command),
            )
        }
    } else {
        message.append(code)
    };
    let summary = format!("the sink failed to start, so {undone}: ");
    Failure::failed("rolled-back", message.below(summary))
}

/// The response, worded for the tenant of the sink `name`.
pub(super) fn response(error: &Failure, name: &Name) -> ActionError {
    let audience = Audience::of_named(Form::Tenant, &name.to_string());
    let problem = Problem::conflict(error.code(), one_line(&error.message().text(&audience)));
    ActionError::new(problem, error.message().with_settings_for(&audience))
}

/// Succeeds at the first commit of `sink`, or if it has claimed its checkpoint and had no error by the
/// deadline, as in a large snapshot.
pub(super) async fn started(fleet: &Fleet, name: &Name, sink: &TenantSink) -> Result<(), Failure> {
    if !sink.enabled {
        return Ok(());
    }
    // A target that hangs is an error only once a request has timed out.
    let patience = PROBATION.saturating_add(sink.config.limits.http_timeout.min(5 * PROBATION));
    let deadline = Instant::now() + patience;
    loop {
        let is_late = Instant::now() >= deadline;
        let record = fleet.get(name);
        if let Some(outcome) = record.and_then(|record| judge(&record, sink.content, is_late)) {
            return outcome;
        }
        if is_late {
            let text = format!(
                "it did not start within {patience:?}: a server is not responding, or other sinks \
                 have exhausted the `sinks` or `sessions` limit"
            );
            return Err(Failure::failed("no-commit", text));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn judge(record: &Record, content: u64, is_late: bool) -> Option<Result<(), Failure>> {
    let rollout = record.rollout();
    let progress = record.progress.snapshot();
    let started = rollout.started.filter(|started| started.content == content);
    if started.is_some_and(|started| progress.batches > started.commits) {
        return Some(Ok(()));
    }
    if let Some((_, problem)) = rollout.failed.filter(|(failed, _)| *failed == content) {
        return Some(Err(Failure::failed(&problem.code, rollout.failure)));
    }
    if record.wish().is_paused {
        // Otherwise a `resume` right after this deployment could start the previous version.
        return record.is_paused_with(content).then_some(Ok(()));
    }
    let started = started?;
    let retries = progress.retries.saturating_sub(started.retries);
    if retries >= PROBATION_RETRIES || is_late && retries > 0 {
        let (error, message) = record.progress.last_message()?;
        return Some(Err(Failure::failed(&error.code, message)));
    }
    let has_claimed = progress.epoch != started.epoch;
    let is_waiting = matches!(
        progress.seen.activity,
        Activity::StandingBy | Activity::Paused
    );
    (is_late && has_claimed || is_waiting).then_some(Ok(()))
}

/// Waits until the supervisor has dropped `sink` for the restored version, and no worker runs it.
/// Otherwise the next command could start it again, or inherit its failures.
pub(super) async fn replaced(fleet: &Fleet, versions: &Versions, name: &Name, sink: &TenantSink) {
    let runs_it = |record: Arc<Record>| {
        let started = record.rollout().started;
        record.has_worker() && started.is_some_and(|started| started.content == sink.content)
    };
    let own = sink_name(name);
    let remains = || versions.is_applied(&own, sink) || fleet.get(name).is_some_and(runs_it);
    let deadline = Instant::now() + PROBATION;
    while remains() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

/// What a sink does after [`started`] has succeeded, as the end of a sentence.
pub(super) fn describe(fleet: &Fleet, name: &Name, sink: &TenantSink) -> String {
    let record = if sink.enabled { fleet.get(name) } else { None };
    match record {
        None => ", and disabled by `enabled = false`".into(),
        Some(record) if record.wish().is_paused => {
            ", but not started: it is paused until `resume`".into()
        }
        Some(record) => match Status::of(&record) {
            now if now.state == "running" && now.changes_committed == record.rollout().rows => {
                "; its state is `running`, but this version has not written a row yet".into()
            }
            status => format!("; its state is `{}`", status.state),
        },
    }
}

/// Whether the sink's worker has stopped within [`PROBATION`].
pub(super) async fn stopped(fleet: &Fleet, name: &Name, reload: &tokio::sync::Notify) -> bool {
    let deadline = Instant::now() + PROBATION;
    while fleet.get(name).is_some() {
        if Instant::now() >= deadline {
            return false;
        }
        // A stopped sink is forgotten at the next read.
        reload.notify_one();
        sleep(10 * POLL_INTERVAL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use mz_sink_message::Message;

    use super::*;

    #[test]
    fn a_worker_that_never_reaches_its_target_has_not_started() {
        let record = Record::new("acme/a".parse().expect("a name"), "acme.a".into(), false);
        record.rollout_started(1);
        assert!(judge(&record, 1, true).is_none());
        record.rollout_failed(2, "other", "of another configuration");
        assert!(judge(&record, 1, true).is_none());
        record.rollout_failed(1, "own", "of this one");
        let error = judge(&record, 1, false).unwrap().unwrap_err();
        assert_eq!((error.code(), error.text()), ("own", "of this one"));
    }

    #[test]
    fn advice_to_take_a_snapshot_is_found_and_removed() {
        let record = Record::new("acme/a".parse().expect("a name"), "acme.a".into(), false);
        let message = Message::new("it changed").advise_with("run {}", [command("resnapshot")]);
        record.rollout_failed_with(1, "own", "any text", message);
        let error = judge(&record, 1, false).unwrap().unwrap_err();
        let text = rolled_back(&error, "it was removed", false).to_string();
        assert!(
            text.contains(": it changed (own). To keep such a change"),
            "{text}"
        );
    }
}
