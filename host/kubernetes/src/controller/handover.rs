//! Decides how long a new owner leaves a sink with its previous pod.
//!
//! The previous pod keeps the sink and its history until the new owner writes the status. Starting
//! has no limit of its own, because the previous pod delivers meanwhile and has a drain timeout.

use std::time::{Duration, Instant};

/// How long after its first failure a new owner reports a sink that it still cannot start.
const FAILING_FOR: Duration = Duration::from_secs(60);

/// The progress of the worker on the pod that is taking over a sink.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attempt {
    /// Whether it has failed since the last observation, or has ended with an error.
    pub(super) is_failing: bool,
    /// Whether it has fenced the previous worker.
    pub(super) has_claimed: bool,
}

/// The wait of one sink for its new owner.
#[derive(Debug, Default)]
pub(super) struct Handover {
    first_failure: Option<Instant>,
    claimed: Option<Instant>,
}

impl Handover {
    /// Returns whether the new owner should report the sink although it has not taken it over.
    pub(super) fn is_overdue(
        &mut self,
        attempt: Attempt,
        drain_timeout: Duration,
        now: Instant,
    ) -> bool {
        let lasts = |holds: bool, since: &mut Option<Instant>, limit: Duration| {
            holds && now.saturating_duration_since(*since.get_or_insert(now)) >= limit
        };
        // After a claim, no pod delivers, so the status must not keep saying that one does.
        let claim_limit = drain_timeout.max(FAILING_FOR);
        lasts(attempt.is_failing, &mut self.first_failure, FAILING_FOR)
            | lasts(attempt.has_claimed, &mut self.claimed, claim_limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second at which the handover is overdue, with a drain timeout of 120 s.
    fn overdue_at(attempt: impl Fn(u64) -> (bool, bool)) -> Option<u64> {
        let mut handover = Handover::default();
        let start = Instant::now();
        (0..1000).find(|second| {
            let (is_failing, has_claimed) = attempt(*second);
            let attempt = Attempt {
                is_failing,
                has_claimed,
            };
            let now = start + Duration::from_secs(*second);
            handover.is_overdue(attempt, Duration::from_secs(120), now)
        })
    }

    #[test]
    fn a_slow_start_is_never_overdue_even_after_a_transient_failure() {
        assert_eq!(overdue_at(|_| (false, false)), None);
        assert_eq!(overdue_at(|second| (second == 3, false)), None);
    }

    #[test]
    fn failures_count_from_the_first_one() {
        assert_eq!(overdue_at(|second| (second >= 72, false)), Some(132));
        let crash_loop = |second| (second >= 72 && second % 25 == 0, false);
        assert_eq!(overdue_at(crash_loop), Some(150));
    }

    #[test]
    fn a_sink_that_waits_after_its_claim_is_reported_after_the_drain_timeout() {
        assert_eq!(overdue_at(|second| (false, second >= 72)), Some(192));
    }
}
