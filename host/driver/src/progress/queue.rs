//! Shows a sink as queued while one of its reads waits for the memory budget.

use std::sync::Arc;

use tokio::time::Instant;

use super::{Progress, lock};

/// A guard that marks one read as waiting for the memory budget until it is dropped.
pub struct QueuedRead(Arc<Progress>);

impl Progress {
    /// Marks one read as waiting for the memory budget.
    pub fn queue(self: &Arc<Self>) -> QueuedRead {
        let mut state = lock(&self.state);
        state.queued_reads += 1;
        state.queued_since.get_or_insert_with(Instant::now);
        QueuedRead(self.clone())
    }
}

impl Drop for QueuedRead {
    /// Ends the wait, and shifts the health timers by its duration, so that time spent queued does
    /// not make the sink count as stuck.
    fn drop(&mut self) {
        let progress = &self.0;
        let mut state = lock(&progress.state);
        state.queued_reads -= 1;
        if state.queued_reads > 0 {
            return;
        }
        let Some(since) = state.queued_since.take() else {
            return;
        };
        let now = Instant::now();
        let postponed = |moment: Instant| now.min(moment + (now - since));
        state.failing_since = state.failing_since.map(postponed);
        for moment in [&progress.last_news, &progress.unwritten_since] {
            if let Some(ago) = progress.ago(moment, now) {
                progress.note(moment, postponed(now - ago));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mz_sink_health::{FAILING, StuckReason, stuck};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_after_a_lost_connection_is_not_stuck_but_hides_no_later_failure() {
        let progress = Arc::new(Progress::default());
        let fail = || lock(&progress.state).failed("transient", Default::default(), Instant::now());
        let state = || {
            let seen = progress.snapshot().seen;
            (seen.activity.name(), stuck(&seen))
        };
        progress.begin();
        fail();
        let waiting = progress.queue();
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(state(), ("queued", None));
        drop(waiting);
        assert_eq!(state(), ("starting", None));

        let _waiting = progress.queue();
        fail();
        tokio::time::advance(FAILING).await;
        assert_eq!(state(), ("starting", Some(StuckReason::Failing)));
    }
}
