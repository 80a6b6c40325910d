//! Exponential backoff within one write. If a failure outlasts the backoff, the write fails, and
//! the host retries it according to its `[retry]` settings.

use crate::capability::{Clock, Level, Log};
use crate::error::Failure;

/// The delays of a [`Backoff`], and the limits at which it gives up.
#[derive(Debug)]
pub(crate) struct Policy {
    first_delay_ms: u32,
    max_delay_ms: u32,
    max_retries: u32,
    /// The longest `Retry-After` to honour within a write. If the server asks for a longer pause,
    /// the write fails and the host waits instead.
    max_retry_after_ms: u32,
    budget_ms: u64,
}

impl Policy {
    /// The policy for a write that would have to start over if it failed. The time budget is half
    /// of the default `limits.idle_timeout`.
    pub(crate) const LONG: Self = Self {
        first_delay_ms: 50,
        max_delay_ms: 10_000,
        max_retries: u32::MAX,
        max_retry_after_ms: 5 * 60 * 1000,
        budget_ms: 5 * 60 * 1000,
    };

    /// The policy for a write that can resume where it failed, so that giving up early is cheap.
    pub const SHORT: Self = Self {
        first_delay_ms: 100,
        max_delay_ms: 1600,
        max_retries: 5,
        max_retry_after_ms: 60_000,
        budget_ms: u64::MAX,
    };

    /// The policy for a resumable write to a service that is up, but rate-limits requests.
    pub(crate) const THROTTLED: Self = Self {
        max_retries: u32::MAX,
        budget_ms: 2 * 60 * 1000,
        ..Self::SHORT
    };

    pub fn can_wait(&self, failure: &Failure) -> bool {
        failure.retry_after_ms.unwrap_or(0) <= self.max_retry_after_ms
    }

    pub fn delay_ms(&self, retries: u32, failure: &Failure) -> u32 {
        (self.first_delay_ms << retries.min(16))
            .min(self.max_delay_ms)
            .max(failure.retry_after_ms.unwrap_or(0))
    }
}

/// Exponential backoff for a request whose failure would otherwise repeat expensive work, such as a
/// whole snapshot. It honours `retry_after_ms`, and gives up five minutes after the first failure.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    policy: &'static Policy,
    retries: u32,
    slept_ms: u64,
    since_ns: Option<u64>,
}

impl Default for Backoff {
    fn default() -> Self {
        Self::new(&Policy::LONG)
    }
}

impl Backoff {
    pub(crate) fn new(policy: &'static Policy) -> Self {
        Self {
            policy,
            retries: 0,
            slept_ms: 0,
            since_ns: None,
        }
    }

    pub(crate) fn set_policy(&mut self, policy: &'static Policy) {
        self.policy = policy;
    }

    /// Counts a retry and returns the delay before it, or `None` if the policy allows no more
    /// retries.
    pub(crate) fn next_delay_ms(&mut self, elapsed_ms: u64, failure: &Failure) -> Option<u32> {
        let delay_ms = self.policy.delay_ms(self.retries, failure);
        if self.retries >= self.policy.max_retries
            || !self.policy.can_wait(failure)
            || elapsed_ms.max(self.slept_ms) + u64::from(delay_ms) > self.policy.budget_ms
        {
            return None;
        }
        self.slept_ms += u64::from(delay_ms);
        self.retries += 1;
        Some(delay_ms)
    }

    /// Logs the failure and sleeps until the next attempt. Returns false, without sleeping, if the
    /// caller should return the failure to the host instead.
    pub fn wait(&mut self, host: &(impl Clock + Log), failure: &Failure) -> bool {
        let now_ns = host.monotonic_ns();
        let elapsed_ms = now_ns.saturating_sub(*self.since_ns.get_or_insert(now_ns)) / 1_000_000;
        let Some(delay_ms) = self.next_delay_ms(elapsed_ms, failure) else {
            return false;
        };
        host.log(
            Level::Warn,
            "retrying a request",
            &[
                ("error", &failure.to_string()),
                ("delay_ms", &delay_ms.to_string()),
            ],
        );
        host.sleep_ms(delay_ms);
        true
    }
}
