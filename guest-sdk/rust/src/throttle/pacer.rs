//! Spaces requests evenly for a service whose `Retry-After` is rounded up to a second or two.
//!
//! A rounded pause is longer than necessary, and a small token bucket overflows during it, which
//! wastes quota. So the pacer holds the request rate near the quota, where pauses are rare: the
//! rate falls a little with each pause, and then rises again.

/// The number of pauses over which the unpaced request rate is measured, before pacing starts.
const MEASURED_PAUSES: u32 = 2;

/// The minimum request rate while pacing, as a multiple of the rate measured before pacing began.
/// This limits the slowdown from 429 responses that are not caused by a quota.
const MIN_RATE_FACTOR: f64 = 1.25;

const DECREASE_FACTOR: f64 = 0.85;
const INCREASE_PER_SECOND: f64 = 0.02;

/// The time without a pause after which the request rate rises steeply, to probe for a higher
/// quota. Pacing ends after twice this time.
const PROBE_SECONDS: f64 = 25.0;

/// Estimates the request rate that a service's quota allows. All rates are in requests per second.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    pauses: u32,
    first_pause_ms: u64,
    successes_at_first_pause: usize,
    last_pause_ms: u64,
    min_rate: f64,
    /// The rate immediately after the last pause, or zero while pacing is off.
    rate: f64,
}

impl Pacer {
    /// Records a pause that the service asked for. `successes` counts all successful requests so
    /// far.
    pub(super) fn paused(&mut self, now_ms: u64, asked_ms: Option<u32>, successes: usize) {
        if !matches!(asked_ms, Some(1000 | 2000)) {
            *self = Self::default();
            return;
        }
        if let Some(rate) = self.rate(now_ms) {
            self.rate = (rate * DECREASE_FACTOR).max(self.min_rate);
        } else if self.pauses == MEASURED_PAUSES && successes > self.successes_at_first_pause {
            let seconds = now_ms.saturating_sub(self.first_pause_ms).max(1) as f64 / 1000.0;
            self.min_rate =
                MIN_RATE_FACTOR * (successes - self.successes_at_first_pause) as f64 / seconds;
            self.rate = self.min_rate;
        } else if !(1..MEASURED_PAUSES).contains(&self.pauses) {
            *self = Self {
                first_pause_ms: now_ms,
                successes_at_first_pause: successes,
                ..Self::default()
            };
        }
        self.pauses = self.pauses.saturating_add(1);
        self.last_pause_ms = now_ms;
    }

    /// Returns the minimum time until the next request, or `None` while pacing is off.
    pub(super) fn interval_ms(&self, now_ms: u64) -> Option<u64> {
        self.rate(now_ms)
            .map(|rate| (1000.0 / rate).min(2000.0) as u64)
    }

    fn rate(&self, now_ms: u64) -> Option<f64> {
        let seconds = now_ms.saturating_sub(self.last_pause_ms) as f64 / 1000.0;
        let growth = 1.0 + INCREASE_PER_SECOND * seconds + (seconds / PROBE_SECONDS).powi(4);
        (self.rate > 0.0 && seconds < 2.0 * PROBE_SECONDS).then_some(self.rate * growth)
    }
}
