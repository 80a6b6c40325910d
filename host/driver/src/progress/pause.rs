//! The pause that a worker has found in its checkpoint, and the operator's `resume`.

use mz_sink_core::checkpoint::StoredPause;
use mz_sink_health::Activity;

use super::Progress;
use crate::mutex::lock;

impl Progress {
    /// Returns the pause in the checkpoint for which the worker waits, if it does.
    pub fn stored_pause(&self) -> Option<StoredPause> {
        let state = lock(&self.state);
        let is_paused = state.activity() == Activity::Paused;
        state
            .stored_pause
            .clone()
            .filter(|pause| is_paused && pause.since > state.resumed_at)
    }

    /// Lets the sink's workers pass the pauses that began until `time`, in milliseconds since the Unix epoch.
    pub fn set_resumed_at(&self, time: u64) {
        lock(&self.state).resumed_at = time;
    }

    /// Returns the time of [`Self::set_resumed_at`], or 0.
    pub fn resumed_at(&self) -> u64 {
        lock(&self.state).resumed_at
    }
}
