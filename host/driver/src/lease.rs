//! Fences a keyed sink whose target has no compare-and-set.
//!
//! The checkpoint in the host's store is the lease. A read that finds this worker's epoch lets it write for
//! [`LeaseTerms::validity`], counted from before the read. A successor stores its epoch and then waits for
//! [`LeaseTerms::duration`]. The difference is how long a request may be delayed without harm. No clocks are
//! compared between machines.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use mz_sink_core::batch::{BatchInfo, BatchRows, Failure, SinkError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::checkpoint_store::CheckpointStore;
use crate::sink::Sink;

/// The timing of a lease. All workers of a sink must use the same terms.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTerms {
    /// How long a new epoch, or a retry, waits for earlier requests.
    pub duration: Duration,
    /// How long the sink may run after a renewal.
    pub validity: Duration,
    /// The time between renewals.
    pub renewal_interval: Duration,
}

impl Default for LeaseTerms {
    fn default() -> Self {
        Self {
            duration: Duration::from_secs(10),
            validity: Duration::from_secs(5),
            renewal_interval: Duration::from_secs(1),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Lease {
    terms: LeaseTerms,
    /// The epoch that this worker is known to have stored.
    epoch: Option<u64>,
    /// Earlier requests may be in flight until then.
    not_before: Instant,
    /// The batch that the sink has written last. Its checkpoint can arrive late, and must not find the
    /// target in the middle of a second attempt.
    applied: Option<BatchInfo>,
}

impl Lease {
    pub(crate) fn new(terms: LeaseTerms) -> Self {
        Self {
            terms,
            epoch: None,
            not_before: Instant::now(),
            applied: None,
        }
    }

    /// Writes a batch under the lease, and then its checkpoint. Workers and commands store their epoch
    /// with an empty batch before they write rows.
    pub(crate) async fn write(
        &mut self,
        sink: &mut impl Sink,
        store: &mut impl CheckpointStore,
        rows: Box<dyn BatchRows>,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), SinkError> {
        let info = rows.info().clone();
        let has_effects = info.rows > 0 || !info.snapshot_of.is_empty();
        // Replays do not advance the frontier, so two different ones can look alike.
        let is_applied = info.committed != Some(info.upper) && self.applied.as_ref() == Some(&info);
        if has_effects && !is_applied {
            self.acquired(info.epoch);
            self.wait().await;
            let expiry = Instant::now() + self.terms.validity;
            store.prepare(expected, next).await?;
            let written = self
                .guard(
                    sink.write(rows, None, next.to_owned()),
                    store,
                    expected,
                    expiry,
                )
                .await;
            if written.is_err() {
                self.not_before = Instant::now() + self.terms.duration;
            }
            written?;
            self.applied = Some(info.clone());
        }
        store.replace(expected, next).await?;
        if expected.is_none() {
            // The first worker has no predecessor.
            self.epoch = Some(info.epoch);
        }
        self.acquired(info.epoch);
        Ok(())
    }

    fn acquired(&mut self, epoch: u64) {
        if self.epoch.replace(epoch) != Some(epoch) {
            self.not_before = Instant::now() + self.terms.duration;
        }
    }

    /// Waits until no earlier request can arrive.
    pub(crate) async fn wait(&self) {
        if let Some(left) = self.not_before.checked_duration_since(Instant::now()) {
            tracing::info!("waiting {left:.0?} for the previous lease to expire");
            sleep_until(self.not_before).await;
        }
    }

    /// Runs `write` while renewals succeed. Dropping it drops the instance with its requests.
    async fn guard(
        &self,
        write: impl Future<Output = Result<(), SinkError>>,
        store: &mut impl CheckpointStore,
        expected: Option<&str>,
        expiry: Instant,
    ) -> Result<(), SinkError> {
        let expiry = watch::Sender::new(expiry);
        let renewals = async {
            loop {
                let until = *expiry.borrow();
                let renewal = async {
                    sleep(self.terms.renewal_interval).await;
                    (Instant::now(), store.read().await)
                };
                match timeout_at(until, renewal).await {
                    Ok((_, Ok(found))) if found.as_deref() != expected => {
                        return SinkError::Conflict(found);
                    }
                    Ok((asked, Ok(_))) => {
                        expiry.send_replace(asked + self.terms.validity);
                    }
                    Ok((_, Err(error))) => tracing::debug!(?error, "the lease was not renewed"),
                    Err(_) => return expired(),
                }
            }
        };
        let mut write = pin!(write);
        // After the process was paused, a response can wake the sink before any timer fires.
        let guarded = poll_fn(|context| {
            if Instant::now() >= *expiry.borrow() {
                return Poll::Ready(Err(expired()));
            }
            write.as_mut().poll(context)
        });
        tokio::select! {
            biased;
            error = renewals => Err(error),
            written = guarded => written,
        }
    }
}

fn expired() -> SinkError {
    SinkError::Trapped(Failure {
        code: "lease-expired".into(),
        message: "the sink was stopped because its lease was not renewed in time; check that checkpoint.store \
                  responds".into(),
        retry_after_ms: None,
    })
}
