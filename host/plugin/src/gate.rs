//! Holds a sink back while its worker cannot be sure that it still has the claim.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::limits::Usage;
use crate::mutex::lock;

/// How often a paused sink looks at its gate. A gate is closed too rarely to need a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time after which the sink must wait, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Gate(Mutex<Option<Instant>>);

impl Usage {
    /// Pauses the guest and its queued requests from `deadline` on, until this is called again.
    pub fn set_deadline(&self, deadline: Option<Instant>) {
        *lock(&self.gate.0) = deadline;
    }

    /// Waits until the sink may send.
    pub async fn pass_gate(&self) {
        while let Some(wait) = self.pause() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Returns how long to wait if the gate is closed, and stops the clocks of the call for that time.
    pub(crate) fn pause(&self) -> Option<Duration> {
        lock(&self.gate.0).filter(|deadline| *deadline <= Instant::now())?;
        self.record_queue_wait(POLL_INTERVAL, false);
        Some(POLL_INTERVAL)
    }
}
