//! Decides whether to retry or stop after an error from Materialize.

use std::time::Duration;

use super::{Outcome, Phase, Reader};
use crate::catalog::CatalogError;
use crate::classify::{ErrorClass, classify, view_error};
use crate::ledger::GapCause;
use crate::recovery::{Cause, Recovery};
use crate::server_error::ServerError;
use crate::session::command::Notice;
use crate::session::connection::SourceError;
use crate::session::{Context, OnKeyViolation, SessionError};

/// The maximum delay between two catalog lookups while waiting for a dropped view to reappear. The
/// wait ends early if the name watch sees the view again.
const MAX_AWAIT: Duration = Duration::from_secs(10);

impl Reader {
    pub(super) fn failed(
        &mut self,
        view: usize,
        failure: SourceError,
        cx: &mut Context,
    ) -> Outcome {
        let (phase, mut error) = match failure {
            SourceError::Server(phase, error) => (phase, error),
            SourceError::Temporary(SessionError::Catalog(CatalogError::Awaited(name)))
                if self.context.is_once =>
            {
                return Outcome::Failed(CatalogError::Dropped(name).into());
            }
            SourceError::Temporary(error @ SessionError::Catalog(CatalogError::Awaited(_))) => {
                self.retries.has_new_object = true;
                let wait = self.retries.backoff(&self.config.retry).min(MAX_AWAIT);
                return self.wait(wait, error, cx);
            }
            SourceError::Temporary(error) => return self.retry_or_fail(true, error, cx),
            SourceError::Final(SessionError::TooManyDuplicates { object, view: name }) => {
                return self.await_unique_keys(view, name, object, cx);
            }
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
        view_error::add_hint(
            &mut error,
            self.objects.get(view).map(|found| found.object.sql_name()),
        );
        if let Some(error) = self.unreadable_omission(view, class, &error) {
            return Outcome::Failed(error.into());
        }
        self.abandon_refused_omission(class, &error);
        let after_error = self.spec.preferred(Cause::ViewError);
        let is_retryable = match class {
            ErrorClass::StreamPoisoned if after_error != Recovery::Stop => {
                if view < self.objects.len() && self.expire(view, GapCause::ViewError, after_error)
                {
                    let object = self.objects[view].object.name();
                    cx.tell(Notice::ViewFailed { object });
                    // The error may exist only in the view's history, so a run-once session rereads
                    // the view at the current time before it gives up.
                    if self.context.is_once {
                        self.look_up_again(cx);
                        return Outcome::Nothing;
                    }
                }
                return self.wait_until_healthy(error, cx);
            }
            // The omitted snapshot has not begun, and no delivered view has lost anything.
            ErrorClass::HistoryLost if self.omits_at.is_some() => true,
            ErrorClass::HistoryLost if self.rereads_held(view) => {
                // Views under a hold lose their history together, so recover all of them at once.
                let before = self.expired.all();
                for view in 0..self.objects.len() {
                    if self.rereads_held(view) {
                        self.history_lost(view, cx);
                    }
                }
                if self.expired.all() != before {
                    self.look_up_again(cx);
                    return Outcome::Nothing;
                }
                true
            }
            ErrorClass::HistoryLost if self.retries.looked_up_again => self.history_lost(view, cx),
            ErrorClass::ObjectDropped if self.spec.follows(&self.config) => true,
            class => self.retries.should_retry(class, phase, &error),
        };
        let failure = match class {
            ErrorClass::Transient if !self.retries.was_connected => {
                SessionError::Unreachable(error)
            }
            class => SessionError::Server { class, error },
        };
        self.retry_or_fail(is_retryable, failure, cx)
    }

    /// Restarts reading after a backoff. The attempt does not count against the retry budget.
    fn wait_until_healthy(&mut self, error: ServerError, cx: &mut Context) -> Outcome {
        if self.context.is_once {
            return Outcome::Failed(SessionError::ViewBroken(error));
        }
        let wait = self.retries.backoff(&self.config.retry);
        let class = ErrorClass::StreamPoisoned;
        self.wait(wait, SessionError::Server { class, error }, cx)
    }

    /// Handles a view that has too many duplicated keys to track. If the sink can recover with a
    /// resync or a snapshot, the view is reread until few enough duplicates remain, without using
    /// the retry budget. Otherwise the session fails.
    fn await_unique_keys(
        &mut self,
        view: usize,
        name: String,
        object: String,
        cx: &mut Context,
    ) -> Outcome {
        let recovery = self.after_history_loss(view);
        let may_reread = matches!(recovery, Recovery::Resync | Recovery::Snapshot)
            && self.config.on_key_violation != OnKeyViolation::Stall;
        let is_new = may_reread && self.expire(view, GapCause::DuplicateKeys, recovery);
        // A run-once session rereads the view only once, in case the duplicates exist only in its
        // history.
        if !may_reread || (self.context.is_once && !is_new) {
            return Outcome::Failed(SessionError::TooManyDuplicates { object, view: name });
        }
        let wait = self.retries.backoff(&self.config.retry);
        self.wait(wait, SessionError::AwaitingUniqueKeys(object), cx)
    }

    fn after_history_loss(&self, view: usize) -> Recovery {
        if view < self.objects.len() {
            self.spec.preferred(crate::recovery::Cause::HistoryLost)
        } else {
            Recovery::Stop
        }
    }

    fn rereads_held(&self, view: usize) -> bool {
        let recovery = self.after_history_loss(view);
        matches!(recovery, Recovery::Resync | Recovery::Snapshot)
            && self.spec.holds(&self.objects[view], &self.config)
    }

    /// Schedules the recovery of a view whose history is lost. Returns whether the session
    /// continues.
    fn history_lost(&mut self, view: usize, cx: &mut Context) -> bool {
        // Before the first batch, only the snapshot's timestamp can have expired, and the retry
        // picks a new timestamp.
        let Some(from) = self.backlog.lower else {
            return true;
        };
        let recovery = self.after_history_loss(view);
        if recovery == Recovery::Stop {
            return false;
        }
        // An attempt reveals the loss of only one view, so many views would use up the retries.
        if self.expired.record_loss(view, from) {
            self.retries.budget.reset();
        }
        let is_new = if recovery == Recovery::Skip {
            let is_new = self.expired.skips.insert(view);
            // The failed attempt has consumed the skips of the other views.
            let mut lost = self.expired.lost_at(from);
            lost.retain(|view| self.after_history_loss(*view) == Recovery::Skip);
            self.expired.skips.extend(lost);
            is_new
        } else {
            self.expire(view, GapCause::HistoryLost, recovery)
        };
        let object = self.objects[view].object.name();
        if is_new {
            cx.tell(match recovery {
                Recovery::Resync => Notice::Resyncing { object },
                _ => Notice::HistoryLost { object, recovery },
            });
        }
        true
    }

    /// Schedules a resync or a snapshot of `view`. Returns true if the view had neither pending
    /// before.
    fn expire(&mut self, view: usize, cause: GapCause, recovery: Recovery) -> bool {
        let is_new = !self.expired.contains(view);
        self.expired.keeps_versions = false;
        if self.spec.resyncs() || self.spec.snapshots_by_default() {
            self.expired.add_gap(view, cause);
        }
        // Before the first commit, a resync has no delivered rows to compare with.
        if recovery == Recovery::Snapshot || self.backlog.lower.is_none() {
            self.expired.add_snapshot(view);
        }
        is_new
    }

    /// Handles an error on the side connection. A server error affects reading only while the
    /// reader is waiting for a timestamp from that connection: a held timestamp, or the goal of a
    /// run-once session.
    pub(super) fn side_failed(&mut self, failure: SourceError, cx: &mut Context) -> Outcome {
        let is_optional = !matches!(self.phase, Phase::Holding(_)) && !self.awaits_goal();
        match failure {
            // The session can continue without the side connection: the polled frontiers are only
            // informational, and a running subscription retains its own history.
            _ if is_optional => {
                self.side.disconnect(cx);
                if let SourceError::Server(_, error) = failure {
                    cx.tell(Notice::MarginUnknown { error });
                }
                Outcome::Nothing
            }
            SourceError::Final(error) => Outcome::Failed(error),
            SourceError::Temporary(error) => self.retry_or_fail(true, error, cx),
            SourceError::Server(phase, mut error) => {
                view_error::add_hint(
                    &mut error,
                    self.objects.iter().map(|found| found.object.sql_name()),
                );
                let class = match classify(phase, error.code.as_deref(), &error.message) {
                    // The side connection's transaction waited so long that its own timestamp
                    // expired, and a retry gets a new timestamp. This does not mean that the
                    // history since the last commit is lost: only an error on a view's subscription
                    // can show that.
                    ErrorClass::HistoryLost => ErrorClass::Transient,
                    ErrorClass::StreamPoisoned
                        if self.spec.preferred(Cause::ViewError) != Recovery::Stop =>
                    {
                        return self.wait_until_healthy(error, cx);
                    }
                    class => class,
                };
                let is_retryable = (class == ErrorClass::ObjectDropped
                    && self.spec.follows(&self.config))
                    || self.retries.should_retry(class, phase, &error);
                self.retry_or_fail(is_retryable, SessionError::Server { class, error }, cx)
            }
        }
    }

    /// Restarts reading after a backoff if the error is retryable and the retry budget allows.
    /// Otherwise fails.
    pub(super) fn retry_or_fail(
        &mut self,
        is_retryable: bool,
        failure: SessionError,
        cx: &mut Context,
    ) -> Outcome {
        self.disconnect(cx);
        let jitter = self.retries.entropy.unit();
        if !is_retryable {
            self.phase = Phase::Stopped;
            return Outcome::Failed(failure);
        }
        let budget = &mut self.retries.budget;
        let Some(wait) = budget.next_wait(&self.config.retry, cx.now, None, jitter) else {
            self.phase = Phase::Stopped;
            return Outcome::Failed(SessionError::RetriesSpent {
                last: Box::new(failure),
                tries: self.config.retry.attempts,
                committed: self.backlog.lower,
            });
        };
        self.wait(wait, failure, cx)
    }

    /// Disconnects, reports the error, and restarts reading after `wait`.
    pub(super) fn wait(
        &mut self,
        wait: Duration,
        error: SessionError,
        cx: &mut Context,
    ) -> Outcome {
        self.disconnect(cx);
        cx.retrying(error, wait, self.retries.budget.failures());
        let until = cx.now.saturating_add(wait);
        self.phase = Phase::Waiting { until };
        Outcome::Nothing
    }
}
