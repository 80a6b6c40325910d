//! Decides whether a sink is stuck, with what is known about its earlier workers.

use mz_sink_health::{FAILING, Observation, StuckReason, stuck};

use super::{Progress, lock};

impl Progress {
    /// Why the sink is stuck, if it is. Unlike [`stuck`], this does not change from one failed start
    /// to the next, which would reset the timers of alerts.
    #[doc(hidden)]
    pub fn stuck(&self, seen: &Observation) -> Option<StuckReason> {
        let course = lock(&self.course);
        if course.is_history_lost {
            return Some(StuckReason::HistoryLost);
        }
        stuck(&Observation {
            failing: seen.failing.max(course.is_crash_looping.then_some(FAILING)),
            margin_ms: seen.margin_ms.filter(|_| !course.closes_gaps),
            ..*seen
        })
    }

    /// Call this when an operator starts a failed sink. The time that it was stopped would otherwise
    /// make the new worker count as failing until its first commit, which a snapshot can delay.
    #[doc(hidden)]
    pub fn forget_failures(&self) {
        lock(&self.course).forget_failures();
    }

    /// Sets whether the sink continues after lost history without an operator.
    #[doc(hidden)]
    pub fn set_closes_gaps(&self, closes_gaps: bool) {
        lock(&self.course).closes_gaps = closes_gaps;
    }
}
