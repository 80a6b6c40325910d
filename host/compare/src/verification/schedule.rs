//! Decides when a worker compares its target with its views again.

use std::time::Duration;

use super::{Verdict, Verification};

/// The initial backoff after a failed comparison. Also the longest delay before a worker compares
/// again after an operator's command, which may have fixed the differences.
const RETRY: Duration = Duration::from_secs(60);

/// The shortest time from one comparison to the next one that a suspicion or a command causes.
pub const SUSPICION_PAUSE: Duration = Duration::from_secs(10);

/// The shortest time between two comparisons for a standing suspicion.
pub const STANDING_PAUSE: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl Verification {
    /// Returns how long an unscheduled comparison waits after this one: a millisecond for each row,
    /// but at least `shortest` and at most a day.
    pub fn pause(&self, shortest: Duration) -> Duration {
        Duration::from_millis(self.rows).clamp(shortest, DAY)
    }

    /// Returns whether a suspicion may start a comparison at `now`. A failed comparison has its own
    /// backoff in [`Self::is_due`].
    pub fn has_paused(&self, shortest: Duration, now: u64) -> bool {
        let elapsed = Duration::from_millis(now.abs_diff(self.time));
        self.verdict != Verdict::Failed && elapsed >= self.pause(shortest)
    }

    /// Returns whether the next comparison is due at `now`, for a worker with this epoch.
    pub fn is_due(&self, interval: Option<Duration>, epoch: u64, now: u64) -> bool {
        let longest = interval.unwrap_or(DAY);
        let wait = match (self.verdict, interval) {
            (Verdict::Failed, _) => {
                let doublings = self.failures.saturating_sub(1).min(20);
                (RETRY * (1_u32 << doublings)).min(longest)
            }
            (Verdict::Differs, _) if epoch != self.epoch => {
                self.pause(SUSPICION_PAUSE).min(RETRY).min(longest)
            }
            (_, None) => return false,
            (Verdict::Skipped, Some(_)) => return true,
            // Jitter of up to 10%, so that sinks that start together drift apart.
            (_, Some(interval)) => interval - interval / 10_000 * (self.time % 1000) as u32,
        };
        // Use the absolute difference, so that setting the clock back cannot postpone the
        // comparison indefinitely.
        Duration::from_millis(now.abs_diff(self.time)) >= wait
    }

    /// Returns whether the views were found too large for the startup check within the last day.
    /// This avoids scanning the views for their size at every start.
    pub fn is_known_large(&self, now: u64) -> bool {
        self.large_at
            .is_some_and(|then| Duration::from_millis(now.abs_diff(then)) < DAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: Option<Duration> = Some(Duration::from_secs(3600));

    #[test]
    fn a_comparison_is_due_after_its_interval_and_sooner_after_a_failure_or_a_command() {
        use Verdict::*;
        let start = 1_000 * MINUTE;
        for (verdict, failures, interval, epoch, expected) in [
            (Matches, 0, HOUR, 1, Some(60)),
            (Matches, 0, HOUR, 2, Some(60)),
            (Repaired, 0, None, 2, None),
            (Differs, 0, HOUR, 1, Some(60)),
            (Differs, 0, HOUR, 2, Some(1)),
            (Differs, 0, None, 1, None),
            (Differs, 0, None, 2, Some(1)),
            (Failed, 1, HOUR, 1, Some(1)),
            (Failed, 4, HOUR, 1, Some(8)),
            (Failed, u32::MAX, HOUR, 1, Some(60)),
            (Failed, u32::MAX, None, 1, Some(24 * 60)),
            (Skipped, 0, None, 2, None),
            (Skipped, 0, HOUR, 1, Some(0)),
        ] {
            let last = Verification {
                time: start,
                verdict,
                failures,
                epoch: 1,
                ..Verification::default()
            };
            let due = (0..2000_u64)
                .find(|minutes| last.is_due(interval, epoch, start + minutes * MINUTE));
            assert_eq!(due, expected, "{verdict:?} {failures} {interval:?} {epoch}");
        }
    }

    #[test]
    fn comparisons_drift_apart_and_a_clock_that_goes_back_does_not_stop_them() {
        let last = Verification {
            time: 1_000 * MINUTE + 999,
            ..Verification::default()
        };
        assert!(!last.is_due(HOUR, 0, last.time + 54 * MINUTE));
        assert!(last.is_due(HOUR, 0, last.time + 55 * MINUTE));
        assert!(last.is_due(HOUR, 0, 0));
    }

    #[test]
    fn a_suspicion_waits_longer_after_a_larger_comparison() {
        for (rows, seconds) in [(0, 10), (10_000, 10), (1_000_000, 1000), (u64::MAX, 86_400)] {
            let last = Verification {
                rows,
                ..Verification::default()
            };
            assert!(!last.has_paused(SUSPICION_PAUSE, seconds * 1000 - 1));
            assert!(last.has_paused(SUSPICION_PAUSE, seconds * 1000));
        }
    }
}
