//! Decides whether reading is retried after an error of the source, or ends.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Outcome, Phase, Reader};
use crate::catalog::CatalogError;
use crate::classify::{self, ErrorClass, classify, is_login_rejected};
use crate::ledger::GapCause;
use crate::server_error::ServerError;
use crate::session::command::{Command, Notice};
use crate::session::connection::SourceError;
use crate::session::{Now, OnHistoryLoss, OnViewError, SessionConfig, SessionError};

/// The longest wait between two lookups of a dropped view. A name watch ends it earlier.
const MAX_AWAIT: Duration = Duration::from_secs(10);

impl Reader {
    /// Resets the retry state. Only a stream that delivers proves that a reconnect has worked.
    pub(super) fn recovered(&mut self) {
        self.retries.reset();
        self.renewed_credentials = false;
        self.looked_up_again = false;
        self.view_errors = 0;
        self.has_new_object = false;
    }

    pub(super) fn failed(
        &mut self,
        now: Now,
        view: usize,
        failure: SourceError,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        let (phase, mut error) = match failure {
            SourceError::Server(phase, error) => (phase, error),
            SourceError::Temporary(error @ SessionError::Catalog(CatalogError::Awaited(_))) => {
                let wait = self.backoff(config).min(MAX_AWAIT);
                self.wait(now, wait, error, out);
                return Outcome::Nothing;
            }
            SourceError::Temporary(error) => return self.again(now, true, error, config, out),
            SourceError::Final(error) => return Outcome::Failed(error),
        };
        let class = classify(phase, error.code.as_deref(), &error.message);
        if matches!(
            class,
            ErrorClass::StreamPoisoned | ErrorClass::ResultTooLarge
        ) && self.objects.len() > 1
            && let Some(found) = self.objects.get(view)
        {
            error.message += &format!(" (in {})", found.object.name());
        }
        let again = match class {
            ErrorClass::StreamPoisoned if self.policy.on_view_error == OnViewError::Wait => {
                if view < self.objects.len() && self.expire(view, GapCause::ViewError) {
                    let object = self.objects[view].object.name();
                    out.push_back(Command::Tell(Notice::ViewFailed { object }));
                }
                return self.wait_until_healthy(now, error, config, out);
            }
            ErrorClass::HistoryLost if self.resnapshots_held(view, config) => {
                if self.expire_held(config, out) {
                    self.look_up_again(out);
                    return Outcome::Nothing;
                }
                true
            }
            ErrorClass::HistoryLost if self.looked_up_again && self.policy.resyncs => {
                self.expire_history(view, out);
                self.lower.is_some()
            }
            ErrorClass::HistoryLost if self.looked_up_again => self.history_lost(view, config, out),
            class => self.may_pass(class, phase, &error),
        };
        let failure = match class {
            ErrorClass::Transient if !self.was_connected => SessionError::Unreachable(error),
            class => SessionError::Server { class, error },
        };
        self.again(now, again, failure, config, out)
    }

    /// Starts over after a backoff that does not count against the retry budget.
    fn wait_until_healthy(
        &mut self,
        now: Now,
        error: ServerError,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        let wait = self.backoff(config);
        let class = ErrorClass::StreamPoisoned;
        self.wait(now, wait, SessionError::Server { class, error }, out);
        Outcome::Nothing
    }

    fn backoff(&mut self, config: &SessionConfig) -> Duration {
        let wait = config.retry.backoff(self.view_errors, self.entropy.unit());
        self.view_errors = self.view_errors.saturating_add(1);
        // The server has responded, so earlier connection failures are over.
        self.retries.reset();
        wait
    }

    fn resnapshots_held(&self, view: usize, config: &SessionConfig) -> bool {
        self.objects.get(view).is_some_and(|found| {
            self.policy.holds(found, config)
                && (self.policy.resyncs
                    || self.policy.on_history_loss(found, config) == OnHistoryLoss::Resnapshot)
        })
    }

    /// Held views lose their history together, so all are read again at once. Returns false if they
    /// were already going to be.
    fn expire_held(&mut self, config: &SessionConfig, out: &mut VecDeque<Command>) -> bool {
        let mut is_new = false;
        for view in 0..self.objects.len() {
            is_new |= self.resnapshots_held(view, config) && self.expire_history(view, out);
        }
        is_new
    }

    /// Returns whether the view was not expired before.
    fn expire_history(&mut self, view: usize, out: &mut VecDeque<Command>) -> bool {
        let is_new = self.lower.is_some() && self.expire(view, GapCause::HistoryLost);
        if is_new {
            let object = self.objects[view].object.name();
            out.push_back(Command::Tell(if self.expired.snapshots().contains(&view) {
                let policy = OnHistoryLoss::Resnapshot;
                Notice::HistoryLost { object, policy }
            } else {
                Notice::Resyncing { object }
            }));
        }
        is_new
    }

