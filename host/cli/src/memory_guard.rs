//! Ends a command before it exhausts its container's memory.
//!
//! A command that runs through `kubectl exec` shares the memory limit of the pod's workers.

use mz_sink_runtime::machine;
use tokio::runtime::Builder;

use crate::output;

/// Watches the memory in a thread. Every command can be killed at any point without harm, so the
/// process simply exits.
pub fn start() {
    std::thread::spawn(|| {
        if let Ok(runtime) = Builder::new_current_thread().enable_time().build() {
            let failure = runtime.block_on(machine::memory_exhausted());
            output::error(&failure);
            std::process::exit(failure.exit_status().into());
        }
    });
}
