//! Runs the asynchronous part of a command.

use std::time::Duration;

use mz_sink_runtime::Failure;
use tokio::runtime::{Builder, Runtime};

/// Commands and comparisons run on blocking threads, and need more than the default in a debug build.
const STACK_BYTES: usize = 8 << 20;

/// A runtime for workers and commands.
///
/// # Errors
/// Returns the error of the system.
pub fn new() -> Result<Runtime, Failure> {
    let mut builder = Builder::new_multi_thread();
    let built = builder.thread_stack_size(STACK_BYTES).enable_all().build();
    built.map_err(|error| Failure::failed("runtime", error.to_string()))
}

/// Runs it to its end.
///
/// # Errors
/// Its own, or that of the system.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = new()?;
    let done = runtime.block_on(work);
    shut_down(runtime);
    done
}

/// Ends a runtime. A blocking task that never ends does not keep the process alive.
pub fn shut_down(runtime: Runtime) {
    const LIMIT: Duration = Duration::from_secs(1);
    let _no_new_requests = runtime.block_on(mz_sink_connect::finish_cancel_requests(LIMIT));
    runtime.shutdown_timeout(LIMIT);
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
