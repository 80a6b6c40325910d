//! Keeps an automatic restart from bringing back a sink that was retired meanwhile.

use std::sync::Mutex;

use super::{Progress, lock};

#[derive(Debug, Default)]
struct State {
    has_checkpoint: bool,
    /// Set before an automatic restart: whether the sink has called its failure permanent.
    follows_permanent_error: Option<bool>,
}

#[derive(Debug, Default)]
pub(crate) struct RestartGuard(Mutex<State>);

impl RestartGuard {
    pub(crate) fn set_has_checkpoint(&self, has_checkpoint: bool) {
        lock(&self.0).has_checkpoint = has_checkpoint;
    }

    /// Whether the worker that starts now must find a checkpoint. A volatile target can lose it in an
    /// outage, and reports a retirement as a permanent error.
    pub(crate) fn expects_checkpoint(&self, is_volatile: bool) -> bool {
        let mut state = lock(&self.0);
        let restart = state.follows_permanent_error.take();
        state.has_checkpoint && restart.is_some_and(|is_permanent| is_permanent || !is_volatile)
    }
}

impl Progress {
    /// Announces that the next worker starts without an operator's request. Internal.
    #[doc(hidden)]
    pub fn restarts_automatically(&self, follows_permanent_error: bool) {
        lock(&self.restart.0).follows_permanent_error = Some(follows_permanent_error);
        lock(&self.course).is_crash_looping = true;
    }
}
