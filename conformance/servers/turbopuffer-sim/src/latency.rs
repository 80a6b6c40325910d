//! How long requests take, for benchmarks.

use std::collections::HashMap;
use std::time::Duration;

/// turbopuffer's published medians.
const WRITE: Duration = Duration::from_millis(165);
const QUERY: Duration = Duration::from_millis(10);

pub(crate) struct Latency {
    /// The least time between two log entries of a namespace.
    log_interval: Duration,
    /// When the last entry of each namespace starts.
    entries: HashMap<String, Duration>,
}

impl Latency {
    pub(crate) fn new(log_interval: Duration) -> Self {
        Self {
            log_interval,
            entries: HashMap::new(),
        }
    }

    pub(crate) fn of_read(&self) -> Duration {
        QUERY
    }

    /// A write joins the entry that has not started yet, or waits for the next one.
    pub(crate) fn of_write(&mut self, namespace: &str, now: Duration) -> Duration {
        let start = match self.entries.get(namespace) {
            Some(&last) if last >= now => last,
            Some(&last) => now.max(last + self.log_interval),
            None => now,
        };
        self.entries.insert(namespace.to_owned(), start);
        start - now + WRITE
    }
}
