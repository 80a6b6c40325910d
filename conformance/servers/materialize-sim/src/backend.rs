//! The open sessions, as other sessions and tests see them.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::control::Control;
use crate::faults::Failure;
use crate::variables::SYSTEM;
use crate::world::Inner;

/// The default of `max_connections`.
pub(crate) const DEFAULT_MAX_CONNECTIONS: usize = 5000;

/// The part of `max_connections` that is reserved for superusers.
const RESERVED_CONNECTIONS: usize = 3;

/// An open session.
pub(crate) struct Backend {
    /// The secret of cancel requests.
    pub(crate) key: i32,
    pub(crate) user: String,
    pub(crate) activity: Activity,
    pub(crate) cancel: Arc<Notify>,
    /// Closes the connection without a message.
    pub(crate) close: Arc<Notify>,
}

/// What the transaction of a session does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Other,
    Hold,
    Subscription,
    Names,
}

impl Inner {
    /// Checks `max_connections` for a new session of `user`.
    pub(crate) fn admit(&self, user: &str) -> Result<(), Failure> {
        let current = self
            .backends
            .values()
            .filter(|backend| backend.user != SYSTEM)
            .count();
        if user != SYSTEM && current + RESERVED_CONNECTIONS >= self.max_connections {
            return Err(Failure::connection_limit(current, self.max_connections));
        }
        Ok(())
    }
}

/// Counting and closing sessions.
impl Control {
    /// Returns the number of logins so far, including refused ones.
    pub fn logins(&self) -> usize {
        self.world.inner().login_count
    }

    /// Returns the number of open transactions that hold history.
    pub fn holds(&self) -> usize {
        let backends = &self.world.inner().backends;
        backends
            .values()
            .filter(|backend| backend.activity == Activity::Hold)
            .count()
    }

    /// Closes only the connections whose transactions hold history.
    pub fn kill_holds(&self) {
        self.kill(Activity::Hold);
    }

    /// Closes only the connections of running subscriptions to objects.
    pub fn kill_subscriptions(&self) {
        self.kill(Activity::Subscription);
    }

    pub(crate) fn kill(&self, activity: Activity) {
        for backend in self.world.inner().backends.values() {
            if backend.activity == activity {
                backend.close.notify_one();
            }
        }
    }
}
