//! What the driver needs of the state that the host keeps for a sink. Internal to the host; not a stable
//! API.

use std::pin::Pin;

use mz_sink_core::owner::{Claim, Origin, Stamp};
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;
use mz_sink_core::verification::Verification;

use crate::ledger::LedgerOptions;

/// What a writer is about to do with a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Change nothing.
    Read,
    /// Work on its stream.
    Run,
    /// Write rows as a command.
    Repair,
    /// Replace its checkpoint, which is how an operator accepts a change.
    Steer,
    /// Delete its rows or its state.
    Remove,
}

/// What a writer has found by opening the sink.
#[derive(Clone, Copy, Debug)]
pub struct Opening<'a> {
    /// The checkpoint.
    pub stored: Option<&'a str>,
    /// Where the views are.
    pub origin: &'a Origin,
    /// The views.
    pub views: &'a [View],
    /// What follows.
    pub intent: Intent,
}

/// Who a sink is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// For its ledger.
    pub stamp: Stamp,
    /// For its checkpoint.
    pub claim: Claim,
    /// Whether it has no checkpoint, and another component has run under its id.
    pub replaces_component: bool,
}

/// The result of [`SinkState::identify`].
pub type IdentifyFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Identity, SessionError>> + Send + 'a>>;

/// A sink's ledger and dead letters. A writer calls [`identify`](Self::identify) when it has read the
/// checkpoint, [`reserve`](Self::reserve) before its claim, and [`adopt`](Self::adopt) after it.
pub trait SinkState: std::fmt::Debug + Send + Sync {
    /// The objects, the component and the settings that a writer is admitted with.
    fn spec(&self) -> &SinkSpec;

    /// Decides which sink this is, selects its state, and changes nothing.
    fn identify<'a>(&'a self, opening: Opening<'a>) -> IdentifyFuture<'a>;

    /// Makes the selection survive a crash after the claim. Blocks.
    ///
    /// # Errors
    /// Returns an error if it cannot be stored.
    fn reserve(&self) -> Result<(), SessionError>;

    /// Makes the selected state this sink's own, and records its views. Blocks.
    ///
    /// # Errors
    /// Returns an error if it cannot be written.
    fn adopt(&self, views: &[View], intent: Intent) -> Result<(), SessionError>;

    /// Notes that the stored checkpoint now asks for [`Claim::needs_snapshot`]. Blocks.
    fn snapshot_requested(&self);

    /// The views at the last claim; empty if none is recorded.
    fn views(&self) -> Vec<View>;

    /// The ledger, if the sink keeps one. It follows the selection.
    fn ledger(&self) -> Option<LedgerOptions>;

    /// The stored result of the last comparison, which a command may have made. Blocks.
    fn last_comparison(&self) -> Option<Verification> {
        None
    }
}
