//! Records the pauses that a sink makes after a 429, for its status and metrics.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A sink counts as throttled for this long after a pause. Most quotas are renewed each minute.
const LINGER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Throttling(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    total: Duration,
    resumes_at: Option<Instant>,
    progressed_at: Option<Instant>,
}

impl Throttling {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record_pause(&self, pause: Duration) {
        let mut state = self.state();
        state.total = state.total.saturating_add(pause);
        state.resumes_at = Instant::now().checked_add(pause);
    }

    /// The sink has acknowledged a new row.
    pub(crate) fn record_progress(&self) {
        let mut state = self.state();
        state.progressed_at = state.resumes_at.map(|_| Instant::now());
    }

    pub(crate) fn total(&self) -> Duration {
        self.state().total
    }

    pub(crate) fn is_throttled(&self) -> bool {
        let resumes_at = self.state().resumes_at;
        resumes_at.is_some_and(|resumes_at| resumes_at.elapsed() < LINGER)
    }

    pub(crate) fn since_progress(&self) -> Option<Duration> {
        let progressed_at = self.state().progressed_at?;
        self.is_throttled().then(|| progressed_at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_counts_only_while_the_sink_is_throttled() {
        let (throttling, pause) = (Throttling::default(), Duration::from_secs(90));
        throttling.record_progress();
        throttling.record_pause(pause);
        assert!(throttling.is_throttled());
        assert_eq!(throttling.since_progress(), None);
        throttling.record_progress();
        tokio::time::advance(pause).await;
        assert_eq!(throttling.since_progress(), Some(pause));
        tokio::time::advance(LINGER).await;
        assert_eq!(throttling.since_progress(), None);
        assert_eq!(throttling.total(), pause);
    }
}
