//! A histogram of durations, used for commit latency.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in milliseconds. A commit takes a few milliseconds
/// with a nearby database, and minutes with a large snapshot. One more bucket has no upper bound.
const BUCKET_BOUNDS_MS: [u64; 9] = [5, 25, 100, 250, 1_000, 5_000, 30_000, 120_000, 600_000];

/// A lock-free histogram of durations.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    counts: [AtomicU64; BUCKET_BOUNDS_MS.len() + 1],
    /// The sum of all durations, in microseconds.
    sum: AtomicU64,
}

/// A point-in-time copy of a histogram of durations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Distribution {
    /// Each bucket's upper bound in seconds, and its count, which is not cumulative. The last bound
    /// is infinity.
    pub ranges: Vec<(f64, u64)>,
    /// The sum of all durations, in seconds.
    pub sum: f64,
}

impl Distribution {
    /// Returns the number of recorded durations.
    pub fn count(&self) -> u64 {
        self.ranges.iter().map(|(_, count)| count).sum()
    }

    /// Merges another histogram into this one, for example to aggregate several sinks.
    pub fn add(&mut self, other: &Self) {
        if self.ranges.is_empty() {
            self.ranges.clone_from(&other.ranges);
        } else {
            for ((_, count), (_, more)) in self.ranges.iter_mut().zip(&other.ranges) {
                *count += more;
            }
        }
        self.sum += other.sum;
    }
}

impl Histogram {
    pub(crate) fn add(&self, time: Duration) {
        let millis = time.as_millis() as u64;
        let range = BUCKET_BOUNDS_MS.partition_point(|bound| *bound < millis);
        self.counts[range].fetch_add(1, Relaxed);
        self.sum.fetch_add(time.as_micros() as u64, Relaxed);
    }

    pub(crate) fn distribution(&self) -> Distribution {
        let ends = BUCKET_BOUNDS_MS
            .iter()
            .map(|millis| *millis as f64 / 1000.0);
        let counts = self.counts.iter().map(|count| count.load(Relaxed));
        Distribution {
            ranges: ends.chain([f64::INFINITY]).zip(counts).collect(),
            sum: self.sum.load(Relaxed) as f64 / 1e6,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_that_fits() {
        let histogram = Histogram::default();
        for millis in [0, 5, 6, 1_000_000] {
            histogram.add(Duration::from_millis(millis));
        }
        let seen = histogram.distribution();
        assert_eq!(seen.ranges[..2], [(0.005, 2), (0.025, 1)]);
        assert_eq!(seen.ranges.last(), Some(&(f64::INFINITY, 1)));
        assert_eq!((seen.count(), seen.sum), (4, 1000.011));
        let mut both = Distribution::default();
        both.add(&seen);
        both.add(&seen);
        assert_eq!((both.count(), both.sum), (8, 2000.022));
    }
}
