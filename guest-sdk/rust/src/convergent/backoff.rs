//! Retries of one request within a write.

use crate::capability::{Clock, Level, Log};
use crate::error::Failure;

const FIRST_DELAY_MS: u32 = 50;
const MAX_DELAY_MS: u32 = 10_000;

/// Half of the host's default `limits.idle_timeout`.
const BUDGET_MS: u64 = 5 * 60 * 1000;

/// Exponential backoff for a request whose failure would otherwise repeat expensive work, such as a
/// whole snapshot. It honours `retry_after_ms`, and gives up five minutes after the first failure.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backoff {
    retries: u32,
    slept_ms: u64,
    since_ns: Option<u64>,
}

impl Backoff {
    /// Logs the failure and sleeps until the next attempt. Returns false, without sleeping, if the
    /// caller should return the failure to the host instead.
    pub fn wait(&mut self, host: &(impl Clock + Log), failure: &Failure) -> bool {
        let now_ns = host.monotonic_ns();
        let elapsed_ms = now_ns.saturating_sub(*self.since_ns.get_or_insert(now_ns)) / 1_000_000;
        let delay_ms = (FIRST_DELAY_MS << self.retries.min(16))
            .min(MAX_DELAY_MS)
            .max(failure.retry_after_ms.unwrap_or(0));
        if elapsed_ms.max(self.slept_ms) + u64::from(delay_ms) > BUDGET_MS {
            return false;
        }
        host.log(
            Level::Warn,
            "retrying a request",
            &[
                ("error", &failure.to_string()),
                ("delay_ms", &delay_ms.to_string()),
            ],
        );
        host.sleep_ms(delay_ms);
        self.slept_ms += u64::from(delay_ms);
        self.retries += 1;
        true
    }
}
