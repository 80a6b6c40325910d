//! The retries of a page that cannot be read. There are few, because somebody waits for the command.

use std::time::Duration;

use mz_sink_core::batch::SinkError;
use mz_sink_core::retry::RetryPolicy;

const POLICY: RetryPolicy = RetryPolicy {
    attempts: 5,
    min_backoff: Duration::from_millis(100),
    max_backoff: MAX_ASKED,
    reset_after: Duration::MAX,
};

/// The longest wait that a sink may ask for.
const MAX_ASKED: Duration = Duration::from_secs(10);

/// Decides whether a call is repeated.
#[derive(Default)]
pub(super) struct PageRetries {
    failures: u32,
}

impl PageRetries {
    /// Returns whether to call again, after a wait.
    pub(super) async fn allows(&mut self, error: &SinkError) -> bool {
        let SinkError::Retryable(failure) = error else {
            return false;
        };
        let asked = failure.retry_after_ms.map(u64::from);
        let asked = asked.map_or(Duration::ZERO, Duration::from_millis);
        if self.failures == POLICY.attempts || asked > MAX_ASKED {
            return false;
        }
        tracing::warn!(code = %failure.code, "trying again: {}", failure.message);
        tokio::time::sleep(asked.max(POLICY.backoff(self.failures, 1.0))).await;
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
