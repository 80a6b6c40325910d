//! The progress of a streamed snapshot.

use std::time::Duration;

/// How far the sink is with a streamed snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// Rows that the sink has pulled.
    pub rows: u64,
    /// All rows.
    pub total: u64,
    /// The time since it asked for the first.
    pub elapsed: Duration,
}

impl SnapshotProgress {
    /// The share that is done, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.rows as f64 / self.total.max(1) as f64
    }

    /// The time left at the rate so far; `None` until there is a rate.
    pub fn remaining(&self) -> Option<Duration> {
        let left = self.total.saturating_sub(self.rows) as f64 / self.rows as f64;
        Duration::try_from_secs_f64(self.elapsed.as_secs_f64() * left).ok()
    }
}
