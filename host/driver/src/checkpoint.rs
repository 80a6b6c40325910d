//! Decides where a sink's checkpoint is stored: in the sink's target, or in a store of the host.
//!
//! A webhook or a queue cannot store a checkpoint or roll back what was sent, so the host stores
//! the checkpoint for it. [`Checkpointed`] combines the sink and the store into one [`Sink`], so
//! that the core handles epochs, conflicts and unknown outcomes as it does for every other sink:
//!
//! ```text
//!  write(rows, C0, C1) ──> store.prepare(C0, C1) ──> sink.write(rows) ──> store.replace(C0, C1)
//!                          is C0 stored? is there     the events go out
//!                          space for C1?
//! ```

use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::other_rows::Occupancy;
use mz_sink_core::renewal::epoch_of;
use mz_sink_core::types::{Frontier, View};
use mz_sink_message::{Message, setting};

use crate::checkpoint_store::CheckpointStore;
use crate::claim::{Claim, LeaseTerms, boxed};
use crate::sink::{Hooks, Page, ReadBack, Retire, Sink};
use crate::state::SinkState;

/// Who stores the checkpoint of a sink. `C` is the host's checkpoint store.
#[derive(Debug)]
pub enum Keeper<C> {
    /// The sink stores the checkpoint in its target.
    Sink,
    /// The sink must store the checkpoint, because the host has no store configured. Not every
    /// event sink can store one, so the host checks after the first write.
    SinkToBeSeen,
    /// The host stores the checkpoint, as the operator has configured. It is an error if the sink
    /// also stores one.
    Host(C),
    /// The host stores the checkpoint, unless the sink turns out to store its own.
    HostIfNeeded(C),
}

/// A sink combined with the store that holds its checkpoint, if the host provides one.
#[derive(Debug)]
pub struct Checkpointed<S, C> {
    /// The wrapped sink.
    pub sink: S,
    keeper: Keeper<C>,
    claim: Claim,
    /// The state in [`Sink::hooks`].
    pub state: Option<Arc<dyn SinkState>>,
}

impl<C> Keeper<C> {
    fn store(&mut self) -> Option<&mut C> {
        match self {
            Self::Host(store) | Self::HostIfNeeded(store) => Some(store),
            Self::Sink | Self::SinkToBeSeen => None,
        }
    }

    /// Switches to the sink's own checkpoint. Fails if the operator has required the host's store.
    fn leave_to_sink(&mut self) -> Result<(), SinkError> {
        if matches!(self, Self::Host(_)) {
            return Err(two_checkpoints());
        }
        *self = Self::Sink;
        Ok(())
    }
}

impl<S, C> Checkpointed<S, C> {
    /// Wraps `sink`. `keeper` says whether the sink or the host stores the checkpoint.
    pub fn new(sink: S, keeper: Keeper<C>) -> Self {
        Self {
            sink,
            keeper,
            claim: Claim::new(LeaseTerms::EVENTS, false),
            state: None,
        }
    }

    /// Wraps a keyed sink whose target has no compare-and-set, and keeps its checkpoint in `store`.
    /// The sink is called only for batches with rows or snapshots, and only while this worker holds
    /// the lease.
    pub fn leased(sink: S, store: C, terms: LeaseTerms) -> Self {
        Self {
            claim: Claim::new(terms, true),
            ..Self::new(sink, Keeper::Host(store))
        }
    }

    /// Sets the time after which a long write or wait renews the claim. A standby must wait for at
    /// least three times as long.
    pub fn renew_every(mut self, interval: Duration) -> Self {
        self.claim.set_renewal_interval(interval);
        self
    }

    /// Replaces the terms of the lease.
    pub fn with_terms(mut self, terms: LeaseTerms) -> Self {
        self.claim.terms = terms;
        self
    }

    /// Whether the checkpoint is in the host's store. For an optional store, this becomes false
    /// once the sink has returned a checkpoint of its own.
    pub fn uses_store(&self) -> bool {
        matches!(self.keeper, Keeper::Host(_) | Keeper::HostIfNeeded(_))
    }
}

/// Adds the member `added_views` to `next`, if it has views that `expected` lacks. A sink that gets no
/// `expected` could not otherwise tell a view's first snapshot from a later one.
fn with_added_views(next: &str, expected: &str) -> Option<String> {
    let names = |text| {
        let views = serde_json::from_str::<Checkpoint>(text).ok()?.views;
        Some(Vec::from_iter(views.into_iter().map(|view| view.name)))
    };
    let mut added = names(next)?;
    let known = names(expected)?;
    added.retain(|name| !known.contains(name));
    if added.is_empty() {
        return None;
    }
    let members = next.strip_prefix('{')?;
    let added = serde_json::json!(added);
    Some(format!("{{\"added_views\":{added},{members}"))
}

