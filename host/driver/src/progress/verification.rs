//! The state that a worker shares with the task that verifies its target.

use std::sync::Arc;

use mz_sink_compare::verification::Verification;
use mz_sink_health::Activity;
use mz_sink_protocol::catalog::ResolvedObject;
use tokio::sync::{RwLockReadGuard, RwLockWriteGuard};

use super::{Progress, lock};

/// Coordination between a worker and its verification task. Internal.
#[doc(hidden)]
impl Progress {
    /// Returns the result of the last comparison of the target with its views, if there is one.
    pub fn verification(&self) -> Option<Arc<Verification>> {
        lock(&self.state).verification.clone()
    }

    pub fn set_verification(&self, last: Option<Verification>) {
        lock(&self.state).verification = last.map(Arc::new);
    }

    /// Adopts a previous worker's comparison result. Does nothing if there is a result already, or
    /// if verification is disabled and the result has no leftovers.
    pub fn inherit_verification(&self, earlier: Verification) {
        let mut state = lock(&self.state);
        if !state.is_verification_disabled || !earlier.leftovers.is_empty() {
            state.verification.get_or_insert_with(|| Arc::new(earlier));
        }
    }

    /// Enables or disables verification. Disabling it clears the last result, which would never be
    /// refreshed, unless it has leftovers.
    pub fn enable_verification(&self, is_enabled: bool) {
        let mut state = lock(&self.state);
        state.is_verification_disabled = !is_enabled;
        (state.verification).take_if(|last| !is_enabled && last.leftovers.is_empty());
        state.subscribed_objects.clear();
    }

    /// Returns the objects that the worker last subscribed to. Empty if verification is disabled.
    pub fn subscribed_objects(&self) -> Vec<ResolvedObject> {
        lock(&self.state).subscribed_objects.clone()
    }

    pub(crate) fn set_subscribed_objects(&self, objects: &[ResolvedObject]) {
        let mut state = lock(&self.state);
        if !state.is_verification_disabled {
            state.subscribed_objects = objects.to_vec();
        }
    }

    /// Whether the worker owns the sink and is streaming changes, with no snapshot in progress and
    /// no current failure.
    pub fn is_running(&self) -> bool {
        let state = lock(&self.state);
        state.activity() == Activity::Running && state.failures == 0
    }

    /// Waits until no batch is being written, and blocks further batches until the returned guard
    /// is dropped.
    pub async fn between_batches(&self) -> RwLockWriteGuard<'_, ()> {
        self.writes.write().await
    }

    /// Waits until no repair is running, and blocks further repairs until the returned guard is
    /// dropped.
    pub async fn between_repairs(&self) -> RwLockReadGuard<'_, ()> {
        self.writes.read().await
    }
}
