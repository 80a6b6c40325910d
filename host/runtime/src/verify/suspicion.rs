//! Keeps the suspicions that a sink reports about its target until a comparison clears them up.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use mz_sink_sandbox::Suspicion;

use crate::state::State;

/// The suspicions that this process knows of.
#[derive(Default)]
pub(crate) struct Suspicions {
    is_pending: AtomicBool,
    is_standing: AtomicBool,
}

impl Suspicions {
    /// Returns the handler for a sink's reports. It also stores a suspicion in `state`, because the
    /// sink's next commit can destroy the evidence, and this process may be only a command.
    pub(crate) fn handler(self: Arc<Self>, state: State) -> impl Fn(Suspicion) + Send + Sync {
        move |suspicion| match suspicion {
            Suspicion::Standing => self.is_standing.store(true, SeqCst),
            Suspicion::Once => {
                if !self.is_pending.swap(true, SeqCst)
                    && let Err(error) = state.store_suspicion()
                {
                    tracing::warn!(
                        "a comparison is due, but a restart would forget that, because the state \
                         directory cannot be written: {error}"
                    );
                }
            }
        }
    }

    /// Returns whether something has happened that no comparison has looked at yet.
    pub(super) fn is_pending(&self) -> bool {
        self.is_pending.load(SeqCst)
    }

    pub(super) fn is_standing(&self) -> bool {
        self.is_standing.load(SeqCst)
    }

    pub(super) fn set_pending(&self, is_pending: bool) {
        self.is_pending.store(is_pending, SeqCst);
    }
}