impl<S: Sink, C: CheckpointStore> Sink for Checkpointed<S, C> {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        self.claim.hooks = self.hooks();
        let own = self.sink.open(views).await?;
        match self.keeper.store() {
            Some(store) if own.is_none() => return self.claim.read(store).await,
            Some(_) => self.keeper.leave_to_sink()?,
            None => {}
        }
        Ok(own)
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        match self.keeper.store() {
            Some(store) => self.claim.read(store).await,
            None => self.sink.checkpoint().await,
        }
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        let info = rows.info().clone();
        let is_first = expected.is_none();
        let Some(store) = self.keeper.store() else {
            let write = boxed(|| self.sink.write(rows, expected, next));
            self.claim.renew_during(write, &info).await?;
            let is_to_be_seen = is_first && matches!(self.keeper, Keeper::SinkToBeSeen);
            if is_to_be_seen && self.sink.checkpoint().await?.is_none() {
                return Err(no_checkpoint());
            }
            return Ok(());
        };
        let claim = &mut self.claim;
        let sink = &mut self.sink;
        let expected = expected.as_deref();
        if rows.piece().is_some() {
            return claim.deliver(sink, store, rows, expected, &next).await;
        } else if claim.is_leased {
            claim
                .deliver_once(sink, store, rows, expected, &next)
                .await?;
            return claim.commit(store, info.epoch, expected, &next).await;
        }
        let lease = claim.prepare(store, &info, expected, &next).await?;
        let mut text = claim.text_of(&next);
        let mut has_own_checkpoint = false;
        if let Some(expected) = expected
            && !info.snapshot_of.is_empty()
        {
            text = with_added_views(&text, expected).unwrap_or(text);
        }
        let write = async {
            // The checkpoint is in the host's store, so the sink is told to expect none.
            let written = boxed(|| sink.write(rows, None, text)).await;
            has_own_checkpoint = matches!(written, Err(SinkError::Conflict(_)));
            written
        };
        let written = match lease {
            Some(lease) => claim.guard(write, store, expected, lease).await,
            None => write.await,
        };
        claim.record(&written);
        // The conflict shows that the sink stores its own checkpoint after all, written by an earlier
        // attempt or by another worker.
        if has_own_checkpoint && is_first {
            return self.keeper.leave_to_sink().and(written);
        } else if has_own_checkpoint {
            return Err(two_checkpoints());
        }
        written?;
        if is_first && sink.checkpoint().await?.is_some() {
            return self.keeper.leave_to_sink();
        }
        claim.commit(store, info.epoch, expected, &next).await
    }

    fn hooks(&self) -> Hooks {
        Hooks {
            uses_store: self.uses_store(),
            state: self.state.clone(),
            ..self.sink.hooks()
        }
    }

    async fn keep_claim(&mut self, held: &str) {
        match self.keeper.store() {
            Some(store) => self.claim.keep(store, held).await,
            None => match self.claim.keep_in_state(|| epoch_of(held)).await {},
        }
    }

    async fn occupancy(&mut self, view: u32) -> Result<Occupancy, SinkError> {
        self.sink.occupancy(view).await
    }

    async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        let maintenance = boxed(|| self.sink.maintain(committed));
        let Some(store) = self.keeper.store() else {
            return maintenance.await;
        };
        match self.claim.run(maintenance, store).await {
            // The next write reports the other writer.
            Err(SinkError::Conflict(_)) => Ok(()),
            maintained => maintained,
        }
    }

    async fn close(&mut self) {
        self.sink.close().await;
        if let Some(store) = self.keeper.store() {
            self.claim.release(store).await;
        }
    }
}

impl<S: Retire, C: CheckpointStore> Retire for Checkpointed<S, C> {
    async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        match (self.sink.belongings().await?, self.keeper.store()) {
            // An event sink has nothing to remove, because sent events cannot be recalled.
            (None, Some(_)) => Ok(Some(Vec::new())),
            (found, _) => Ok(found),
        }
    }

    async fn retire(&mut self, expected: &str, keep_data: bool) -> Result<bool, SinkError> {
        let Some(store) = self.keeper.store() else {
            return self.sink.retire(expected, keep_data).await;
        };
        if self.claim.is_leased {
            self.claim.wait().await;
            let removal = boxed(|| self.sink.retire(expected, keep_data));
            self.claim.run(removal, store).await?;
        }
        self.claim.remove(store, expected).await?;
        Ok(true)
    }
}

impl<S: ReadBack, C: CheckpointStore> ReadBack for Checkpointed<S, C> {
    async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        self.sink.rows(view, after, max).await
    }
}

fn no_checkpoint() -> SinkError {
    SinkError::Store(
        Message::new("the sink stores no checkpoint, so each start would resend everything")
            .advise_with(
                "set {}, for example to \"file:sink.checkpoint\"",
                [setting("checkpoint.store")],
            ),
    )
}

fn two_checkpoints() -> SinkError {
    SinkError::Store(
        Message::new("the sink stores its own checkpoint, and a second one could contradict it")
            .advise_with("remove {}", [setting("checkpoint.store")]),
    )
}
