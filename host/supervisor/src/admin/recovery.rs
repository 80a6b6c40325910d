//! Runs the admin API's recovery commands beside a sink's worker.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_admin::recovery::{
    Command, CommandError, DeadLetterSummary, MAX_DIFFERENCES, RepairReport, ReplayReport,
    VERIFY_MEMORY, ViewReport,
};
use mz_sink_admin::{Name, Problem, Record};
use mz_sink_core::dead_letter::{Entry, Selection};
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::verify::{self, Repaired, VerifyRequest};
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops, dead_letters};
use mz_sink_sandbox::Engine;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::{SinkOperations, SinkSpec};

/// How long to wait for a worker to stop after its write in flight.
const STOPS_WITHIN: Duration = Duration::from_secs(120);

/// How often to check whether a worker has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const NO_DEAD_LETTERS: &str = "there are no dead letters";

impl SinkOperations {
    pub(super) async fn run(&self, name: Name, command: Command) -> Result<Value, CommandError> {
        let record = self.fleet.get(&name);
        let is_snapshot = matches!(command, Command::Resnapshot(_) | Command::AcceptEnvironment);
        let sink = self.admit(&name, is_snapshot)?;
        let mut _held = None;
        // The previous version must not take the snapshot that is meant for the refused one.
        if let Some(record) = record
            .clone()
            .filter(|it| is_snapshot && it.rollout().failed.is_some())
        {
            _held = Some(HoldGuard::stop(record).await?);
        }
        if let Command::Discard(_) | Command::Replay { dry_run: false, .. } = command {
            let spec = sink.clone();
            if blocking(self, async move || list(&spec)).await?.is_empty() {
                return Ok(json!({ "message": NO_DEAD_LETTERS }));
            }
            // A worker locks its dead-letter file, but not a table.
            let record = record.clone();
            if let Some(record) = record.filter(|_| sink.config.dead_letter_store.is_none()) {
                _held = Some(HoldGuard::stop(record).await?);
            }
        }
        let engine = self.resources.as_ref().map(|it| it.engine.clone());
        let mut result = blocking(self, async move || {
            execute(&sink, engine.as_ref(), command).await
        })
        .await?;
        if !is_snapshot {
            return Ok(result);
        }
        if let Some(record) = record {
            // The version that needed the snapshot has stopped, or was rolled back.
            if record.rollout().failed.is_some() {
                record.restart();
            }
        } else if let Some(Value::String(message)) = result.get_mut("message") {
            message.push_str(
                " Another pod runs this sink: if the sink or its update has failed, restart it \
                 with the annotation sink.materialize.com/restart.",
            );
        }
        Ok(result)
    }
}

