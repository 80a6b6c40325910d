//! Keeps the history of views readable for all sinks that connect as one role. A *hold* is an open
//! read transaction in Materialize. [`mz_sink_core::hold`] decides which holds are needed, and one
//! task keeps them open.

mod task;
mod transaction;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mz_sink_core::hold::{HoldTarget, ResumePoint};
use mz_sink_core::session::Event;
use mz_sink_core::types::Timestamp;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;

use crate::mutex::lock;
use crate::progress::Progress;
use crate::source::Source;

/// Manages the history holds (open read transactions) of one role on one cluster. Connects to
/// Materialize only while a lease has objects to hold.
#[derive(Clone)]
pub struct HistoryHolds {
    registry: Arc<Registry>,
    /// Aborts the task, and so releases all holds, when the last handle or lease is dropped.
    _task: Arc<JoinSet<()>>,
}

/// One worker's request to keep history readable. After the worker has ended, its last hold stays
/// open until the lease is dropped or the age limit is reached, so that a successor can resume.
pub struct HoldLease {
    holds: HistoryHolds,
    id: u64,
}

#[derive(Default)]
struct Registry {
    leases: Mutex<BTreeMap<u64, LeaseState>>,
    next_id: AtomicU64,
    requested: Notify,
}

struct LeaseState {
    targets: Vec<HoldTarget>,
    limit: Duration,
    resume: ResumePoint,
    /// The channel to the worker, which is closed once the worker has ended.
    events: mpsc::UnboundedSender<Event>,
    progress: Arc<Progress>,
    /// Whether the hold task has not processed this request yet.
    is_new: bool,
    /// The value of the last [`Event::HistoryHeld`] sent to the worker, or `None` before the first.
    reported: Option<Option<Timestamp>>,
}

impl Registry {
    fn leases(&self) -> MutexGuard<'_, BTreeMap<u64, LeaseState>> {
        lock(&self.leases)
    }
}

impl HistoryHolds {
    /// Starts the task on the current runtime. `new_source` returns an unconnected source.
    pub fn spawn<S: Source>(
        new_source: impl FnMut() -> S + Send + 'static,
        cluster: Option<String>,
    ) -> Self {
        let registry = Arc::new(Registry::default());
        let opener = transaction::Opener::new(Box::new(new_source), cluster);
        let task = task::HoldTask::new(registry.clone(), opener).run();
        Self {
            registry,
            _task: Arc::new(JoinSet::from_iter([task])),
        }
    }

    /// Creates a lease through which one worker requests holds.
    pub fn lease(&self) -> Arc<HoldLease> {
        Arc::new(HoldLease {
            holds: self.clone(),
            id: self.registry.next_id.fetch_add(1, Relaxed),
        })
    }
}

impl HoldLease {
    /// Replaces the objects to hold. The response arrives on `events`.
    pub(crate) fn hold(
        &self,
        targets: Vec<HoldTarget>,
        limit: Duration,
        resume: ResumePoint,
        events: mpsc::UnboundedSender<Event>,
        progress: Arc<Progress>,
    ) {
        let state = LeaseState {
            targets,
            limit,
            resume,
            events,
            progress,
            is_new: true,
            reported: None,
        };
        self.holds.registry.leases().insert(self.id, state);
        self.holds.registry.requested.notify_one();
    }

    pub(crate) fn advance(&self, resume: ResumePoint) {
        if let Some(state) = self.holds.registry.leases().get_mut(&self.id) {
            state.resume = resume;
        }
    }

    /// Whether a hold covers all objects of this lease.
    pub fn is_holding(&self) -> bool {
        let leases = self.holds.registry.leases();
        leases
            .get(&self.id)
            .is_some_and(|state| state.reported.flatten().is_some())
    }

    pub(crate) fn release(&self) {
        if let Some(state) = self.holds.registry.leases().remove(&self.id) {
            state.progress.set_hold(None);
        }
    }
}

impl Drop for HoldLease {
    fn drop(&mut self) {
        self.release();
    }
}
