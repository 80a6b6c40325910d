//! Ends a command before it exhausts its container's memory.
//!
//! A command that runs through `kubectl exec` shares the memory limit of the pod's workers. At that
//! limit, the kernel would kill the largest process, or all of them.

use std::time::Duration;

use mz_sink_runtime::Failure;
use mz_sink_runtime::machine::MemoryCgroup;

use crate::output;

/// The memory that is left to the workers. It exceeds what a command can allocate in [`INTERVAL`].
const RESERVE: u64 = 48 << 20;

const INTERVAL: Duration = Duration::from_millis(10);

/// Watches the container's memory, if it is limited. Every command can be killed at any point
/// without harm, so the process simply exits.
pub fn start() {
    let Some(cgroup) = MemoryCgroup::of_process() else {
        return;
    };
    std::thread::spawn(move || {
        while cgroup.available().is_none_or(|bytes| bytes >= RESERVE) {
            std::thread::sleep(INTERVAL);
        }
        let text = "stopped, because the container is about to reach its memory limit";
        let failure = Failure::failed("runtime", text).advise(
            "raise the limit, run the command elsewhere, or give `verify` a lower --memory",
        );
        output::error(&failure);
        std::process::exit(failure.exit_status().into());
    });
}
