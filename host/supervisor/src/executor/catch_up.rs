//! Brings a stopped sink up to date, so that a command can read its views at the committed
//! frontier.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use mz_sink_config::VerifySettings;
use mz_sink_runtime::once::OnceGuard;
use mz_sink_runtime::state::pause_file;
use mz_sink_runtime::{Failure, UpstreamSlot, Worker, WorkerContext, last_run};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Executor, Subject};
use crate::pause;

/// The time beyond its idle commit interval that a running worker is given to commit.
const COMMIT_MARGIN: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The guards that last until the command ends: `upstream` keeps the views' history readable, and
/// `once` makes `run --once` wait.
#[derive(Default)]
pub(super) struct CatchUp {
    upstream: Arc<UpstreamSlot>,
    once: Option<OnceGuard>,
}

impl Executor {
    /// Returns the sink's id, unless the sink is paused.
    pub fn unpaused_sink_id(&self) -> Option<&str> {
        let Subject::Sink(sink) = &self.subject else {
            return None;
        };
        let pause = pause::read(&pause_file::path(&sink.config));
        pause.is_none().then_some(sink.config.sink_id.as_str())
    }

    /// Waits for any `run --once` of this sink on this machine to end, and makes later runs wait
    /// until this executor is dropped.
    pub async fn exclude_once(&mut self) {
        if let Subject::Sink(sink) = &self.subject {
            self.catch_up.once = OnceGuard::acquire(&sink.config, true).await;
        }
    }

    /// Returns whether no worker is committing: the sink has a checkpoint, and it stays unchanged
    /// for longer than a worker's idle commit interval.
    ///
    /// # Errors
    /// Returns an error if the checkpoint cannot be read.
    pub async fn is_stopped(&mut self) -> Result<bool, Failure> {
        let deployment = self.deployment().await?;
        let Some(first) = deployment.stored_checkpoint().await? else {
            return Ok(false);
        };
        let silence = deployment.session().idle_interval() + COMMIT_MARGIN;
        tracing::info!("waiting {silence:.0?} to see whether a worker commits");
        let started = Instant::now();
        while started.elapsed() < silence {
            tokio::time::sleep(POLL_INTERVAL).await;
            if deployment.stored_checkpoint().await?.as_ref() != Some(&first) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs the sink as `run --once` does, and holds its history until this executor is dropped.
    ///
    /// # Errors
    /// Returns the worker's error. A sink that was retired meanwhile is not started again.
    pub async fn catch_up(&mut self) -> Result<(), Failure> {
        let deployment = self.deployment().await?;
        let Subject::Sink(sink) = &self.subject else {
            return Ok(());
        };
        let mut config = sink.config.clone();
        // Turn scheduled verification off, so that only the command compares and repairs rows.
        config.verify = VerifySettings::off();
        let context = WorkerContext {
            loaded: Some(deployment.loaded()),
            upstream: self.catch_up.upstream.clone(),
            ..WorkerContext::default()
        };
        let mut worker = Worker::prepare(&sink.component()?, config, context).await?;
        worker.set_once(Arc::<AtomicBool>::default());
        worker.precede_command();
        if let Some(guard) = &self.catch_up.once {
            guard.watch(&worker);
        }
        let (_running, shutdown) = watch::channel(false);
        self.differences = None;
        let result = worker.run(shutdown).await;
        last_run::record_advance(&sink.config);
        result
    }
}
