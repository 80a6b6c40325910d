//! Waits for a slot in the process, or for connections to Materialize.

use std::time::Duration;

use futures::FutureExt;
use mz_sink_health::Activity;
use mz_sink_scheduler::{Acquire, Permit};

use crate::launcher::Launcher;

/// Waits for a permit are logged after this long.
const LONG_WAIT: Duration = Duration::from_secs(1);

pub(crate) const NO_SLOT: &str =
    "waiting for another sink to stop, because the `sinks` limit in serve.toml is reached";
pub(crate) const NO_SESSIONS: &str = "waiting for connections to Materialize, because all are in use; raise \
                           `sessions` in the tenant's file or in serve.toml";

/// Acquires a permit. Shows the sink as waiting meanwhile, and logs `why` if that takes long.
pub(crate) async fn take(launcher: &Launcher, mut permit: Acquire, why: &str) -> Permit {
    if let Some(permit) = (&mut permit).now_or_never() {
        return permit;
    }
    launcher.record.is(Activity::Waiting);
    match tokio::time::timeout(LONG_WAIT, &mut permit).await {
        Ok(permit) => permit,
        Err(_) => {
            tracing::warn!(sink = %launcher.name, "{why}");
            permit.await
        }
    }
}
