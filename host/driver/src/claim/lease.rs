//! Holds the claim on a sink whose target cannot refuse a late write.
//!
//! The checkpoint in the host's store is the lease. A check that finds the holder's checkpoint lets it
//! send for [`LeaseTerms::validity`], counted from before the check. A successor stores its epoch and
//! then waits for [`LeaseTerms::duration`]. The difference is how long a request may be delayed
//! without harm. No clocks are compared between machines.
//!
//! A holder that stops while no request can be in flight releases the lease, by marking its
//! checkpoint. A successor that replaces exactly that checkpoint does not wait. Nor does the successor
//! of an event sink's holder that has died on the same machine.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use mz_sink_core::batch::{BatchInfo, BatchRows, Failure, SinkError};
use mz_sink_core::delivery::is_conflict;
use mz_sink_core::renewal::{MAX_EXTENSION, closed, extension_of, holder_of, is_closed};
use mz_sink_message::{Message, setting};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{Claim, Gate, boxed};
use crate::checkpoint_store::CheckpointStore;
use crate::disk::blocking;
use crate::sink::Sink;

/// How long an event sink's call is paused for a store that does not respond, before it fails.
const MAX_PAUSE: Duration = Duration::from_secs(30);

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

impl LeaseTerms {
    /// The terms of an event sink. They can be short, because an expired lease only pauses it.
    pub(crate) const EVENTS: Self = Self {
        duration: Duration::from_millis(2500),
        validity: Duration::from_secs(2),
        renewal_interval: Duration::from_secs(1),
    };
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

/// When a confirmed lease should be checked again, and when it expires.
#[derive(Clone, Copy)]
pub(crate) struct Lease {
    next_check: Instant,
    expiry: Instant,
}

/// Opens a sink's gate when it is dropped.
struct GateGuard(Option<Gate>);

impl GateGuard {
    fn set(&self, expiry: Option<Instant>) {
        self.0.iter().for_each(|gate| gate(expiry));
    }
}

impl Drop for GateGuard {
    fn drop(&mut self) {
        self.set(None);
    }
}

impl Claim {
    /// Reads the checkpoint.
    pub(crate) async fn read(
        &mut self,
        store: &mut impl CheckpointStore,
    ) -> Result<Option<String>, SinkError> {
        let started = Instant::now();
        let found = boxed(|| store.read()).await?;
        self.latency = started.elapsed();
        Ok(self.text.resolve(found))
    }

    /// Begins a write of an event sink. Checks the store first, so that a replaced worker sends nothing,
    /// and a full disk does not cause the same events to be resent on every retry. Returns the lease,
    /// if the write has rows and so needs one.
    pub(crate) async fn prepare(
        &mut self,
        store: &mut impl CheckpointStore,
        info: &BatchInfo,
        expected: Option<&str>,
        next: &str,
    ) -> Result<Option<Lease>, SinkError> {
        if has_effects(info) {
            self.begin(info.epoch, expected).await;
            // The attempts of a throttled write can each be too short to renew the claim.
            if self.is_renewal_due() {
                self.check(store, expected).await?;
            }
        }
        loop {
            let checked_at = Instant::now();
            let stored = self.text.of(expected);
            let prepared = boxed(|| store.prepare(stored.as_deref(), next)).await;
            if !self.is_repeatable(prepared, stored, expected)? {
                let lease = self.lease(checked_at, expected);
                // The sink may turn out to store the first checkpoint itself.
                if expected.is_some() && !self.extension.is_zero() {
                    self.text.extend(next, self.extension);
                }
                return Ok(has_effects(info).then_some(lease));
            }
        }
    }

    /// Returns the text that [`Self::commit`] stores for the checkpoint `next`.
    pub(crate) fn text_of(&self, next: &str) -> String {
        self.text.of(Some(next)).unwrap_or_default()
    }

    /// Writes a leased sink's batch, unless an earlier attempt has done that.
    pub(crate) async fn deliver_once(
        &mut self,
        sink: &mut impl Sink,
        store: &mut impl CheckpointStore,
        rows: Box<dyn BatchRows>,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), SinkError> {
        let info = rows.info().clone();
        // Never skip a replay: replays do not advance the frontier, so two different ones can have
        // the same `BatchInfo`.
        let is_applied = info.committed != Some(info.upper) && self.applied.as_ref() == Some(&info);
        if has_effects(&info) && !is_applied {
            self.deliver(sink, store, rows, expected, next).await?;
            self.applied = Some(info);
        }
        Ok(())
    }

