//! The progress of a streamed snapshot.

use std::time::Duration;

/// How much of a streamed snapshot the sink has pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The number of rows that the sink has pulled.
    pub rows: u64,
    /// The total number of rows in the snapshot.
    pub total: u64,
    /// The time since the sink requested the first row.
    pub elapsed: Duration,
}

impl SnapshotProgress {
    /// Returns the completed fraction, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.rows as f64 / self.total.max(1) as f64
    }

    /// Estimates the remaining time from the average rate so far. Returns `None` before the first
    /// row.
    pub fn remaining(&self) -> Option<Duration> {
        let left = self.total.saturating_sub(self.rows) as f64 / self.rows as f64;
        Duration::try_from_secs_f64(self.elapsed.as_secs_f64() * left).ok()
    }
}