async fn execute(
    sink: &SinkSpec,
    engine: Option<&Engine>,
    command: Command,
) -> Result<Value, Failure> {
    let mut config = sink.config.clone();
    if let Command::Discard(_) | Command::Replay { dry_run: false, .. } = command {
        config = dead_letters::locate(Ok(sink.component.clone()), config, true).await?;
    }
    let config = &config;
    let load = async || {
        // A sink that runs elsewhere has no folder here yet.
        if let Some(folder) = &config.buffer.dir {
            std::fs::create_dir_all(folder).map_err(|error| Failure::failed("spill", error))?;
        }
        let mut deployment = match sink.loaded.clone() {
            Some(loaded) => Deployment::with(loaded, config.clone())?,
            None => Deployment::load(&sink.component, config.clone(), engine).await?,
        };
        deployment.accounting.clone_from(&sink.accounting);
        Ok::<_, Failure>(deployment)
    };
    let message = |message: String| json!({ "message": message });
    // Other sinks may use the same file.
    let selection = |ids| Selection {
        ids,
        sink_id: Some(config.sink_id.clone()),
        ..Selection::default()
    };
    Ok(match command {
        Command::ListDeadLetters => {
            let entries = list(sink)?;
            json!(
                entries
                    .iter()
                    .map(DeadLetterSummary::from)
                    .collect::<Vec<_>>()
            )
        }
        Command::ShowDeadLetter(id) => {
            let entries = list(sink)?;
            let found = selection(vec![id]).of(&entries);
            let found = found.map_err(|error| Failure::usage("arguments", error))?;
            let line = found.first().map(|entry| entry.line.as_str());
            serde_json::from_str(line.unwrap_or_default())
                .map_err(|error| Failure::failed("dead-letter", error))?
        }
        Command::Replay { ids, dry_run } => {
            let mut store = if dry_run {
                dead_letters::read(config)?
            } else {
                dead_letters::lock(config)?
            };
            let chosen = dead_letters::entries(&*store, &selection(ids))?;
            if chosen.is_empty() {
                return Ok(message(NO_DEAD_LETTERS.into()));
            }
            let deployment = load().await?;
            let replaying = dead_letters::replay_into(&mut *store, &deployment, chosen, dry_run);
            let (text, is_complete) = replaying.await?;
            let lines: Vec<_> = text.lines().map(String::from).collect();
            json!(ReplayReport {
                message: lines.join("; "),
                lines,
                is_incomplete: !is_complete,
            })
        }
        Command::Discard(ids) => message(dead_letters::discard_ids(config, &ids)?),
        Command::Resnapshot(views) => {
            message(checkpoint_ops::request_snapshot(&load().await?, &views).await?)
        }
        Command::AcceptEnvironment => {
            message(checkpoint_ops::accept_environment(&load().await?).await?)
        }
        Command::Verify(options) => {
            let show = options.show.min(MAX_DIFFERENCES);
            let request = VerifyRequest {
                view: options.view,
                sample: options.sample / 100.0,
                // Less would spill every few rows to a file of their own.
                memory_bytes: options.memory.clamp(1 << 20, VERIFY_MEMORY) as usize,
                max_differences: show + 1,
            };
            let verified = verify::compare(&load().await?, request, &Default::default()).await?;
            let report = |view| ViewReport::new(view, show, options.values);
            json!(verified.iter().map(report).collect::<Vec<_>>())
        }
        Command::Repair(options) => {
            let deployment = load().await?;
            let request = VerifyRequest {
                view: options.view,
                sample: 1.0,
                memory_bytes: VERIFY_MEMORY as usize,
                max_differences: MAX_DIFFERENCES,
            };
            let verified = verify::compare(&deployment, request, &Default::default()).await?;
            let wrong = verify::rows_to_repair(&config.sink_id, &verified)?;
            let Repaired { written, left } =
                verify::repair(&deployment, wrong, options.dry_run).await?;
            json!(RepairReport { written, left })
        }
    })
}

fn list(sink: &SinkSpec) -> Result<Vec<Entry>, Failure> {
    dead_letters::list(&sink.config)?.ok_or_else(|| {
        let text = "dead letters are not stored; set dead_letter.path";
        Failure::usage("not-kept", text)
    })
}

/// Runs work on a blocking thread. It is cancelled at shutdown, and when the future is dropped.
async fn blocking<T: Send + 'static>(
    operations: &SinkOperations,
    work: impl AsyncFnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, CommandError> {
    let mut ends = operations.ends.subscribe();
    let (_waiting, abandoned) = oneshot::channel::<()>();
    let done = tokio::task::spawn_blocking(move || {
        Handle::current().block_on(async {
            tokio::select! {
                biased;
                _ = ends.wait_for(|ends| *ends) => {}
                _ = abandoned => {}
                done = Box::pin(work()) => return done,
            }
            let text = "the process is shutting down; try again once it is running";
            Err(Failure::failed("not-finished", text))
        })
    });
    let panicked = |_| Problem::failed("panicked", "the action failed; see the log");
    let done = done.await.map_err(panicked)?;
    done.map_err(|failure| CommandError {
        problem: Problem::conflict(failure.code(), one_line(failure.text())),
        exit_code: Some(failure.exit_status()),
    })
}

/// Keeps a sink stopped until dropped.
struct HoldGuard(Arc<Record>);

impl HoldGuard {
    async fn stop(record: Arc<Record>) -> Result<Self, Problem> {
        record.hold(true);
        let guard = Self(record);
        let stops = async {
            while guard.0.has_worker() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(STOPS_WITHIN, stops).await.is_err() {
            let text =
                "the sink did not stop in time because a write is still running; try again later";
            return Err(Problem::conflict("busy", text));
        }
        Ok(guard)
    }
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        self.0.hold(false);
    }
}
