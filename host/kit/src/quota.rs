//! Simulates a target that accepts a number of HTTP requests in each window.

use std::time::Duration;

use tokio::time::Instant;

/// The time from a window's first 429 to the next window. Counting from there makes the number of
/// accepted requests independent of the machine's speed.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Quota {
    allowed: u32,
    used: u32,
    renews_at: Option<Instant>,
}

impl Quota {
    pub(crate) fn new(allowed: u32) -> Self {
        Self {
            allowed,
            used: 0,
            renews_at: None,
        }
    }

    /// Counts a request, or returns the time until the next window.
    pub(crate) fn take(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if self.renews_at.take_if(|at| *at <= now).is_some() {
            self.used = 0;
        }
        if self.used == self.allowed {
            return Some(*self.renews_at.get_or_insert(now + PAUSE) - now);
        }
        self.used += 1;
        None
    }
}
