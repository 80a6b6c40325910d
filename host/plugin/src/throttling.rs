//! Records a sink's pauses after a 429 or for a rate limit, for its status, metrics and timeouts.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::mutex::lock;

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

impl State {
    fn remaining(&self, now: Instant) -> Duration {
        self.resumes_at
            .unwrap_or(now)
            .saturating_duration_since(now)
    }
}

impl Throttling {
    /// Records a pause that begins now. Overlapping pauses count once.
    pub(crate) fn record_pause(&self, pause: Duration) {
        let now = Instant::now();
        let mut state = lock(&self.0);
        let added = pause.saturating_sub(state.remaining(now));
        state.total = state.total.saturating_add(added);
        state.resumes_at = state.resumes_at.max(now.checked_add(pause));
    }

    /// Returns [`Self::total`] without the rest of the current pause.
    pub(crate) fn elapsed(&self) -> Duration {
        let state = lock(&self.0);
        state.total.saturating_sub(state.remaining(Instant::now()))
    }

    /// Records that the sink has acknowledged a new row, or finished a write.
    pub(crate) fn record_progress(&self) {
        let mut state = lock(&self.0);
        state.progressed_at = state.resumes_at.map(|_| Instant::now());
    }

    pub(crate) fn total(&self) -> Duration {
        lock(&self.0).total
    }

    pub(crate) fn is_throttled(&self) -> bool {
        let resumes_at = lock(&self.0).resumes_at;
        resumes_at.is_some_and(|resumes_at| resumes_at.elapsed() < LINGER)
    }

    pub(crate) fn since_progress(&self) -> Option<Duration> {
        let progressed_at = lock(&self.0).progressed_at?;
        self.is_throttled().then(|| progressed_at.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_counts_only_while_the_sink_is_throttled() {
        let throttling = Throttling::default();
        let pause = Duration::from_secs(90);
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
