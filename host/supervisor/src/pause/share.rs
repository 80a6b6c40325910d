//! Keeps a machine's pause and the sink's checkpoint in step, because the workers of other machines read
//! only the checkpoint.

use std::convert::Infallible;
use std::time::Duration;

use mz_sink_admin::{Pause, Record};
use mz_sink_core::checkpoint::{PauseClock, StoredPause};
use mz_sink_runtime::escape::one_line;
use mz_sink_runtime::state::pause_file::{self, SharedPause};
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops};
use mz_sink_sandbox::Engine;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::admin::SinkSpec;
use crate::locate::LocatedSink;

/// How long to wait for a target that does not respond. It has room for another worker's lease.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The checkpoint of a sink that has no worker in this process.
pub struct SharedCheckpoint {
    sink: SinkSpec,
    engine: Option<Engine>,
}

impl SharedCheckpoint {
    pub(crate) fn new(sink: SinkSpec, engine: Option<Engine>) -> Self {
        Self { sink, engine }
    }

    /// Returns the checkpoint of a sink that no process on this machine has.
    ///
    /// # Errors
    /// Returns an error if its configuration names no component.
    pub fn of_stopped(sink: LocatedSink) -> Result<Self, Failure> {
        Ok(Self::new(
            SinkSpec::of_run(sink.component()?, sink.config),
            None,
        ))
    }

    /// Stores `pause` in the checkpoint, or removes any pause from it. Another machine's pause stays if it
    /// lasts longer.
    ///
    /// # Errors
    /// Returns the problem in one line.
    pub async fn store(&self, pause: Option<StoredPause>) -> Result<(), String> {
        let stored = pause.clone();
        let clock = self.sink.pause_file.as_deref().map(pause_file::clock);
        let write = async move |deployment| {
            if let Some(until) = stored.as_ref().and_then(|pause| pause.until)
                && let Some(found) = checkpoint_ops::read(&deployment).await?
                && let Some(other) = found.pause()
                && other.lasts(PauseClock {
                    now: until,
                    ..clock.unwrap_or_default()
                })
            {
                return Ok(found.epoch);
            }
            checkpoint_ops::store_pause(&deployment, stored).await
        };
        let epoch = self.with_deployment(write).await?;
        if let Some((pause, file)) = pause.zip(self.sink.pause_file.as_ref()) {
            // Without this file, the next start only writes the checkpoint again.
            drop(pause_file::record_shared(
                file,
                &SharedPause { pause, epoch },
            ));
        }
        Ok(())
    }

    /// Stores the pause of `record`, unless the checkpoint has it already. After a failure, the next
    /// `pause` or start of the process tries again.
    pub(crate) async fn share(&self, record: &Record) {
        let local = record.current_pause().filter(|pause| pause.is_local);
        let Some(pause) = local.and_then(|pause| pause.stored()) else {
            return;
        };
        let error = self.store(Some(pause.clone())).await.err();
        match &error {
            Some(error) => tracing::warn!(
                sink_id = %record.sink_id,
                "a worker on another machine would not see the pause: {error}"
            ),
            None => record.set_pause_shared(&pause),
        }
        record.set_pause_error(error);
    }

    /// Resumes `record` if an operator has ended its pause on another machine, whose worker has then
    /// claimed the sink. Returns whether that is so. An unreadable checkpoint proves nothing.
    pub(crate) async fn follow_resume(&self, record: &Record) -> bool {
        let own = || record.current_pause().and_then(|pause| pause.stored());
        let Some(file) = &self.sink.pause_file else {
            return false;
        };
        let Some(shared) =
            pause_file::shared(file).filter(|shared| own().as_ref() == Some(&shared.pause))
        else {
            return false;
        };
        // A checkpoint from a backup lacks the pause too, but has an earlier epoch.
        let read = async |deployment| checkpoint_ops::read(&deployment).await;
        let found = self.with_deployment(read).await.ok().flatten();
        let is_resumed = found
            .is_some_and(|found| found.nonce.command().is_none() && found.epoch > shared.epoch)
            && own() == Some(shared.pause)
            && super::resume(file, Pause::resume_time(None)).is_ok();
        if is_resumed {
            tracing::info!(sink_id = %record.sink_id, "resuming, because the sink was resumed on another machine");
            record.pause(None);
        }
        is_resumed
    }

    /// Calls [`Self::follow_resume`] at once if the process has just started, and after each `interval` if it
    /// could stand by.
    pub(crate) async fn watch(
        &self,
        record: &Record,
        is_start: bool,
        interval: Option<Duration>,
    ) -> Infallible {
        if is_start {
            self.follow_resume(record).await;
        }
        if let Some(interval) = interval {
            loop {
                tokio::time::sleep(interval).await;
                self.follow_resume(record).await;
            }
        }
        std::future::pending().await
    }

    /// Runs `work` on a blocking thread, because loading a sink can compile it. Dropping the future
    /// cancels the work.
    async fn with_deployment<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Deployment) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, String> {
        let sink = self.sink.clone();
        let engine = self.engine.clone();
        let (_waiting, abandoned) = oneshot::channel::<()>();
        let done = tokio::task::spawn_blocking(move || {
            let late = || Failure::failed("timeout", "there was no response in time");
            let run = async {
                let mut deployment = match sink.loaded {
                    Some(loaded) => Deployment::with(loaded, sink.config)?,
                    None => Deployment::load(&sink.component, sink.config, engine.as_ref()).await?,
                };
                deployment.accounting = sink.accounting;
                let done = tokio::time::timeout(TIMEOUT, work(deployment)).await;
                done.map_err(|_| late())?
            };
            Handle::current().block_on(async {
                tokio::select! {
                    done = Box::pin(run) => done,
                    _ = abandoned => Err(late()),
                }
            })
        });
        let done = done.await.map_err(|error| error.to_string())?;
        done.map_err(|failure| one_line(&failure.message().clone().without_remedy().to_string()))
    }
}
