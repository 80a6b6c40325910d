//! Decides what follows a failed worker: a standby, a restart, or a wait for an operator.

use std::time::Duration;

use mz_sink_core::retry::RetryPolicy;
use mz_sink_health::{Activity, StuckReason};
use mz_sink_runtime::{Failure, random_seed};

use super::{Next, RESTARTS, SinkSupervisor, Version};
use crate::monitor;

/// The longest time that a standby waits for a commit of the other process.
const LONGEST_STANDBY: Duration = Duration::from_secs(24 * 60 * 60);

/// After this many consecutive failures of any kind, a permanent one keeps the sink stopped.
const PERMANENT_FAILURES: u32 = 5;

impl SinkSupervisor {
    /// Enters standby after another process has taken over. The next worker waits until that
    /// process has committed nothing for a while.
    pub(super) fn stand_by(&mut self, failure: &Failure, has_committed: bool) {
        let first = self.launcher.resources.serve.take_over_after;
        // Two processes could keep interrupting each other's long snapshot, so a process that has
        // committed nothing doubles its wait.
        let longer = if has_committed { None } else { self.standby };
        self.standby = match longer {
            Some(last) => {
                let policy = RetryPolicy {
                    min_backoff: last,
                    max_backoff: LONGEST_STANDBY,
                    ..RESTARTS
                };
                Some(policy.backoff(1, 1.0))
            }
            None => first,
        };
        let code = failure.code();
        tracing::info!(sink = %self.launcher.name, %code, "another process has taken over, so this one stands by");
    }

    /// Backs off, or waits for an operator, after a failure that cannot be rolled back.
    pub(super) async fn handle_failure(
        &mut self,
        failure: &Failure,
        version: Box<Version>,
    ) -> Next {
        // Release the permits, so that other sinks can run during the wait.
        self.sessions = None;
        self.slot = None;
        // 53 bits make a number in [0, 1).
        let jitter = (random_seed() >> 11) as f64 / (1_u64 << 53) as f64;
        let now = self.started.elapsed();
        let wait = self.retries.next_wait(&RESTARTS, now, None, jitter);
        // Retry even permanent failures a few times, because somebody may soon fix the target.
        let is_hopeless = failure.is_permanent() && self.retries.failures() > PERMANENT_FAILURES;
        let may_restart = failure.is_transient() && !is_hopeless;
        let wait = if may_restart { wait } else { None };
        let Some(wait) = wait else {
            let what = if failure.code() == StuckReason::HistoryLost.code() {
                "stopped, and needs an operator"
            } else {
                "stopped, and needs an operator: fix the cause, then restart the sink, or change \
                 or touch one of its files"
            };
            self.report(failure, what);
            self.launcher.record.is(Activity::Failed);
            let next = self.change_or_rejoin(version).await;
            self.launcher.record.progress.forget_failures();
            return next;
        };
        let shown = humantime::format_duration(Duration::from_secs(wait.as_secs() + 1));
        self.report(failure, &format!("stopped; restarting in {shown}"));
        self.launcher.record.progress.set_next_retry(wait);
        self.launcher.record.is(Activity::Restarting);
        let mut same = Version::new(version.sink.clone());
        same.loaded.clone_from(&version.loaded);
        tokio::select! {
            () = tokio::time::sleep(wait) => {
                self.launcher.record.progress.restarts_automatically(failure.is_permanent());
                Some(version)
            }
            next = self.change_or_rejoin(same) => next,
        }
    }

    /// As [`Self::change`], but returns `version` as a standby once another process delivers the
    /// sink. This process would otherwise keep reporting a failure that is over.
    async fn change_or_rejoin(&mut self, version: Box<Version>) -> Next {
        let record = self.launcher.record.clone();
        let standby = if self.may_rejoin {
            self.launcher.resources.serve.take_over_after
        } else {
            None
        };
        tokio::select! {
            next = self.change() => next,
            () = monitor::other_process_delivers(&record), if standby.is_some() => {
                (self.standby, self.may_rejoin) = (standby, false);
                record.progress.restarts_automatically(true);
                Some(version)
            }
        }
    }
}
