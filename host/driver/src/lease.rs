//! Fences a keyed sink whose target has no compare-and-set.
//!
//! The checkpoint in the host's store is the lease. A read that finds this worker's epoch lets it
//! write for [`LeaseTerms::validity`], counted from before the read. A successor stores its epoch
//! and then waits for [`LeaseTerms::duration`]. The difference is how long a request may be delayed
//! without harm. No clocks are compared between machines.
//!
//! A worker that stops while no request can be in flight releases the lease, by marking its
//! checkpoint. A successor that replaces exactly that checkpoint does not wait.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use mz_sink_protocol::batch::{BatchInfo, BatchRows, Failure, SinkError};
use mz_sink_protocol::checkpoint::Checkpoint;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::checkpoint_store::CheckpointStore;
use crate::sink::Sink;

/// Marks the lease as released when appended to the first word of the checkpoint's nonce. Older
/// versions of the host ignore this suffix. Every writer generates a new nonce, so a later
/// checkpoint never inherits the suffix.
const CLOSED: &str = "-closed";

/// The timing of a lease. All workers of a sink must use the same terms.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTerms {
    /// How long a new worker, or a retry, waits for earlier requests to the target to finish.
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
    /// Requests from a previous worker or a failed attempt may be in flight until this instant.
    not_before: Instant,
    /// The last batch that the sink wrote successfully. A retry skips writing this batch again.
    /// Otherwise, a delayed checkpoint write from the first attempt could land while the retry is
    /// rewriting the target.
    applied: Option<BatchInfo>,
    /// The checkpoint that this worker has stored, unless it has begun another write since.
    stored: Option<String>,
}

impl Lease {
    pub(crate) fn new(terms: LeaseTerms) -> Self {
        Self {
            terms,
            epoch: None,
            not_before: Instant::now(),
            applied: None,
            stored: None,
        }
    }

    /// Writes a batch under the lease, and then its checkpoint. Workers and commands store their
    /// epoch with an empty batch before they write rows.
    pub(crate) async fn write(
        &mut self,
        sink: &mut impl Sink,
        store: &mut impl CheckpointStore,
        rows: Box<dyn BatchRows>,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), SinkError> {
        let is_own = self.stored.take().as_deref() == expected;
        let info = rows.info().clone();
        let has_effects = info.rows > 0 || !info.snapshot_of.is_empty();
        // Never skip a replay: replays do not advance the frontier, so two different ones can have
        // the same `BatchInfo`.
        let is_applied = info.committed != Some(info.upper) && self.applied.as_ref() == Some(&info);
        if has_effects && !is_applied {
            self.deliver(sink, store, rows, expected, next).await?;
            self.applied = Some(info.clone());
        }
        store.replace(expected, next).await?;
        // Start no wait if there was no other worker, or if it has released its lease.
        if is_own || expected.is_none_or(is_closed) {
            self.epoch = Some(info.epoch);
        }
        self.acquired(info.epoch);
        self.stored = Some(next.to_owned());
        Ok(())
    }

    /// Writes rows under the lease, and leaves the checkpoint `expected` as it is.
    pub(crate) async fn deliver(
        &mut self,
        sink: &mut impl Sink,
        store: &mut impl CheckpointStore,
        rows: Box<dyn BatchRows>,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), SinkError> {
        self.stored = None;
        self.acquired(rows.info().epoch);
        self.wait().await;
        let expiry = Instant::now() + self.terms.validity;
        let found = store.read().await?;
        if found.as_deref() != expected {
            return Err(SinkError::Conflict(found));
        }
        let write = sink.write(rows, None, next.to_owned());
        let written = self.guard(write, store, expected, expiry).await;
        if written.is_err() {
            self.not_before = Instant::now() + self.terms.duration;
        }
        written
    }

    /// Releases the lease, unless a request from this worker or a previous one may still reach the
    /// target. Call this only after closing the sink. If the release fails, the next worker just
    /// waits for the lease to expire.
    pub(crate) async fn release(&mut self, store: &mut impl CheckpointStore) {
        let is_quiet = self.not_before <= Instant::now();
        let Some(stored) = self.stored.take().filter(|_| is_quiet) else {
            return;
        };
        let Some(closed) = closed(&stored) else {
            return;
        };
        self.epoch = None;
        let released = timeout(self.terms.validity, store.replace(Some(&stored), &closed)).await;
        if !matches!(released, Ok(Ok(()))) {
            tracing::debug!("the lease was not released");
        }
    }

    fn acquired(&mut self, epoch: u64) {
        if self.epoch.replace(epoch) != Some(epoch) {
            self.not_before = Instant::now() + self.terms.duration;
        }
    }

    /// Waits until no request from a previous worker or a failed attempt can still reach the
    /// target.
    pub(crate) async fn wait(&self) {
        if let Some(left) = self.not_before.checked_duration_since(Instant::now()) {
            tracing::info!("waiting {left:.0?} for the previous lease to expire");
            sleep_until(self.not_before).await;
        }
    }

    /// Runs `write` and renews the lease meanwhile. If the lease is lost, `write` is dropped, which
    /// drops the sink's instance and cancels its requests.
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
                    Ok((requested_at, Ok(_))) => {
                        expiry.send_replace(requested_at + self.terms.validity);
                    }
                    Ok((_, Err(error))) => tracing::debug!(?error, "the lease was not renewed"),
                    Err(_) => return expired(),
                }
            }
        };
        let mut write = pin!(write);
        // Check the expiry before every poll. If the process was suspended, a response can wake the
        // sink before any timer fires.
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

/// Returns the checkpoint `text` with its lease marked as released. Returns `None` if an operator's
/// command wrote the checkpoint, because a waiting worker watches such a checkpoint for changes.
fn closed(text: &str) -> Option<String> {
    let mut checkpoint: Checkpoint = serde_json::from_str(text).ok()?;
    if checkpoint.is_held() || checkpoint.is_released() {
        return None;
    }
    let nonce = &mut checkpoint.nonce;
    nonce.insert_str(nonce.find(' ').unwrap_or(nonce.len()), CLOSED);
    checkpoint.encode().ok()
}

fn is_closed(text: &str) -> bool {
    serde_json::from_str(text).is_ok_and(|checkpoint: Checkpoint| {
        let first = checkpoint.nonce.split(' ').next();
        first.is_some_and(|word| word.ends_with(CLOSED))
    })
}

fn expired() -> SinkError {
    SinkError::Trapped(Failure {
        code: "lease-expired".into(),
        message: "the sink was stopped because its lease was not renewed in time; check that checkpoint.store \
                  responds".into(),
        retry_after_ms: None,
    })
}
