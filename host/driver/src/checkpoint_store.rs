//! The interface of stores in which the host keeps a checkpoint.

use mz_sink_core::batch::SinkError;

/// Stores the checkpoint of one sink. Several workers may use it at the same time.
///
/// Errors are [`SinkError::Retryable`] when nothing was changed, [`SinkError::Unknown`] when the
/// checkpoint may have been replaced, and [`SinkError::Store`] when a retry cannot help.
pub trait CheckpointStore: Send + 'static {
    /// Reads the latest checkpoint. The returned checkpoint must be durable.
    fn read(&mut self) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Checks, as far as possible, that [`replace`](Self::replace) will succeed. Makes no change
    /// that other workers can see.
    ///
    /// # Errors
    /// Returns [`SinkError::Conflict`] if the stored checkpoint is not `expected`.
    fn prepare(
        &mut self,
        expected: Option<&str>,
        next: &str,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Durably replaces the checkpoint `expected` with `next`. `None` means that no checkpoint may
    /// exist yet.
    ///
    /// # Errors
    /// Returns [`SinkError::Conflict`] if the stored checkpoint is not `expected`.
    fn replace(
        &mut self,
        expected: Option<&str>,
        next: &str,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Removes the checkpoint `expected`, and everything that belongs to it.
    ///
    /// # Errors
    /// Returns [`SinkError::Conflict`] if the stored checkpoint is not `expected`.
    fn remove(&mut self, expected: &str) -> impl Future<Output = Result<(), SinkError>> + Send;
}