    /// Writes a leased sink's rows, and leaves the checkpoint `expected` as it is.
    pub(crate) async fn deliver(
        &mut self,
        sink: &mut impl Sink,
        store: &mut impl CheckpointStore,
        rows: Box<dyn BatchRows>,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), SinkError> {
        self.begin(rows.info().epoch, expected).await;
        let lease = self.check(store, expected).await?;
        let before = self.traffic();
        let write = boxed(|| sink.write(rows, None, next.to_owned()));
        let written = self.guard(write, store, expected, lease).await;
        let is_refused =
            |error| is_conflict(error) && self.traffic().has_one_mutation_since(&before);
        if written.as_ref().is_err_and(|error| !is_refused(error)) {
            self.not_before = Instant::now() + self.terms.duration;
        }
        self.record(&written);
        written
    }

    /// Replaces the checkpoint. Workers and commands store their `epoch` in this way before they write
    /// rows.
    pub(crate) async fn commit(
        &mut self,
        store: &mut impl CheckpointStore,
        epoch: u64,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), SinkError> {
        let is_own = self.committed.take().as_deref() == expected;
        if self.epoch != Some(epoch) {
            self.inherited = self.inherited.max(extension_of(expected));
        }
        let text = self.text_of(next);
        loop {
            let stored = self.text.of(expected);
            let replaced = boxed(|| store.replace(stored.as_deref(), &text)).await;
            if !self.is_repeatable(replaced, stored, expected)? {
                break;
            }
        }
        self.text.resolve(Some(text));
        // Start no wait if there was no other writer, or if it can send nothing more.
        let is_over = |text| is_closed(text) || self.has_died(text);
        if self.epoch != Some(epoch) && (is_own || expected.is_none_or(is_over)) {
            self.epoch = Some(epoch);
        }
        let inherited = self.inherited;
        self.acquired(epoch);
        self.committed = Some(next.to_owned());
        self.record_commit();
        if !inherited.is_zero() {
            // Pass the extension on, for a third writer that comes during the wait.
            self.extension = inherited;
            drop(self.check(store, Some(next)).await);
            self.busy_since = None;
        }
        self.record_holder(epoch, Some(next));
        Ok(())
    }

    /// Removes the checkpoint `expected`.
    pub(crate) async fn remove(
        &mut self,
        store: &mut impl CheckpointStore,
        expected: &str,
    ) -> Result<(), SinkError> {
        self.committed = None;
        loop {
            let stored = self.text.of(Some(expected));
            let removed = boxed(|| store.remove(stored.as_deref().unwrap_or(expected))).await;
            if !self.is_repeatable(removed, stored, Some(expected))? {
                return Ok(());
            }
        }
    }

    /// Runs a `call` that may change the target between two writes.
    pub(crate) async fn run<T>(
        &mut self,
        call: impl Future<Output = Result<T, SinkError>>,
        store: &mut impl CheckpointStore,
    ) -> Result<T, SinkError> {
        let Some(committed) = self.committed.clone() else {
            return call.await;
        };
        let lease = self.check(store, Some(&committed)).await?;
        let result = self.guard(call, store, Some(&committed), lease).await;
        self.busy_since = None;
        result
    }

    /// Keeps renewing the checkpoint `held`, and returns when it has been replaced.
    pub(crate) async fn keep(&mut self, store: &mut impl CheckpointStore, held: &str) {
        loop {
            sleep_until(self.renewal_time()).await;
            if let Err(SinkError::Conflict(_)) = self.check(store, Some(held)).await {
                return;
            }
            if self.renewed_at.elapsed() >= self.renewal_interval {
                sleep(self.renewal_interval).await;
            }
        }
    }

