//! The released predecessor of [`Throttle`](crate::throttle::Throttle).

use crate::Failure;
use crate::backoff::{Backoff, Policy};

/// Divides a write into rounds, with a pause of the backoff between them.
#[derive(Default)]
pub struct Rounds {
    round: u64,
    /// Present from a failure until the next success.
    backoff: Option<Backoff>,
}

impl Rounds {
    /// Whether the pause that the server asks for is short enough to spend within the write.
    pub fn can_wait(failure: &Failure) -> bool {
        Policy::SHORT.can_wait(failure)
    }

    /// The pause for a failure that follows `earlier` others.
    pub fn pause_ms(earlier: u32, failure: &Failure) -> u32 {
        Policy::SHORT.delay_ms(earlier, failure)
    }

    /// The number of pauses so far. A request from an earlier round says nothing about the time after
    /// the last pause, so its failure should not cause another.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Starts the next round, and returns the pause before it. `None` if the write should fail instead.
    pub fn next_pause_ms(&mut self, failure: &Failure) -> Option<u32> {
        let backoff = self.backoff.get_or_insert(Backoff::new(&Policy::SHORT));
        let pause = backoff.next_delay_ms(0, failure)?;
        self.round += 1;
        Some(pause)
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.backoff = None;
    }
}
