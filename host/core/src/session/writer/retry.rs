//! Retries failed sink calls with backoff.

use std::time::Duration;

use super::{NextCall, Outcome, State, Writer};
use crate::batch::SinkError;
use crate::session::command::Notice;
use crate::session::{Context, Now, OnFailure, SessionError};

impl Writer {
    /// Makes a write that waits for its retry due now.
    pub(in crate::session) fn end_wait(&mut self, now: Now) {
        if let State::Waiting {
            until,
            then: NextCall::Write(_) | NextCall::Deferred(_),
        } = &mut self.state
        {
            *until = now;
        }
    }

    pub(super) fn wait(&mut self, now: Now, wait: Duration, then: NextCall) {
        let until = now.saturating_add(wait);
        self.state = State::Waiting { until, then };
    }

    /// Schedules the call `then` as a retry of a failed sink call. Gives up instead if the error is
    /// permanent or the retries are exhausted.
    pub(super) fn retry(
        &mut self,
        call: &'static str,
        error: SinkError,
        then: NextCall,
        cx: &mut Context,
    ) -> Outcome {
        let error = SessionError::of_sink(call, error);
        let retry_after = error.retry_after();
        if !matches!(
            error,
            SessionError::SinkRetryable(_)
                | SessionError::SinkUnknown(_)
                | SessionError::SinkTrapped(_)
        ) {
            return Outcome::Failed(error);
        }
        if self.is_once
            && let Some(error) = error.as_used_up_quota()
        {
            return Outcome::Failed(error);
        }
        let jitter = self.entropy.unit();
        let wait = self
            .retries
            .next_wait(&self.config.retry, cx.now, retry_after, jitter);
        // Keep retrying beyond the retry budget, because stopping would release the history holds
        // and force a new snapshot after the outage. A target that responds with a retry-after
        // delay is throttled rather than down, so it gets the extra time even without holds.
        let limit = match retry_after {
            None => self.outage_limit,
            Some(_) if self.is_once => Duration::ZERO,
            Some(_) => self.spec.outage_limit(),
        };
        let outlasts = self.committed.is_some()
            && self.config.on_failure == OnFailure::Stall
            && !matches!(error, SessionError::SinkTrapped(_))
            && cx.now.saturating_sub(self.last_commit) < limit;
        let extended = || self.config.retry.backoff(self.retries.failures(), jitter);
        let Some(wait) = wait.or_else(|| outlasts.then(extended)) else {
            return self.give_up(error, then, cx);
        };
        cx.tell(Notice::Retrying {
            error,
            wait,
            failures: self.retries.failures(),
            is_first: !self.has_committed,
        });
        self.wait(cx.now, wait, then);
        Outcome::Nothing
    }
}
