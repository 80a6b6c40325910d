//! Retries failed reads of a target's pages. There are few attempts, because an operator is waiting
//! for the command.

use std::time::Duration;

use mz_sink_core::batch::SinkError;
use mz_sink_core::retry::RetryPolicy;

const POLICY: RetryPolicy = RetryPolicy {
    attempts: 5,
    min_backoff: Duration::from_millis(100),
    max_backoff: MAX_RETRY_AFTER,
    reset_after: Duration::MAX,
};

/// The longest `retry_after_ms` that is honoured. If a sink asks for more, the read fails.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(10);

/// The retry state for reading one page.
#[derive(Default)]
pub(super) struct PageRetries {
    failures: u32,
}

impl PageRetries {
    /// Returns whether to retry after `error`, and if so, first sleeps for the backoff.
    pub(super) async fn allows(&mut self, error: &SinkError) -> bool {
        let SinkError::Retryable(failure) = error else {
            return false;
        };
        let retry_after = failure.retry_after_ms.map(u64::from);
        let retry_after = retry_after.map_or(Duration::ZERO, Duration::from_millis);
        if self.failures == POLICY.attempts || retry_after > MAX_RETRY_AFTER {
            return false;
        }
        tracing::warn!(code = %failure.code, "trying again: {}", failure.message);
        tokio::time::sleep(retry_after.max(POLICY.backoff(self.failures, 1.0))).await;
        self.failures += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_core::batch::Failure;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_for_an_overloaded_target_but_not_for_ever() {
        let overloaded = |retry_after_ms| {
            SinkError::Retryable(Failure {
                code: "rate-limited".into(),
                message: "later".into(),
                retry_after_ms,
            })
        };
        let mut retries = PageRetries::default();
        for _ in 0..POLICY.attempts {
            assert!(retries.allows(&overloaded(Some(1000))).await);
        }
        assert!(!retries.allows(&overloaded(None)).await);
        assert!(
            !PageRetries::default()
                .allows(&overloaded(Some(60_000)))
                .await
        );
    }
}
