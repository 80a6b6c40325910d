//! Holds the claim on a sink that stores its own checkpoint.
//!
//! The target refuses a replaced writer's commit, but a long call would keep sending until then, for
//! example to a service that computes embeddings. The call occupies the sink's instance, so a second
//! instance reads the checkpoint. Nothing can rewrite the checkpoint without failing the call, so
//! renewals go to the state directory.

use std::time::Duration;

use mz_sink_protocol::batch::SinkError;
use mz_sink_protocol::delivery::Traffic;
use mz_sink_protocol::renewal::epoch_of;
use mz_sink_protocol::types::View;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Claim, boxed};
use crate::disk::blocking;
use crate::sink::{Meter, Sink};

const TICK: Duration = Duration::from_secs(1);

/// The least time between two reads of the checkpoint.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// Under a quota, a read may cost one request for this many of the sink's own.
const REQUESTS_PER_READ: u64 = 20;

/// The second instance of a sink. It is opened only when a call is long enough to need it.
#[derive(Debug)]
pub(crate) struct Observer<S> {
    sink: S,
    views: Vec<View>,
    is_open: bool,
}

impl<S: Sink> Observer<S> {
    pub(crate) fn new(sink: S, views: &[View]) -> Self {
        Self {
            sink,
            views: views.to_vec(),
            is_open: false,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Returns an observer without an instance, to free the memory of this one.
    pub(crate) fn reset(&self) -> Option<Self> {
        Some(Self::new(self.sink.twin()?, &self.views))
    }

    pub(crate) async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        let found = if std::mem::take(&mut self.is_open) {
            boxed(|| self.sink.checkpoint()).await?
        } else {
            boxed(|| self.sink.open(&self.views)).await?
        };
        self.is_open = true;
        Ok(found)
    }

    /// Returns the checkpoint of a writer that has replaced the one with `epoch`, or `None` if it has
    /// retired the sink. Reads only while the sink is sending requests, so that a wait for a
    /// `Retry-After` stays undisturbed.
    async fn successor(&mut self, meter: &Meter, epoch: u64) -> Option<String> {
        let is_throttled = |now: &Traffic, then: &Traffic| {
            now.refusals > then.refusals || now.throttled > then.throttled
        };
        let (mut read_at, mut at_read, mut at_tick) = (Instant::now(), meter(), meter());
        let mut has_checkpoint = false;
        loop {
            sleep(TICK).await;
            let now = meter();
            let before = std::mem::replace(&mut at_tick, now);
            let is_sending = now.requests > before.requests && now.refusals == before.refusals;
            let is_affordable = !is_throttled(&now, &at_read)
                || now.requests >= at_read.requests + REQUESTS_PER_READ;
            if !is_sending || !is_affordable || read_at.elapsed() < READ_INTERVAL {
                continue;
            }
            // A failed read changes nothing, because the target still refuses the commit.
            match self.checkpoint().await {
                Ok(Some(found)) if epoch_of(&found) > Some(epoch) => return Some(found),
                Ok(Some(_)) => has_checkpoint = true,
                // A sink that never stores a checkpoint must keep working.
                Ok(None) if has_checkpoint => return None,
                Ok(None) | Err(_) => {}
            }
            (read_at, at_read) = (Instant::now(), now);
        }
    }
}

impl Claim {
    /// Runs the `write` of the writer with `epoch`, and drops it once another writer has claimed the
    /// sink. In that case, the second value is true and the sink has no instance any more.
    pub(crate) async fn watch(
        &mut self,
        write: impl Future<Output = Result<(), SinkError>>,
        epoch: u64,
        observer: Option<&mut Observer<impl Sink>>,
    ) -> (Result<(), SinkError>, bool) {
        let meter = self.meter.clone();
        let successor = async {
            match observer.zip(meter) {
                Some((observer, meter)) => observer.successor(&meter, epoch).await,
                None => std::future::pending().await,
            }
        };
        let (written, is_dropped) = tokio::select! {
            biased;
            written = write => (written, false),
            found = successor => (Err(SinkError::Conflict(found)), true),
            never = self.keep_in_state(|| Some(epoch)) => match never {},
        };
        if written.is_ok() {
            if std::mem::take(&mut self.has_recorded_renewal)
                && let Some(state) = &self.state
            {
                blocking(|| state.end_renewals());
            }
            self.record_commit();
        }
        self.record(&written);
        (written, is_dropped)
    }

    /// Keeps renewing the claim with `epoch` in the sink's state.
    pub(crate) async fn keep_in_state(
        &mut self,
        epoch: impl Fn() -> Option<u64>,
    ) -> std::convert::Infallible {
        let Some(state) = self.state.clone() else {
            return std::future::pending().await;
        };
        loop {
            sleep_until(self.renewal_time()).await;
            if self.is_renewal_due()
                && let Some(epoch) = epoch()
            {
                self.record_renewal();
                self.has_recorded_renewal = true;
                blocking(|| state.renew_claim(epoch));
            } else {
                sleep(TICK).await;
            }
        }
    }
}
