//! Runs blocking disk operations without stalling the other tasks of the runtime.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

type Work<T> = Box<dyn FnOnce() -> T + Send>;

/// Runs an operation that may block on a disk. A runtime with several threads continues with its
/// other tasks. A runtime with one thread, as in a simulation, waits.
pub(crate) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match flavor {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// A task that runs disk operations in order.
pub(crate) struct Disk<T> {
    /// Aborts the task when dropped, before its channels close.
    task: JoinSet<()>,
    work: mpsc::UnboundedSender<(usize, Work<T>)>,
    done: mpsc::UnboundedReceiver<(usize, T)>,
    /// Bytes in memory that belong to unfinished operations.
    waiting: usize,
}

impl<T: Send + 'static> Disk<T> {
    pub(crate) fn spawn() -> Self {
        let (work, mut inbox) = mpsc::unbounded_channel::<(usize, Work<T>)>();
        let (outbox, done) = mpsc::unbounded_channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Some((bytes, work)) = inbox.recv().await {
                // The operation must run even if nobody reads its result.
                let _ = outbox.send((bytes, blocking(work)));
            }
        });
        Self {
            task,
            work,
            done,
            waiting: 0,
        }
    }

    /// Queues an operation. `bytes` is the memory that the operation holds until it has finished.
    pub(crate) fn send(&mut self, bytes: usize, work: impl FnOnce() -> T + Send + 'static) {
        self.waiting += bytes;
        // If the task has ended, `done` reports it.
        let _ = self.work.send((bytes, Box::new(work)));
    }

    /// Waits for the next operation to finish and returns its result, or `None` if the task has
    /// ended.
    pub(crate) async fn done(&mut self) -> Option<T> {
        let (bytes, result) = self.done.recv().await?;
        self.waiting = self.waiting.saturating_sub(bytes);
        Some(result)
    }

    /// Returns the bytes of memory that unfinished operations hold.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Waits for all queued operations to finish, but not past the deadline `until`.
    pub(crate) async fn close(mut self, until: Instant) {
        drop(self.work);
        // A join error is ignored, because the runtime has already reported the panic.
        if timeout_at(until, self.task.join_next()).await.is_err() {
            tracing::warn!(
                "a write or disk I/O did not finish within `limits.stop_within`; stopping without waiting for \
                 it"
            );
        }
    }
}
