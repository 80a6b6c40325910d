//! The facts about a sink's health that outlive its workers.

use std::time::Duration;

use mz_sink_health::{Activity, FAILING, Observation, StuckReason, stuck};
use mz_sink_message::Message;
use tokio::time::Instant;

use super::{Progress, lock};
use crate::timers::shortened;

impl Progress {
    /// Returns why the sink is stuck, or `None` if it is not. Unlike the result of [`stuck`], this
    /// result does not change across failed restarts, so alert timers are not reset.
    pub fn stuck(&self, seen: &Observation) -> Option<StuckReason> {
        let state = lock(&self.state);
        if state.is_history_lost {
            return Some(StuckReason::HistoryLost);
        }
        let is_failing = state.is_crash_looping || seen.failing >= Some(shortened(FAILING));
        let failing = seen.failing.max(is_failing.then_some(FAILING));
        if seen.activity == Activity::StandingBy && failing >= Some(FAILING) {
            return Some(StuckReason::Failing);
        }
        stuck(&Observation {
            failing,
            margin_ms: if state.closes_gaps {
                None
            } else {
                seen.margin_ms
            },
            ..*seen
        })
    }

    /// Clears the failure state when an operator restarts a failed sink. Otherwise the new worker
    /// would count as failing until its first commit, which a snapshot can delay.
    pub fn forget_failures(&self) {
        lock(&self.state).forget_failures();
    }

    /// Clears the failures of a standby, because the worker that took over from it has delivered.
    pub fn other_worker_delivered(&self) {
        let mut state = lock(&self.state);
        if state.activity() == Activity::StandingBy {
            state.forget_failures();
        }
    }

    /// Gives a standby the failure of the active worker, so that a takeover does not hide it.
    pub fn other_worker_failed(&self, error: Message) {
        let mut state = lock(&self.state);
        if state.activity() == Activity::StandingBy && state.failing_since.is_none() {
            state.failed(StuckReason::Failing.code(), error, Instant::now());
        }
    }

    /// Returns whether the current worker has delivered nothing since it started.
    pub fn is_new_worker(&self) -> bool {
        !lock(&self.state).has_delivered
    }

    /// Returns whether the sink is waiting for a quota, and for nothing else.
    pub fn awaits_quota(&self) -> bool {
        lock(&self.state).throttled_until > Some(Instant::now())
    }

    /// Returns how often the worker reads the checkpoint while it stands by.
    pub fn standby_interval(&self) -> Duration {
        lock(&self.state).standby_interval
    }

    /// Returns the time until the next retry or restart, while the sink waits for one.
    pub fn next_retry(&self) -> Option<Duration> {
        (lock(&self.state).retry_at?).checked_duration_since(Instant::now())
    }

    /// Records that the sink is restarted after `wait`.
    pub fn set_next_retry(&self, wait: Duration) {
        lock(&self.state).retry_at = Instant::now().checked_add(wait);
    }

    /// Returns how far this machine's clock is ahead of Materialize's, or 0 if they agree.
    pub fn clock_skew_ms(&self) -> i64 {
        lock(&self.state).clock_skew_ms
    }

    /// Replaces [`Self::clock_skew_ms`], and returns the previous value.
    pub fn set_clock_skew_ms(&self, skew_ms: i64) -> i64 {
        std::mem::replace(&mut lock(&self.state).clock_skew_ms, skew_ms)
    }

    /// Sets whether the sink recovers from lost history automatically.
    pub fn set_closes_gaps(&self, closes_gaps: bool) {
        lock(&self.state).closes_gaps = closes_gaps;
    }
}
