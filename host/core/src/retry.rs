//! The backoff for all retries.

use std::time::Duration;

/// When and how often to try again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// How many retries in a row there may be. Waits that the other side asked for are counted
    /// separately, and there may be ten times as many.
    pub attempts: u32,
    /// Longest wait before the first retry.
    pub min_backoff: Duration,
    /// Longest wait before any retry, unless the other side asked for a longer one.
    pub max_backoff: Duration,
    /// A success without progress resets the count only if the last failure was at least this long
    /// ago.
    pub reset_after: Duration,
}

/// The smallest part of a backoff that is waited.
const FLOOR: f64 = 0.05;

/// The longest wait that the other side may ask for: a mistake in its answer must not stop a worker
/// for a day.
const MAX_ASKED: Duration = Duration::from_secs(3600);

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            attempts: 10,
            min_backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(60),
            reset_after: Duration::from_secs(300),
        }
    }
}

impl RetryPolicy {
    /// The longest time that all retries can take together.
    pub fn budget(&self) -> Duration {
        (0..self.attempts)
            .map(|n| self.cap(n))
            .fold(Duration::ZERO, Duration::saturating_add)
    }

    /// The wait after so many failures in a row, whatever the budget. `jitter` is uniform in
    /// `[0, 1)`.
    pub fn backoff(&self, failures: u32, jitter: f64) -> Duration {
        backoff(self.cap(failures), jitter)
    }

    fn cap(&self, failures: u32) -> Duration {
        self.min_backoff
            .saturating_mul(1u32.checked_shl(failures).unwrap_or(u32::MAX))
            .min(self.max_backoff)
    }
}

/// Failures in a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retries {
    failures: u32,
    throttled: u32,
    last: Duration,
}

impl Retries {
    /// To be called after a success that made progress.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// To be called after a success without progress, at the time `now`. Something that fails again
    /// and again may succeed in between, so this resets the count only if the last failure is long
    /// ago.
    pub fn reset_if_old(&mut self, policy: &RetryPolicy, now: Duration) {
        if now.saturating_sub(self.last) >= policy.reset_after {
            self.reset();
        }
    }

    /// Failures counted so far.
    pub fn failures(&self) -> u32 {
        self.failures + self.throttled
    }

    /// Counts an immediate repeat that is not a failure, at the time `now`. Returns false when the
    /// limit is reached, which is the same as for waits that the other side asked for.
    pub fn again(&mut self, policy: &RetryPolicy, now: Duration) -> bool {
        self.last = now;
        self.throttled += 1;
        self.throttled <= policy.attempts.saturating_mul(10)
    }

    /// How long to wait after one more failure, at the time `now`; `None` when the budget is spent.
    /// `jitter` is uniform in `[0, 1)`; `asked` is what the other side asked for.
    pub fn next_wait(
        &mut self,
        policy: &RetryPolicy,
        now: Duration,
        asked: Option<Duration>,
        jitter: f64,
    ) -> Option<Duration> {
        self.last = now;
        if let Some(asked) = asked {
            let cap = policy.cap(self.throttled);
            let may = self.again(policy, now);
            // `Retry-After: 0` must not lead to a busy loop.
            let wait = match asked < policy.min_backoff {
                true => backoff(cap, jitter).max(asked),
                false => asked.min(MAX_ASKED),
            };
            return may.then_some(wait);
        }
        let cap = policy.cap(self.failures);
        self.failures += 1;
        (self.failures <= policy.attempts).then(|| backoff(cap, jitter))
    }
}

/// Full jitter, with a smallest wait so that it never becomes a busy loop.
fn backoff(cap: Duration, jitter: f64) -> Duration {
    cap.mul_f64(jitter.clamp(FLOOR, 1.0))
}

/// A small generator (SplitMix64) for jitter and nonces; seeded by the caller, since this crate
/// has no randomness of its own.
#[derive(Clone, Debug)]
pub(crate) struct Entropy(u64);

impl Entropy {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Uniform in `[0, 1)`.
    pub(crate) fn unit(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1u64 << 53) as f64
    }
}