    /// Releases the lease, unless a request from this writer or a previous one may still reach the
    /// target. Call this only after closing the sink. If the release fails, the next writer just
    /// waits for the lease to expire.
    pub(crate) async fn release(&mut self, store: &mut impl CheckpointStore) {
        let is_quiet = self.not_before <= Instant::now();
        let Some(committed) = self.committed.take() else {
            return;
        };
        if !is_quiet {
            return;
        }
        let Some(closed) = closed(&committed) else {
            return;
        };
        self.epoch = None;
        let stored = self.text.of(Some(&committed));
        let release = boxed(|| store.replace(stored.as_deref(), &closed));
        if !matches!(timeout(self.terms.validity, release).await, Ok(Ok(()))) {
            tracing::debug!("the lease was not released");
        }
    }

    fn acquired(&mut self, epoch: u64) {
        let inherited = std::mem::take(&mut self.inherited);
        if self.epoch.replace(epoch) != Some(epoch) {
            self.not_before = Instant::now() + self.terms.duration + inherited;
        }
    }

    async fn begin(&mut self, epoch: u64, checkpoint: Option<&str>) {
        self.committed = None;
        self.acquired(epoch);
        self.wait().await;
        self.record_holder(epoch, checkpoint);
    }

    /// Records that this process has written `checkpoint`, once no earlier writer can send any more.
    fn record_holder(&mut self, epoch: u64, checkpoint: Option<&str>) {
        let is_recorded = self.holder.as_ref().is_some_and(|(own, _)| *own == epoch);
        if self.is_leased || is_recorded || self.not_before > Instant::now() {
            return;
        }
        let holder = checkpoint.and_then(holder_of);
        if let Some((state, holder)) = self.hooks.state.as_ref().zip(holder) {
            self.holder = Some((epoch, blocking(|| state.record_holder(&holder))));
        }
    }

    /// Whether the writer of `checkpoint` is known to have ended. A leased sink still waits for the
    /// requests that it has left behind.
    fn has_died(&self, checkpoint: &str) -> bool {
        let state = if self.is_leased {
            None
        } else {
            self.hooks.state.as_ref()
        };
        (state.zip(holder_of(checkpoint)))
            .is_some_and(|(state, holder)| blocking(|| state.has_ended(&holder)))
    }

    /// Waits until no request from a previous writer or a failed attempt can still reach the target.
    pub(crate) async fn wait(&self) {
        if let Some(left) = self.not_before.checked_duration_since(Instant::now()) {
            if self.is_leased {
                tracing::info!("waiting {left:.0?} for the previous lease to expire");
            }
            sleep_until(self.not_before).await;
        }
    }

    /// Returns whether a store operation that expected `stored` has only lost to a late renewal of
    /// this writer's checkpoint `expected`. Passes any other error on.
    fn is_repeatable(
        &mut self,
        result: Result<(), SinkError>,
        stored: Option<String>,
        expected: Option<&str>,
    ) -> Result<bool, SinkError> {
        let Err(SinkError::Conflict(found)) = result else {
            return result.map(|()| false);
        };
        let found = self.text.resolve(found);
        if found.as_deref() == expected && self.text.of(expected) != stored {
            return Ok(true);
        }
        Err(SinkError::Conflict(found))
    }

    /// Confirms that the checkpoint is still `expected`, and renews it if that is due.
    async fn check(
        &mut self,
        store: &mut impl CheckpointStore,
        expected: Option<&str>,
    ) -> Result<Lease, SinkError> {
        let checked_at = Instant::now();
        let is_due = self.is_renewal_due();
        let extension = self.extension;
        let extends = self.stored_extension(expected) < extension;
        let own = if is_due || extends {
            expected.zip(self.epoch)
        } else {
            None
        };
        let found = match own.and_then(|(text, epoch)| self.text.renewal(text, epoch, extension)) {
            Some(renewal) => {
                let stored = self.text.of(expected);
                let found = match boxed(|| store.replace(stored.as_deref(), &renewal)).await {
                    Ok(()) => Some(renewal),
                    Err(SinkError::Conflict(found)) => found,
                    // A read is enough to continue, and the renewal is repeated later.
                    Err(_) => boxed(|| store.read()).await?,
                };
                self.record_renewal();
                found
            }
            None => boxed(|| store.read()).await?,
        };
        match self.text.resolve(found) {
            found if found.as_deref() == expected => Ok(self.lease(checked_at, expected)),
            found => Err(SinkError::Conflict(found)),
        }
    }

