//! The driver's interface to the state that the host stores for a sink.

use std::pin::Pin;

use mz_sink_compare::verification::Verification;
use mz_sink_core::owner::{Claim, Origin, Stamp};
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;

use crate::ledger::LedgerOptions;

/// What a writer is about to do with a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Only read, or store a pause. The rows and the state stay as they are.
    Read,
    /// Run as the sink's worker.
    Run,
    /// Write rows for a replay or a repair.
    Repair,
    /// Replace the sink's checkpoint. An operator does this to accept a change.
    Steer,
    /// Delete the sink's rows or its state.
    Remove,
}

/// The inputs of [`SinkState::identify`], which a writer has after opening the sink.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    /// The stored checkpoint, if there is one.
    pub stored: Option<&'a str>,
    /// Where in Materialize the views were found.
    pub origin: &'a Origin,
    /// The views that the sink was opened with.
    pub views: &'a [View],
    /// What the writer is about to do.
    pub intent: Intent,
}

/// The identity of a sink, which decides which ledger and dead letters belong to it.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The mark of ownership that is written to the sink's ledger.
    pub stamp: Stamp,
    /// The ownership details that are written to the sink's checkpoint.
    pub claim: Claim,
    /// Whether the sink has no checkpoint, although another component has run under the same sink
    /// id.
    pub replaces_component: bool,
}

/// Shows that the holder of a sink is alive, until it is dropped or its process ends.
pub type HolderLock = Box<dyn Send + Sync>;

/// The future that [`SinkState::identify`] returns.
pub type IdentifyFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Identity, SessionError>> + Send + 'a>>;

/// The ledger and dead letters that the host stores for a sink. A writer calls
/// [`identify`](Self::identify) after reading the checkpoint, [`reserve`](Self::reserve) before it
/// claims the sink, and [`adopt`](Self::adopt) afterwards.
pub trait SinkState: std::fmt::Debug + Send + Sync {
    /// Returns the objects, the component and the settings against which a writer's admission is
    /// checked.
    fn spec(&self) -> &SinkSpec;

    /// Determines the sink's identity, and selects the stored state that belongs to it. Writes
    /// nothing.
    fn identify<'a>(&'a self, opening: Opening<'a>) -> IdentifyFuture<'a>;

    /// Persists the selection that [`identify`](Self::identify) made, so that it survives a crash
    /// right after the sink is claimed. May block.
    ///
    /// # Errors
    /// Returns an error if the selection cannot be stored.
    fn reserve(&self) -> Result<(), SessionError>;

    /// Marks the selected ledger and dead letters as owned by this sink, and records `views`. May
    /// block.
    ///
    /// # Errors
    /// Returns an error if the state cannot be written.
    fn adopt(&self, views: &[View], intent: Intent) -> Result<(), SessionError>;

    /// Records that [`Claim::needs_snapshot`] has been handled, because the stored checkpoint now
    /// requests a snapshot. May block.
    fn snapshot_requested(&self);

    /// Returns the views that were recorded when the sink was last claimed, or an empty list.
    fn views(&self) -> Vec<View>;

    /// Returns the options of the sink's ledger, or `None` if the sink keeps no ledger. The store
    /// in these options accesses the ledger that [`identify`](Self::identify) selects.
    fn ledger(&self) -> Option<LedgerOptions>;

    /// Returns the stored result of the last verification, which either a worker or an operator's
    /// command may have run. May block.
    fn last_comparison(&self) -> Option<Verification> {
        None
    }

    /// Replaces the [stored result](Self::last_comparison), or removes it. May block.
    fn store_comparison(&self, result: Option<&Verification>) {
        let _ = result;
    }

    /// Tells other processes that the holder with `epoch` is at work. May block.
    fn renew_claim(&self, epoch: u64) {
        let _ = epoch;
    }

    /// Removes the last [renewal](Self::renew_claim), because a commit has followed it. May block.
    fn end_renewals(&self) {}

    /// Returns the epoch of the last renewal, and a number that changes with each one. May block.
    fn last_renewal(&self) -> Option<(u64, u64)> {
        None
    }

    /// Records that this process is the sink's `holder`. May block.
    fn record_holder(&self, holder: &str) -> Option<HolderLock> {
        let _ = holder;
        None
    }

    /// Returns whether `holder` was [recorded](Self::record_holder) on this machine, and has ended. May
    /// block.
    fn has_ended(&self, holder: &str) -> bool {
        let _ = holder;
        false
    }
}
