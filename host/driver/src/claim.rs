//! A writer's claim on its sink. A worker or a command takes it by storing the next epoch in the
//! checkpoint.
//!
//! | step | the host stores the checkpoint: [`lease`] | the sink stores it: [`local`] |
//! | --- | --- | --- |
//! | take | [`take`] or the session, and then a wait for the predecessor's lease | [`take`] or the session |
//! | renew | rewrite the checkpoint's nonce | record the renewal in the state directory |
//! | lose | read the store, and send nothing without a recent read | the target refuses the commit |
//! | release | mark the checkpoint, so that a successor need not wait | nothing, because the target refuses late writes |
//!
//! Every commit shows a standby that the holder is alive, so only a long call or wait renews a claim.

mod lease;
mod local;
mod take;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::batch::{BatchInfo, SinkError};
use mz_sink_core::delivery::Traffic;
use mz_sink_core::renewal::StoredText;
use tokio::time::Instant;

use crate::sink::Hooks;
use crate::state::HolderLock;
pub use lease::LeaseTerms;
pub(crate) use take::{encode, take};

/// Sets the time after which a sink's requests are held back. `None` lets them all pass.
pub type Gate = Arc<dyn Fn(Option<Instant>) + Send + Sync>;

/// The limits of the time between two renewals. A worker takes over from a command whose checkpoint is
/// unchanged for a minute.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(20);

pub(crate) struct Claim {
    pub(crate) terms: LeaseTerms,
    /// Whether the lease fences a keyed sink. Otherwise it only keeps an event sink's workers apart.
    pub(crate) is_leased: bool,
    pub(crate) hooks: Hooks,
    /// The epoch for which this process has recorded itself as the holder, and its lock.
    holder: Option<(u64, Option<HolderLock>)>,
    renewal_interval: Duration,
    /// When other processes last had a sign of life.
    renewed_at: Instant,
    /// When the work on the unfinished write began.
    busy_since: Option<Instant>,
    /// The epoch of the renewal that this writer has in the state directory.
    published_epoch: Option<u64>,
    /// The sink's counters at the last sign of life.
    traffic_then: Traffic,
    /// Whether a write has failed since then, without a `Retry-After`.
    has_failed: bool,
    /// The epoch that this writer is known to have stored.
    epoch: Option<u64>,
    /// Requests from a previous writer or a failed attempt may be in flight until this instant.
    not_before: Instant,
    /// The last batch that a leased sink wrote successfully. A retry skips writing this batch again.
    /// Otherwise, a delayed checkpoint write from the first attempt could land while the retry is
    /// rewriting the target.
    applied: Option<BatchInfo>,
    /// The checkpoint that this writer has committed, unless it has begun another write since.
    committed: Option<String>,
    text: StoredText,
    /// How long the store took for the last check.
    latency: Duration,
    /// By how much the next commit or renewal extends the lease, because the store is slow.
    extension: Duration,
    /// The extension in the checkpoint that this writer replaces.
    inherited: Duration,
}

impl Claim {
    pub(crate) fn new(terms: LeaseTerms, is_leased: bool) -> Self {
        Self {
            terms,
            is_leased,
            hooks: Hooks::default(),
            holder: None,
            renewal_interval: Duration::from_secs(10),
            renewed_at: Instant::now(),
            busy_since: None,
            published_epoch: None,
            traffic_then: Traffic::default(),
            has_failed: false,
            epoch: None,
            not_before: Instant::now(),
            applied: None,
            committed: None,
            text: StoredText::default(),
            latency: Duration::ZERO,
            extension: Duration::ZERO,
            inherited: Duration::ZERO,
        }
    }

    pub(crate) fn set_renewal_interval(&mut self, interval: Duration) {
        self.renewal_interval = interval.clamp(MIN_RENEWAL_INTERVAL, MAX_RENEWAL_INTERVAL);
    }

    /// Records the outcome of a call that writes.
    pub(crate) fn record(&mut self, outcome: &Result<(), SinkError>) {
        self.has_failed = outcome.as_ref().is_err_and(|error| !asks_to_wait(error));
        if !self.has_failed {
            self.traffic_then = self.traffic();
        }
    }

    fn traffic(&self) -> Traffic {
        let meter = self.hooks.meter.as_ref();
        meter.map(|meter| meter()).unwrap_or_default()
    }

    /// Returns when the unfinished write needs a renewal. A short write needs none, however long ago
    /// the last commit was.
    fn renewal_time(&mut self) -> Instant {
        let busy_since = *self.busy_since.get_or_insert_with(Instant::now);
        (self.renewed_at + self.renewal_interval).max(busy_since + MIN_RENEWAL_INTERVAL)
    }

    /// Whether the claim should be renewed now. A failing holder leaves the sink to a standby, which may
    /// do better. A call without failures counts as progress, because the sandbox ends one that stalls.
    fn is_renewal_due(&mut self) -> bool {
        if Instant::now() < self.renewal_time() {
            return false;
        }
        let now = self.traffic();
        let then = self.traffic_then;
        let errors = now.errors.saturating_sub(then.errors);
        (errors == 0 && !self.has_failed)
            || now.accepted.saturating_sub(then.accepted) > errors
            || now.throttled > then.throttled
    }

    fn record_renewal(&mut self) {
        self.renewed_at = Instant::now();
        self.has_failed = false;
        self.traffic_then = self.traffic();
    }

    fn record_commit(&mut self) {
        self.record_renewal();
        self.busy_since = None;
        self.extension = Duration::ZERO;
    }
}

impl std::fmt::Debug for Claim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claim")
            .field("terms", &self.terms)
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

/// Puts the future of a `call` on the heap. The futures of sinks and stores are large, and an unoptimised
/// build would copy them to the stack of every function that wraps them.
pub(crate) fn boxed<F: Future>(call: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(call())
}

/// Whether the target has told the sink when to try again.
pub(crate) fn asks_to_wait(error: &SinkError) -> bool {
    matches!(error, SinkError::Retryable(failure) if failure.retry_after_ms.is_some())
}
