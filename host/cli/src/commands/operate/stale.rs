//! The row of `status` that says why the data is old.

use std::time::Instant;

use mz_sink_admin::Stale;
use mz_sink_driver::{Staleness, Standing};
use mz_sink_runtime::{Deployment, staleness};
use serde_json::{Value, json};

use crate::output::one_line;

/// Remembers the last check, so that `--watch` rarely repeats it.
#[derive(Default)]
pub(super) struct StaleCheck(Option<(Instant, (Option<Staleness>, i64))>);

impl StaleCheck {
    /// Returns the field `stale` of the admin API, and how many milliseconds this machine's clock is
    /// ahead of Materialize's.
    pub(super) async fn run(
        &mut self,
        deployment: &Deployment,
        standing: &Standing,
    ) -> (Value, i64) {
        let frontiers = &standing.frontiers;
        let is_due = |(at, _): &(Instant, _)| at.elapsed() >= staleness::MIN_INTERVAL;
        if !frontiers
            .iter()
            .any(|found| staleness::is_suspect(found.write))
        {
            self.0 = None;
        } else if self.0.as_ref().is_none_or(is_due) {
            let found = staleness::diagnose(deployment).await;
            self.0 = Some((Instant::now(), found));
        }
        let (found, skew_ms) = self.0.clone().map(|(_, found)| found).unwrap_or_default();
        (json!(found.map(Stale::from)), skew_ms)
    }
}

pub(super) fn row(stale: &Value) -> Option<(&'static str, String)> {
    Some(("stale", one_line(stale["text"].as_str()?)))
}
