//! What a worker shares with the task that verifies its target.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::verification::Verification;
use mz_sink_health::Activity;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::{Progress, lock};

#[derive(Debug, Default)]
pub(super) struct VerificationState {
    last: Mutex<Option<Arc<Verification>>>,
    is_disabled: AtomicBool,
    objects: Mutex<Vec<ResolvedObject>>,
    /// Shared by the worker's writes, and exclusive during its repair. It only orders them: the
    /// checkpoint fences both.
    writes: RwLock<()>,
}

/// Internal.
#[doc(hidden)]
impl Progress {
    /// The result of the worker's last comparison, if it makes any.
    pub fn verification(&self) -> Option<Arc<Verification>> {
        lock(&self.verification.last).clone()
    }

    pub fn set_verification(&self, last: Option<Verification>) {
        *lock(&self.verification.last) = last.map(Arc::new);
    }

    /// Takes the result of a predecessor, unless there is one already or comparisons are off.
    pub fn inherit_verification(&self, earlier: Verification) {
        let mut last = lock(&self.verification.last);
        if !self.verification.is_disabled.load(Relaxed) {
            last.get_or_insert_with(|| Arc::new(earlier));
        }
    }

    /// Sets whether the worker makes comparisons. If not, no later one would replace the last result.
    pub fn enable_verification(&self, is_enabled: bool) {
        let mut last = lock(&self.verification.last);
        self.verification.is_disabled.store(!is_enabled, Relaxed);
        last.take_if(|_| !is_enabled);
        lock(&self.verification.objects).clear();
    }

    /// The objects to which the worker has last subscribed, if it makes comparisons.
    pub fn subscribed_objects(&self) -> Vec<ResolvedObject> {
        lock(&self.verification.objects).clone()
    }

    pub(crate) fn set_subscribed_objects(&self, objects: &[ResolvedObject]) {
        if !self.verification.is_disabled.load(Relaxed) {
            *lock(&self.verification.objects) = objects.to_vec();
        }
    }

    /// Whether the worker owns the sink and follows its stream, without a snapshot or an error.
    pub fn is_running(&self) -> bool {
        let course = lock(&self.course);
        course.activity == Activity::Running && course.failures == 0
    }

    /// Waits for the batch in flight, and delays the next one until the guard is dropped.
    pub async fn between_batches(&self) -> RwLockWriteGuard<'_, ()> {
        self.verification.writes.write().await
    }

    /// Waits for a repair in progress, and delays the next one until the guard is dropped.
    pub async fn between_repairs(&self) -> RwLockReadGuard<'_, ()> {
        self.verification.writes.read().await
    }
}