    /// Returns the lease from a successful check of the checkpoint `expected`.
    ///
    /// A slow store would keep pausing an event sink, so the next commit or renewal then extends the lease.
    /// The extension counts once it is in the checkpoint, where a successor finds it.
    fn lease(&mut self, checked_at: Instant, expected: Option<&str>) -> Lease {
        let earlier = std::mem::replace(&mut self.latency, checked_at.elapsed());
        // A single slow check may only mean that the process was frozen.
        let latency = earlier.min(self.latency);
        let margin = self.terms.validity / 4;
        if !self.is_leased && latency > margin {
            let needed = Duration::from_secs((2 * latency).as_secs() + 1).min(MAX_EXTENSION);
            self.extension = self.extension.max(needed);
        }
        let validity = self.terms.validity + self.stored_extension(expected);
        // A check that is under way delays the commit, so the interval counts from the response if the
        // lease has room for that.
        let interval = self.terms.renewal_interval;
        let latest = validity.saturating_sub(self.latency + margin);
        Lease {
            next_check: checked_at + latest.clamp(interval, interval + self.latency),
            expiry: checked_at + validity,
        }
    }

    fn stored_extension(&self, expected: Option<&str>) -> Duration {
        if self.extension.is_zero() {
            return Duration::ZERO;
        }
        extension_of(self.text.of(expected).as_deref())
    }

    /// Runs `call` and keeps checking the lease meanwhile. If the lease is lost, `call` is dropped,
    /// which drops the sink's instance and cancels its requests.
    pub(crate) async fn guard<T>(
        &mut self,
        call: impl Future<Output = Result<T, SinkError>>,
        store: &mut impl CheckpointStore,
        expected: Option<&str>,
        mut lease: Lease,
    ) -> Result<T, SinkError> {
        // The gate must stay closed until `call` is dropped, so it is declared first.
        let gate = GateGuard(self.hooks.gate.clone());
        let is_leased = self.is_leased;
        let mut call = pin!(call);
        let expiry = watch::Sender::new(lease.expiry);
        gate.set(Some(lease.expiry));
        let checks = async {
            let pause = if is_leased { Duration::ZERO } else { MAX_PAUSE };
            let mut deadline = lease.expiry + pause;
            let mut has_warned = is_leased;
            loop {
                let check = async {
                    sleep_until(lease.next_check).await;
                    lease.next_check = Instant::now() + self.terms.renewal_interval;
                    self.check(store, expected).await
                };
                match timeout_at(deadline, check).await {
                    Ok(Ok(checked)) => {
                        lease = checked;
                        deadline = lease.expiry + pause;
                        expiry.send_replace(lease.expiry);
                        gate.set(Some(lease.expiry));
                    }
                    Ok(Err(conflict @ SinkError::Conflict(_))) => return conflict,
                    Ok(Err(error)) => {
                        tracing::debug!(?error, "the lease was not renewed");
                        if !std::mem::replace(&mut has_warned, true) {
                            tracing::warn!("delivery pauses until checkpoint.store responds again");
                        }
                    }
                    Err(_) => return expired(),
                }
            }
        };
        // Check the expiry before every poll. If the process was suspended, a response can wake the
        // sink before any timer fires.
        let guarded = poll_fn(|context| {
            let is_expired = Instant::now() >= *expiry.borrow();
            if is_expired && is_leased {
                return Poll::Ready(Err(expired()));
            }
            // A sink with a gate pauses itself, and gives up its share of the CPU meanwhile.
            if is_expired && gate.0.is_none() {
                return Poll::Pending;
            }
            call.as_mut().poll(context)
        });
        tokio::select! {
            biased;
            error = checks => Err(error),
            result = guarded => result,
        }
    }
}

fn has_effects(info: &BatchInfo) -> bool {
    info.rows > 0 || !info.snapshot_of.is_empty()
}

fn expired() -> SinkError {
    SinkError::Trapped(Failure {
        code: "lease-expired".into(),
        message: Message::new("the sink was stopped because its lease was not renewed in time")
            .advise_with("check that {} responds", [setting("checkpoint.store")]),
        retry_after_ms: None,
    })
}
