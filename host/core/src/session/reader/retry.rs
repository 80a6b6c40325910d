//! Decides which errors from Materialize are retried, and after what delay.

use std::time::Duration;

use crate::classify::{self, ErrorClass};
use crate::retry::{Entropy, Retries, RetryPolicy};
use crate::server_error::ServerError;

#[derive(Debug)]
pub(super) struct SourceRetries {
    pub(super) budget: Retries,
    pub(super) entropy: Entropy,
    pub(super) was_connected: bool,
    /// Whether the sink has read or committed anything, so that its configuration is plausible.
    pub(super) has_worked: bool,
    pub(super) looked_up_again: bool,
    /// Whether a view is being replaced by a new object with the same name, and the new object has
    /// not been read yet.
    pub(super) has_new_object: bool,
    renewed_credentials: bool,
    /// The number of consecutive attempts in which a view was missing or produced an error.
    view_errors: u32,
}

impl SourceRetries {
    pub(super) fn new(seed: u64, was_connected: bool) -> Self {
        Self {
            budget: Retries::default(),
            entropy: Entropy::new(seed),
            was_connected,
            has_worked: was_connected,
            looked_up_again: false,
            has_new_object: false,
            renewed_credentials: false,
            view_errors: 0,
        }
    }

    /// Resets the retry state. Call this only when the subscriptions make progress, because a
    /// successful connection alone does not prove recovery.
    pub(super) fn recovered(&mut self) {
        self.has_worked = true;
        self.budget.reset();
        self.renewed_credentials = false;
        self.looked_up_again = false;
        self.view_errors = 0;
        self.has_new_object = false;
    }

    /// Returns the delay before rereading a missing or failing view. These retries do not count
    /// against the retry budget.
    pub(super) fn backoff(&mut self, policy: &RetryPolicy) -> Duration {
        let wait = policy.backoff(self.view_errors, self.entropy.unit());
        self.view_errors = self.view_errors.saturating_add(1);
        // The server has responded, so earlier connection failures are over.
        self.budget.reset();
        wait
    }

    /// Returns whether reconnecting and repeating the lookup may resolve this error. Some classes
    /// of error get only one such retry, which this call uses up.
    pub(super) fn should_retry(
        &mut self,
        class: ErrorClass,
        phase: classify::Phase,
        error: &ServerError,
    ) -> bool {
        match class {
            // Before the first connection nothing is retried, so that a wrong URL is reported at
            // once. A supervisor can restart the process.
            ErrorClass::Transient => self.was_connected,
            ErrorClass::Fatal if classify::is_login_failure(error) => {
                self.was_connected && !classify::is_permanent(error)
            }
            // Once the sink has worked, retry unknown errors. A newer server can have temporary
            // errors that the host does not recognise.
            ErrorClass::Fatal if self.has_worked && !classify::is_permanent(error) => true,
            // A deployment may grant privileges a moment after it has created the object.
            ErrorClass::Fatal if self.has_new_object && classify::is_denied(error) => true,
            ErrorClass::FellBehind => true,
            ErrorClass::CredentialsExpired => {
                !std::mem::replace(&mut self.renewed_credentials, true)
            }
            // A new lookup may find the real cause: a new index, or an object that was dropped or
            // replaced.
            ErrorClass::HistoryLost | ErrorClass::ObjectDropped => {
                !std::mem::replace(&mut self.looked_up_again, true)
            }
            // Statements after the connection's setup refer to an object, so retry once. A new
            // catalog lookup may find the real cause of the error.
            ErrorClass::Fatal if phase != classify::Phase::SetUp => {
                !std::mem::replace(&mut self.looked_up_again, true)
            }
            _ => false,
        }
    }
}
