//! Short retries within one write. For longer failures, the host's `[retry]` takes over.

use crate::Failure;

/// How many pauses may follow each other without a success.
const MAX_PAUSES: u32 = 5;
/// Each further pause is twice as long.
const FIRST_PAUSE_MS: u32 = 100;
/// If the server asks for a longer pause, the host waits instead.
const MAX_RETRY_AFTER_MS: u32 = 60_000;

/// An exponential backoff that all concurrent requests of a write share.
#[derive(Default)]
pub struct Backoff {
    round: u64,
    consecutive: u32,
}

impl Backoff {
    /// Whether the pause that the server asks for is short enough to spend within the write.
    pub fn can_wait(failure: &Failure) -> bool {
        failure.retry_after_ms.unwrap_or(0) <= MAX_RETRY_AFTER_MS
    }

    /// The pause for a failure that follows `earlier` others.
    pub fn pause_ms(earlier: u32, failure: &Failure) -> u32 {
        let requested = failure.retry_after_ms.unwrap_or(0);
        requested.max(FIRST_PAUSE_MS << earlier.min(MAX_PAUSES - 1))
    }

    /// The number of pauses so far. A request from an earlier round says nothing about the time after
    /// the last pause, so its failure should not cause another.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Starts the next round, and returns the pause before it. `None` if the write should fail instead.
    pub fn next_pause_ms(&mut self, failure: &Failure) -> Option<u32> {
        if self.consecutive >= MAX_PAUSES || !Self::can_wait(failure) {
            return None;
        }
        let pause = Self::pause_ms(self.consecutive, failure);
        self.round += 1;
        self.consecutive += 1;
        Some(pause)
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.consecutive = 0;
    }
}
