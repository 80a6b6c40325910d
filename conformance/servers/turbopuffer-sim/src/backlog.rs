//! Writes that are not indexed yet.

use std::time::Duration;

/// How fast namespaces are indexed, and the backlog above which writes get 429. The defaults are the
/// documented figures of the real service.
#[derive(Clone, Copy, Debug)]
pub struct Indexing {
    /// The rate of each namespace.
    pub rows_per_second: u32,
    /// The limit of unindexed rows.
    pub max_rows: u64,
    /// The limit of unindexed logical bytes.
    pub max_bytes: u64,
}

impl Default for Indexing {
    fn default() -> Self {
        Self {
            rows_per_second: 10_000,
            max_rows: 1_000_000,
            max_bytes: 2_000_000_000,
        }
    }
}

/// The backlog of one namespace.
#[derive(Clone, Copy, Default)]
pub(crate) struct Backlog {
    pub(crate) rows: f64,
    pub(crate) bytes: f64,
    at: Duration,
}

impl Backlog {
    /// What is left at `now`. Without `indexing`, everything is indexed immediately.
    pub(crate) fn at(self, now: Duration, indexing: Option<Indexing>) -> Self {
        let indexed = indexing.map_or(f64::INFINITY, |indexing| {
            now.saturating_sub(self.at).as_secs_f64() * f64::from(indexing.rows_per_second)
        });
        let left = if self.rows > indexed {
            1.0 - indexed / self.rows
        } else {
            0.0
        };
        Self {
            rows: self.rows * left,
            bytes: self.bytes * left,
            at: now,
        }
    }

    pub(crate) fn exceeds(self, limits: Indexing) -> bool {
        self.rows > limits.max_rows as f64 || self.bytes > limits.max_bytes as f64
    }
}
