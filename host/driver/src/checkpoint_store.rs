//! The interface of stores in which the host keeps a checkpoint.

use mz_sink_core::batch::SinkError;

/// A place that holds the checkpoint of one sink. Several workers may use it at the same time.
///
/// Errors are [`SinkError::Retryable`] when nothing was changed, [`SinkError::Unknown`] when the
/// checkpoint may have been replaced, and [`SinkError::Store`] when a retry cannot help.
pub trait CheckpointStore: Send + 'static {
    /// Reads the checkpoint, seeing the latest change. What it returns is durable.
    fn read(&mut self) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Makes as sure as possible that [`replace`](Self::replace) will succeed. Changes nothing that
    /// others can see.
    ///
    /// # Errors
    /// [`SinkError::Conflict`] when another checkpoint than `expected` is stored.
    fn prepare(
        &mut self,
        expected: Option<&str>,
        next: &str,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Replaces the checkpoint `expected` (`None`: there is none) by `next`, durably.
    ///
    /// # Errors
    /// [`SinkError::Conflict`] when another checkpoint is stored.
    fn replace(
        &mut self,
        expected: Option<&str>,
        next: &str,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Removes the checkpoint `expected`, and everything that belongs to it.
    ///
    /// # Errors
    /// [`SinkError::Conflict`] when another checkpoint is stored.
    fn remove(&mut self, expected: &str) -> impl Future<Output = Result<(), SinkError>> + Send;
}
