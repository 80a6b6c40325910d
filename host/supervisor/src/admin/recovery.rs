//! Runs the admin API's recovery commands beside a sink's worker.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use mz_sink_admin::recovery::{ActionError, Command, MAX_DIFFERENCES, VERIFY_MEMORY};
use mz_sink_admin::{Name, Problem, Record};
use mz_sink_message::{Message, setting};
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::resend::ResendProgress;
use mz_sink_runtime::{Failure, dead_letters};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::{SinkOperations, SinkSpec};
use crate::executor::{Executor, NO_DEAD_LETTERS};

/// How long to wait for a worker to stop after its write in flight.
const STOPS_WITHIN: Duration = Duration::from_secs(120);

/// How often to check whether a worker has stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl SinkOperations {
    pub(super) async fn run(&self, name: Name, command: Command) -> Result<Value, ActionError> {
        let record = self.fleet.get(&name);
        let is_snapshot = matches!(command, Command::Resnapshot(_) | Command::AcceptEnvironment);
        let sink = self.admit(&name, is_snapshot)?;
        // The previous version must not take the snapshot that is meant for the refused one.
        let mut needs_stop = is_snapshot
            && record
                .iter()
                .any(|record| record.rollout().failed.is_some());
        if let Command::Discard(_) | Command::Replay { dry_run: false, .. } = command {
            if self.execute(sink.clone(), Command::ListDeadLetters).await? == json!([]) {
                return Ok(json!({ "message": NO_DEAD_LETTERS }));
            }
            // A worker locks its dead-letter file, but not a table.
            needs_stop = sink.config.dead_letter.store.is_none();
        }
        let _held = match record.clone() {
            Some(record) if needs_stop => Some(HoldGuard::stop(record).await?),
            _ => None,
        };
        let mut result = self.execute(sink, command).await?;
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

    async fn execute(
        &self,
        sink: Arc<SinkSpec>,
        mut command: Command,
    ) -> Result<Value, ActionError> {
        let engine = self
            .resources
            .as_ref()
            .map(|resources| resources.engine.clone());
        blocking(self, async move || {
            prepare(&sink, &mut command)?;
            let mut executor = Executor::beside_worker(&sink, engine);
            executor.execute(command).await
        })
        .await
    }
}

impl Executor {
    /// Runs a command, and serializes its result as the admin API's response body.
    ///
    /// # Errors
    /// Returns the command's error, with its exit code.
    pub async fn execute(&mut self, command: Command) -> Result<Value, Failure> {
        let message = |summary: String| json!({ "message": summary });
        Ok(match command {
            Command::ListDeadLetters => {
                let mut letters = Vec::new();
                let mut push = |letter| {
                    letters.push(letter);
                    Ok(())
                };
                self.dead_letters(&Default::default(), &mut push).await?;
                json!(letters)
            }
            Command::ShowDeadLetter(id) => self.dead_letter(id).await?,
            Command::Replay { ids, dry_run } => json!(self.replay(ids, dry_run).await?),
            Command::Discard(ids) => message(self.discard(ids).await?),
            Command::Resnapshot(views) => message(self.resnapshot(&views).await?),
            Command::AcceptEnvironment => message(self.accept_environment().await?),
            Command::Verify(options) => json!(self.verify(options).await?),
            Command::Repair(options) => json!(self.repair(options).await?),
            Command::Explain {
                options,
                sees_values,
            } => json!(self.explain(options, sees_values).await?),
            Command::Resend(options, disconnected) => {
                let progress = ResendProgress::default();
                let interrupt = async {
                    drop(disconnected.await);
                    progress.is_interrupted.store(true, Relaxed);
                    std::future::pending().await
                };
                tokio::select! {
                    report = self.resend(options, &progress) => json!(report?),
                    never = interrupt => never,
                }
            }
        })
    }
}

/// Applies the server's limits, and provides what the sink's worker would have.
fn prepare(SinkSpec { config, .. }: &SinkSpec, command: &mut Command) -> Result<(), Failure> {
    match command {
        Command::Verify(options) => {
            options.show = options.show.min(MAX_DIFFERENCES);
            // With less memory, the comparison would spill a file every few rows.
            options.memory = options.memory.clamp(1 << 20, VERIFY_MEMORY);
        }
        Command::ListDeadLetters | Command::ShowDeadLetter(_) | Command::Discard(_) => {
            if config.dead_letter.store.is_none() && dead_letters::configured_path(config).is_err()
            {
                return Err(Failure::usage("not-kept", "dead letters are not stored")
                    .advise_with("set {}", [setting("dead_letter.path")]));
            }
            return Ok(());
        }
        _ => {}
    }
    // A sink that runs elsewhere has no folder here yet.
    let created = config
        .buffer
        .dir
        .iter()
        .try_for_each(std::fs::create_dir_all);
    created.map_err(|error| Failure::failed("spill", error.to_string()))
}

/// Runs work on a blocking thread. It is cancelled at shutdown, and when the future is dropped.
async fn blocking<T: Send + 'static>(
    operations: &SinkOperations,
    work: impl AsyncFnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, ActionError> {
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
            Err(
                Failure::failed("not-finished", "the process is shutting down")
                    .advise("try again once it is running"),
            )
        })
    });
    let panicked = |_| {
        Problem::failed(
            "panicked",
            Message::new("the action failed").advise("see the log"),
        )
    };
    let done = done.await.map_err(panicked)?;
    done.map_err(|failure| {
        let problem = Problem::conflict(failure.code(), one_line(failure.text()));
        let mut error = ActionError::new(problem, failure.message().clone());
        error.exit_code = Some(failure.exit_status());
        error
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
                Message::new("the sink did not stop in time because a write is still running")
                    .advise("try again later");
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
