//! Holds the claim on a sink that stores its own checkpoint.
//!
//! Nothing can rewrite such a checkpoint without failing the sink's write, so renewals go to the state
//! directory. The host does not watch for a successor, because the target refuses a late commit.

use mz_sink_core::batch::{BatchInfo, SinkError};
use tokio::time::{sleep, sleep_until};

use super::{Claim, MIN_RENEWAL_INTERVAL};
use crate::disk::blocking;

impl Claim {
    /// Runs the `write` of the batch `info`, and keeps renewing the claim meanwhile.
    pub(crate) async fn renew_during(
        &mut self,
        write: impl Future<Output = Result<(), SinkError>>,
        info: &BatchInfo,
    ) -> Result<(), SinkError> {
        let written = tokio::select! {
            biased;
            written = write => written,
            never = self.keep_in_state(|| Some(info.epoch)) => match never {},
        };
        if written.is_ok() {
            self.finish_renewals(info.epoch);
            self.record_commit();
        }
        self.record(&written);
        written
    }

    /// Keeps renewing the claim with `epoch` in the sink's state.
    pub(crate) async fn keep_in_state(
        &mut self,
        epoch: impl Fn() -> Option<u64>,
    ) -> std::convert::Infallible {
        if self.hooks.state.is_none() {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.renewal_time()).await;
            if self.is_renewal_due()
                && let Some(epoch) = epoch()
            {
                self.record_renewal();
                self.publish_renewal(epoch);
            } else {
                sleep(MIN_RENEWAL_INTERVAL).await;
            }
        }
    }

    /// Removes the renewals of a finished write. A sink that watches its own checkpoint keeps one for each
    /// epoch, which shows a standby that it shares the state directory and would see a load's progress.
    fn finish_renewals(&mut self, epoch: u64) {
        let Some(state) = self.hooks.state.clone() else {
            return;
        };
        if !state.spec().watches_own_checkpoint() {
            if self.published_epoch.take().is_some() {
                blocking(|| state.end_renewals());
            }
        } else if self.published_epoch != Some(epoch) {
            self.publish_renewal(epoch);
        }
    }

    fn publish_renewal(&mut self, epoch: u64) {
        if let Some(state) = &self.hooks.state {
            blocking(|| state.renew_claim(epoch));
            self.published_epoch = Some(epoch);
        }
    }
}
