//! Spaces requests evenly for a service whose `Retry-After` is rounded up to a second or two.
//!
//! Such a pause is longer than necessary, and a small token bucket overflows during it. So the rate is held
//! near the quota, where pauses are rare: it falls a little with each pause, and then rises again.

/// The pauses over which the rate without pacing is measured.
const MEASURED_PAUSES: u32 = 2;

/// The lowest rate, relative to the measured one. It bounds the cost of 429s that no quota causes.
const FLOOR: f64 = 1.25;

const DECREASE: f64 = 0.85;
const INCREASE_PER_SECOND: f64 = 0.02;

/// After about this many seconds without a pause the rate rises steeply, and after twice as many pacing ends.
const PROBE_SECONDS: f64 = 25.0;

/// Rates are requests per second.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    pauses: u32,
    first_pause_ms: u64,
    successes_at_first_pause: usize,
    last_pause_ms: u64,
    min_rate: f64,
    /// The rate right after the last pause; zero without pacing.
    rate: f64,
}

impl Pacer {
    /// Records a pause that the service asked for. `successes` counts all successful requests so far.
    pub(super) fn paused(&mut self, now_ms: u64, asked_ms: Option<u32>, successes: usize) {
        if !matches!(asked_ms, Some(1000 | 2000)) {
            *self = Self::default();
            return;
        }
        if let Some(rate) = self.rate(now_ms) {
            self.rate = (rate * DECREASE).max(self.min_rate);
        } else if self.pauses == MEASURED_PAUSES && successes > self.successes_at_first_pause {
            let seconds = now_ms.saturating_sub(self.first_pause_ms).max(1) as f64 / 1000.0;
            self.min_rate = FLOOR * (successes - self.successes_at_first_pause) as f64 / seconds;
            self.rate = self.min_rate;
        } else if !(1..MEASURED_PAUSES).contains(&self.pauses) {
            *self = Self {
                first_pause_ms: now_ms,
                successes_at_first_pause: successes,
                ..Self::default()
            };
        }
        (self.pauses, self.last_pause_ms) = (self.pauses.saturating_add(1), now_ms);
    }

    /// The least time until the next request.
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
