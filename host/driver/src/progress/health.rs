//! Decides whether a sink is stuck, taking the failures of its earlier workers into account.

use mz_sink_health::{FAILING, Observation, StuckReason, stuck};

use super::{Progress, lock};

impl Progress {
    /// Returns why the sink is stuck, or `None` if it is not. Unlike the result of [`stuck`], this
    /// result does not change across failed restarts, so alert timers are not reset.
    #[doc(hidden)]
    pub fn stuck(&self, seen: &Observation) -> Option<StuckReason> {
        let state = lock(&self.state);
        if state.is_history_lost {
            return Some(StuckReason::HistoryLost);
        }
        stuck(&Observation {
            failing: seen.failing.max(state.is_crash_looping.then_some(FAILING)),
            margin_ms: seen.margin_ms.filter(|_| !state.closes_gaps),
            ..*seen
        })
    }

    /// Clears the failure state when an operator restarts a failed sink. Otherwise the new worker
    /// would count as failing until its first commit, which a snapshot can delay.
    #[doc(hidden)]
    pub fn forget_failures(&self) {
        lock(&self.state).forget_failures();
    }

    /// Sets whether the sink recovers from lost history automatically.
    #[doc(hidden)]
    pub fn set_closes_gaps(&self, closes_gaps: bool) {
        lock(&self.state).closes_gaps = closes_gaps;
    }
}
