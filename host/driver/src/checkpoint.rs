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

use mz_sink_protocol::batch::{BatchRows, SinkError};
use mz_sink_protocol::other_rows::Occupancy;
use mz_sink_protocol::types::{Frontier, View};

use crate::checkpoint_store::CheckpointStore;
use crate::lease::{Lease, LeaseTerms};
use crate::piece_size::Meter;
use crate::sink::{Fence, Page, ReadBack, Retire, Sink};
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
    lease: Option<Lease>,
    /// The value that [`Sink::state`] returns. Internal.
    #[doc(hidden)]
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
            lease: None,
            state: None,
        }
    }

    /// Wraps a keyed sink whose target has no compare-and-set, and keeps its checkpoint in `store`.
    /// The sink is called only for batches with rows or snapshots, and only while this worker holds
    /// the lease.
    pub fn leased(sink: S, store: C, terms: LeaseTerms) -> Self {
        Self {
            sink,
            keeper: Keeper::Host(store),
            lease: Some(Lease::new(terms)),
            state: None,
        }
    }

    /// Whether the checkpoint is in the host's store. For an optional store, this becomes false
    /// once the sink has returned a checkpoint of its own. Internal.
    #[doc(hidden)]
    pub fn uses_store(&self) -> bool {
        matches!(self.keeper, Keeper::Host(_) | Keeper::HostIfNeeded(_))
    }
}

impl<S: Sink, C: CheckpointStore> Sink for Checkpointed<S, C> {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        let own = self.sink.open(views).await?;
        match self.keeper.store() {
            Some(store) if own.is_none() => return store.read().await,
            Some(_) => self.keeper.leave_to_sink()?,
            None => {}
        }
        Ok(own)
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        match self.keeper.store() {
            Some(store) => store.read().await,
            None => self.sink.checkpoint().await,
        }
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        let is_first = expected.is_none();
        let Some(store) = self.keeper.store() else {
            self.sink.write(rows, expected, next).await?;
            let is_to_be_seen = is_first && matches!(self.keeper, Keeper::SinkToBeSeen);
            if is_to_be_seen && self.sink.checkpoint().await?.is_none() {
                return Err(no_checkpoint());
            }
            return Ok(());
        };
        if let Some(lease) = &mut self.lease {
            return lease
                .write(&mut self.sink, store, rows, expected.as_deref(), &next)
                .await;
        }
        // Check the store before sending events. A worker that has been replaced then sends
        // nothing, and a full disk does not cause the same events to be resent on every retry.
        store.prepare(expected.as_deref(), &next).await?;
        // The checkpoint is in the host's store, so the sink is told to expect none.
        match self.sink.write(rows, None, next.clone()).await {
            // The conflict shows that the sink stores its own checkpoint after all, written by an
            // earlier attempt or by another worker.
            Err(conflict @ SinkError::Conflict(_)) if is_first => {
                return self.keeper.leave_to_sink().and(Err(conflict));
            }
            Err(SinkError::Conflict(_)) => return Err(two_checkpoints()),
            written => written?,
        }
        if is_first && self.sink.checkpoint().await?.is_some() {
            return self.keeper.leave_to_sink();
        }
        store.replace(expected.as_deref(), &next).await
    }

    fn fence(&self) -> Fence {
        match self.lease {
            Some(_) => Fence::Lease,
            None if self.uses_store() => Fence::Store,
            None => Fence::Target,
        }
    }

    async fn write_piece(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        let (Some(lease), Some(store)) = (&mut self.lease, self.keeper.store()) else {
            return self.write(rows, expected, next).await;
        };
        lease
            .deliver(&mut self.sink, store, rows, expected.as_deref(), &next)
            .await
    }

    fn meter(&self) -> Option<Meter> {
        self.sink.meter()
    }

    fn state(&self) -> Option<Arc<dyn SinkState>> {
        self.state.clone()
    }

    async fn occupancy(&mut self, view: u32) -> Result<Occupancy, SinkError> {
        self.sink.occupancy(view).await
    }

    async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        self.sink.maintain(committed).await
    }

    async fn close(&mut self) {
        self.sink.close().await;
        if let (Some(lease), Some(store)) = (&mut self.lease, self.keeper.store()) {
            lease.release(store).await;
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
        if let Some(lease) = &self.lease {
            lease.wait().await;
            self.sink.retire(expected, keep_data).await?;
        }
        store.remove(expected).await?;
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
        "the sink stores no checkpoint, so each start would resend everything; set \
         checkpoint.store, for example to \"file:sink.checkpoint\""
            .into(),
    )
}

fn two_checkpoints() -> SinkError {
    SinkError::Store(
        "the sink stores its own checkpoint, and a second one could contradict it; remove \
         checkpoint.store"
            .into(),
    )
}
