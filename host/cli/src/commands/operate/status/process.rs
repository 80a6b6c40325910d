//! Finds out whether the process that runs a sink is working at this moment.

use std::path::PathBuf;

use mz_sink_admin::Status;
use mz_sink_health::verdict::Process;
use mz_sink_runtime::last_run::LastRun;

use crate::commands::remote;

/// Returns the report of the sink's worker on this machine, and the current version of `run`.
///
/// A process that has just frozen still looks healthy in its record, and to its standby. Without a
/// response from the process itself, this therefore waits for its next heartbeat.
pub(super) async fn observe(
    sink_id: &str,
    target: &str,
    socket: Option<PathBuf>,
    run: Option<LastRun>,
) -> (Option<Status>, Option<LastRun>) {
    let mut worker = remote::worker_report(sink_id, target, socket).await;
    let is_active = (worker.as_ref()).is_some_and(|report| !report.parts.evidence.is_standby);
    if is_active {
        return (worker, run);
    }
    let Some(run) = run.clone() else {
        return (worker, run);
    };
    let run = run.after_next_heartbeat().await;
    if let Some(standby) = worker.as_mut().filter(|worker| worker.epoch < run.epoch) {
        match run.process() {
            Process::Unresponsive => standby.parts.evidence.facts.process = Process::Unresponsive,
            Process::Killed => standby.parts.evidence.facts.process = Process::Exited,
            _ => {}
        }
    }
    (worker, Some(run))
}