    /// Schedules a resync of a view, or a snapshot if the settings ask for one. Returns whether the view
    /// was not expired before.
    fn expire(&mut self, view: usize, cause: GapCause) -> bool {
        let is_new = !self.expired.contains(view);
        let resyncs = self.policy.resyncs || cause == GapCause::ViewError;
        if self.policy.resyncs || self.policy.keeps_ledger {
            self.expired.add_gap(view, cause);
        }
        // Before the first commit, there is nothing to compare with.
        if !(resyncs && self.policy.keeps_ledger) || self.lower.is_none() {
            self.expired.add_snapshot(view);
        }
        is_new
    }

    /// Whether a new start from the beginning may succeed.
    fn may_pass(&mut self, class: ErrorClass, phase: classify::Phase, error: &ServerError) -> bool {
        match class {
            // Before the first connection nothing is retried, so that a wrong URL is reported at
            // once. A supervisor can restart the process.
            ErrorClass::Transient => self.was_connected,
            ErrorClass::Fatal if is_login_rejected(error.code.as_deref()) => self.was_connected,
            // A deployment may grant privileges a moment after it has created the object.
            ErrorClass::Fatal if self.has_new_object && classify::is_denied(error) => true,
            ErrorClass::ObjectDropped if self.policy.schema.follows() => true,
            ErrorClass::FellBehind => true,
            ErrorClass::CredentialsExpired => {
                !std::mem::replace(&mut self.renewed_credentials, true)
            }
            // A new look-up may find the real cause: a new index, or an object that was dropped or
            // replaced.
            ErrorClass::HistoryLost | ErrorClass::ObjectDropped => {
                !std::mem::replace(&mut self.looked_up_again, true)
            }
            // An unknown error may be temporary: a newer server can have codes for temporary errors
            // that are not known here. So it is retried once.
            ErrorClass::Fatal if phase != classify::Phase::SetUp => {
                !std::mem::replace(&mut self.looked_up_again, true)
            }
            _ => false,
        }
    }

    /// Whether the policy allows the session to continue.
    fn history_lost(
        &mut self,
        view: usize,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> bool {
        // Without a commit there is no history to lose, and nothing to skip.
        if config.on_history_loss == OnHistoryLoss::Stall || self.lower.is_none() {
            return false;
        }
        match config.on_history_loss {
            OnHistoryLoss::SkipToNow => self.skipping.insert(view),
            _ => self.expire(view, GapCause::HistoryLost),
        };
        let object = self.objects.get(view).map(|found| found.object.name());
        out.push_back(Command::Tell(Notice::HistoryLost {
            object: object.unwrap_or_default(),
            policy: config.on_history_loss,
        }));
        true
    }

    /// The side connection failed.
    pub(super) fn side_failed(
        &mut self,
        now: Now,
        failure: SourceError,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        let is_needless = !matches!(self.phase, Phase::Holding(_));
        match failure {
            // The session can do without this connection: the frontiers are only for information,
            // and a view that has begun to read keeps its own history.
            SourceError::Server(_, error) if is_needless => {
                self.side.disconnect(out);
                out.push_back(Command::Tell(Notice::MarginUnknown { error }));
                Outcome::Nothing
            }
            _ if is_needless => {
                self.side.disconnect(out);
                Outcome::Nothing
            }
            SourceError::Final(error) => Outcome::Failed(error),
            SourceError::Temporary(error) => self.again(now, true, error, config, out),
            SourceError::Server(phase, error) => {
                let class = match classify(phase, error.code.as_deref(), &error.message) {
                    // The transaction waited until its own time was over. The next one gets a new
                    // time. The streams say whether the history since the last commit is there.
                    ErrorClass::HistoryLost => ErrorClass::Transient,
                    ErrorClass::StreamPoisoned
                        if self.policy.on_view_error == OnViewError::Wait =>
                    {
                        return self.wait_until_healthy(now, error, config, out);
                    }
                    class => class,
                };
                let again = self.may_pass(class, phase, &error);
                self.again(
                    now,
                    again,
                    SessionError::Server { class, error },
                    config,
                    out,
                )
            }
        }
    }

    /// Starts over after a wait, if that may help and there are retries left. Otherwise reading
    /// ends.
    pub(super) fn again(
        &mut self,
        now: Now,
        again: bool,
        failure: SessionError,
        config: &SessionConfig,
        out: &mut VecDeque<Command>,
    ) -> Outcome {
        self.disconnect(out);
        let jitter = self.entropy.unit();
        if !again {
            self.phase = Phase::Stopped;
            return Outcome::Failed(failure);
        }
        let Some(wait) = self.retries.next_wait(&config.retry, now, None, jitter) else {
            self.phase = Phase::Stopped;
            return Outcome::Failed(SessionError::RetriesSpent {
                last: Box::new(failure),
                tries: config.retry.attempts,
                committed: self.lower,
            });
        };
        self.wait(now, wait, failure, out);
        Outcome::Nothing
    }

    /// Starts over after this time.
    pub(super) fn wait(
        &mut self,
        now: Now,
        wait: Duration,
        why: SessionError,
        out: &mut VecDeque<Command>,
    ) {
        self.disconnect(out);
        out.push_back(Command::Tell(Notice::Retrying {
            error: why,
            wait,
            failures: self.retries.failures(),
            is_first: false,
        }));
        self.phase = Phase::Waiting {
            until: now.saturating_add(wait),
        };
    }
}
