//! The predecessor of [`Throttle`](crate::throttle::Throttle), kept because it is released API.

use crate::Failure;
use crate::backoff::{Backoff, Policy};

/// A backoff that counts *rounds*. A round is the period between two consecutive backoff pauses of
/// a write.
#[derive(Default)]
pub struct Rounds {
    round: u64,
    /// The current backoff, which exists from a failure until the next success.
    backoff: Option<Backoff>,
}

impl Rounds {
    /// Returns whether the pause that the server asks for is short enough to wait within the write.
    pub fn can_wait(failure: &Failure) -> bool {
        Policy::SHORT.can_wait(failure)
    }

    /// Returns the backoff delay after `failure`. `earlier` is the number of failures before this
    /// one.
    pub fn pause_ms(earlier: u32, failure: &Failure) -> u32 {
        Policy::SHORT.delay_ms(earlier, failure)
    }

    /// Returns the current round, which is the number of pauses so far. A request from an earlier
    /// round was sent before the last pause, so its failure should not cause another pause.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Starts the next round, and returns the pause before it. `None` if the write should fail
    /// instead.
    pub fn next_pause_ms(&mut self, failure: &Failure) -> Option<u32> {
        let backoff = self.backoff.get_or_insert(Backoff::new(&Policy::SHORT));
        let pause = backoff.next_delay_ms(0, failure)?;
        self.round += 1;
        Some(pause)
    }

    /// Records a success, so that the next failure starts with the shortest pause.
    pub fn reset(&mut self) {
        self.backoff = None;
    }
}
