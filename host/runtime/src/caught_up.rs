//! Logs once that a worker has caught up with Materialize.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_driver::Progress;
use tokio::task::JoinSet;

use crate::last_failure::now_ms;

/// The initial polling interval. It grows to `MAX_INTERVAL`, because a worker can spend hours on a
/// snapshot or in standby.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(2);

/// The largest lag at which a sink counts as caught up. Some lag is allowed, because a busy sink
/// always has unwritten changes.
const MAX_LAG_MS: u64 = 5_000;

/// Spawns a task that logs "caught up" once `progress` shows it. Dropping the returned set cancels
/// the task.
pub(crate) fn announce(sink_id: String, progress: Arc<Progress>) -> JoinSet<()> {
    let started = now_ms();
    let rows_before = progress.snapshot().rows_committed;
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut interval = MIN_INTERVAL;
        loop {
            tokio::time::sleep(interval).await;
            interval = (interval + MIN_INTERVAL).min(MAX_INTERVAL);
            let now = progress.snapshot();
            let frontier = progress.current_frontier();
            let is_current =
                now.seen.unwritten.is_none() || now_ms().saturating_sub(frontier) <= MAX_LAG_MS;
            if now.seen.activity.delivers()
                && now.failures == 0
                && frontier >= started
                && is_current
            {
                let rows = now.rows_committed - rows_before;
                return tracing::info!(%sink_id, rows, "caught up");
            }
        }
    });
    task
}
