//! Separates lasting differences from temporary ones, which occur if a target's listing lags behind
//! its writes.

use std::time::Duration;

use mz_sink_compare::Fault;
use mz_sink_config::Config;
use mz_sink_driver::Verified;
use mz_sink_sandbox::Inspection;
use tokio::time::{Instant, sleep_until};

use crate::Failure;

/// The default settle time for leased sinks. Other sinks default to zero, because they store their
/// checkpoint in the target and so need consistent reads anyway.
const DEFAULT_FOR_LEASED: Duration = Duration::from_secs(10);

/// The maximum settle time, which keeps `Instant` arithmetic from overflowing.
const MAX_SETTLE_TIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Returns how long a difference must persist before it is reported.
pub(super) fn settle_time(config: &Config, inspection: &Inspection) -> Duration {
    let default = crate::spec::is_leased(inspection).then_some(DEFAULT_FOR_LEASED);
    config
        .verify
        .settle_time
        .or(default)
        .unwrap_or_default()
        .min(MAX_SETTLE_TIME)
}

/// Repeats `compare`, and returns the differences in `found` that persist for `time`. Stops early
/// at a result that `is_final` accepts. `compare` lists at most `max_listed` differences for each
/// view.
pub(super) async fn lasting_differences<F: Future<Output = Result<Vec<Verified>, Failure>>>(
    mut found: Vec<Verified>,
    (time, max_listed): (Duration, usize),
    compare: impl Fn() -> F,
    is_final: impl Fn(&[Verified]) -> bool,
) -> Result<Vec<Verified>, Failure> {
    let since = Instant::now();
    if !time.is_zero() && !is_final(&found) {
        tracing::info!("waiting up to {time:?} for the target to list its latest changes");
    }
    for delay in [time / 10, time * 4 / 10, time] {
        if is_final(&found) {
            break;
        }
        sleep_until(since + delay).await;
        let is_last = since.elapsed() >= time;
        found = confirmed(compare().await?, &found, max_listed);
        if is_last {
            break;
        }
    }
    Ok(found)
}

pub(super) fn is_right(views: &[Verified]) -> bool {
    views.iter().all(|view| view.counts.is_right())
}

/// Keeps the differences in `later` whose keys also differ in `earlier`. A view with a truncated
/// list is kept unfiltered, because truncated lists have few keys in common.
fn confirmed(mut later: Vec<Verified>, earlier: &[Verified], max_listed: usize) -> Vec<Verified> {
    let is_truncated = |view: &Verified| view.differences.len() >= max_listed;
    for (view, earlier) in later.iter_mut().zip(earlier) {
        if is_truncated(earlier) || (is_truncated(view) && !earlier.differences.is_empty()) {
            continue;
        }
        // Keep a difference only if it was found earlier too, and its row is unchanged in the view
        // or in the target. If both changed, the key is being delivered, but changes too often for
        // the target's listing to catch up.
        view.differences.retain_unchanged(&earlier.differences);
        let count = |fault| view.differences.keys(fault).count() as u64;
        view.counts.missing = count(Fault::Missing);
        view.counts.extra = count(Fault::Extra);
        view.counts.different = count(Fault::Different);
    }
    later
}
