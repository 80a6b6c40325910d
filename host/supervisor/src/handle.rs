//! A handle to one supervised sink.

use std::sync::Arc;

use mz_sink_config::tenants::TenantSink;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::desired::DesiredConfig;
use crate::launcher::Launcher;
use crate::lifecycle::SinkSupervisor;

/// Controls the task that supervises one sink.
pub struct SinkHandle {
    desired: watch::Sender<DesiredConfig>,
    task: JoinHandle<()>,
}

impl SinkHandle {
    /// Spawns the task, which starts the first worker.
    pub fn start(sink: TenantSink, launcher: Launcher) -> Self {
        let (desired, changes) = watch::channel(Some(Arc::new(sink)));
        Self {
            desired,
            task: tokio::spawn(SinkSupervisor::new(launcher, changes).run()),
        }
    }

    /// Sets the desired configuration. Does nothing if it is unchanged.
    pub fn set_desired(&self, sink: TenantSink) {
        self.desired.send_if_modified(|desired| {
            let is_new = desired
                .as_ref()
                .is_none_or(|old| old.written != sink.written);
            if is_new {
                *desired = Some(Arc::new(sink));
            }
            is_new
        });
    }

    /// The desired configuration; `None` once a stop was requested.
    pub fn desired(&self) -> Option<Arc<TenantSink>> {
        self.desired.borrow().clone()
    }

    /// Requests a stop after the write in flight. Returns false if already requested.
    pub fn stop(&self) -> bool {
        self.desired.send_replace(None).is_some()
    }

    /// Whether the task is still running.
    pub fn is_running(&self) -> bool {
        !self.task.is_finished()
    }

    /// Waits for the task to finish.
    pub async fn join(&mut self) {
        // A panic of the task ends this sink only.
        let _ = (&mut self.task).await;
    }
}
