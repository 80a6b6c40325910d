//! Prevents an automatic restart from recreating a sink that was retired meanwhile.

use super::{Progress, lock};

impl Progress {
    pub(crate) fn set_has_checkpoint(&self, has_checkpoint: bool) {
        lock(&self.state).has_checkpoint = has_checkpoint;
    }

    /// Whether the starting worker must find a checkpoint. After an automatic restart, a checkpoint
    /// that has disappeared means that the sink was retired. A volatile target can also lose its
    /// checkpoint in an outage, but reports a retirement as a permanent error. Its checkpoint is
    /// therefore required only after such an error.
    pub(crate) fn expects_checkpoint(&self, is_volatile: bool) -> bool {
        let mut state = lock(&self.state);
        let restart = state.follows_permanent_error.take();
        state.has_checkpoint && restart.is_some_and(|is_permanent| is_permanent || !is_volatile)
    }

    /// Records that the next worker is an automatic restart, not one that an operator requested.
    pub fn restarts_automatically(&self, follows_permanent_error: bool) {
        let mut state = lock(&self.state);
        state.follows_permanent_error = Some(follows_permanent_error);
        state.is_crash_looping = true;
    }
}
