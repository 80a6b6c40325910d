//! Signals: requests to stop, and files that exceed the size limit of the system.

use std::io;
use std::time::Duration;

use mz_sink_runtime::Failure;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Additional time for a clean end, after the time that the sink has.
pub const GRACE: Duration = Duration::from_secs(5);

/// SIGXFSZ: a file would become longer than the system allows.
const FILE_SIZE: i32 = 25;

/// Watches SIGTERM and SIGINT. The first signal asks for a clean end. The program ends at once, with
/// 128 + signal, at the second signal, or if it still runs 5 s after `stop_within`.
///
/// # Errors
/// When the handlers cannot be installed.
pub fn watch(stop_within: Duration) -> Result<watch::Receiver<bool>, Failure> {
    let failed = |e: io::Error| Failure::failed("signals", e.to_string());
    // This needs its own thread and runtime, because all other threads may be blocked by a log that
    // nobody reads.
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(failed)?;
    let (mut terminate, mut interrupt) = {
        let _inside = runtime.enter();
        let stream = |kind| signal(kind).map_err(failed);
        (
            stream(SignalKind::terminate())?,
            stream(SignalKind::interrupt())?,
        )
    };
    let (ask, asked) = watch::channel(false);
    let code = async move {
        let mut next = async || {
            tokio::select! {
                _ = terminate.recv() => 128 + 15,
                _ = interrupt.recv() => 128 + 2,
            }
        };
        let first = next().await;
        ask.send_replace(true);
        tokio::task::spawn_blocking(|| {
            tracing::info!(
                "stopping after the write in flight; send the signal again to stop immediately"
            );
        });
        let second = tokio::time::timeout(stop_within.saturating_add(GRACE), next()).await;
        second.unwrap_or(first)
    };
    std::thread::Builder::new()
        .name("signals".to_owned())
        .spawn(move || std::process::exit(runtime.block_on(code)))
        .map_err(failed)?;
    Ok(asked)
}

/// Makes a write beyond the file size limit (`ulimit -f`) return an error. Without this, the signal
/// ends the program.
pub fn survive_long_files() {
    // The runtime is needed only to install the handler, which stays installed after it.
    if let Ok(runtime) = Builder::new_current_thread().enable_io().build() {
        let _inside = runtime.enter();
        let _ = signal(SignalKind::from_raw(FILE_SIZE));
    }
}
