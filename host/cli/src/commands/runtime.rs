//! Runs the asynchronous part of a command.

use std::time::Duration;

use mz_sink_runtime::Failure;
use tokio::runtime::Runtime;

/// Runs it to its end.
///
/// # Errors
/// Its own, or that of the system.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = Runtime::new().map_err(|e| Failure::failed("runtime", e))?;
    let done = runtime.block_on(work);
    // A blocking task that never ends must not keep the process.
    runtime.shutdown_timeout(Duration::from_secs(1));
    done
}

/// [`block_on`] for a caller that may itself be inside a runtime.
///
/// # Errors
/// As [`block_on`].
pub fn block_on_thread<T: Send>(
    work: impl AsyncFnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    std::thread::scope(|scope| scope.spawn(|| block_on(work())).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
