//! What the driver needs of the state that the host keeps for a sink. Internal to the host; not a stable
//! API.

use std::pin::Pin;

use mz_sink_core::owner::Stamp;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;

use crate::ledger::LedgerOptions;

/// The result of [`SinkState::find`].
pub type FindFuture<'a> = Pin<Box<dyn Future<Output = Result<Stamp, SessionError>> + Send + 'a>>;

/// A sink's ledger and dead letters. A writer calls [`find`](Self::find) when it has read the checkpoint,
/// [`reserve`](Self::reserve) before its claim, and [`adopt`](Self::adopt) after it.
pub trait SinkState: std::fmt::Debug + Send + Sync {
    /// The objects, the component and the settings that a writer is admitted with.
    fn spec(&self) -> &SinkSpec;

    /// Selects the state of a checkpoint, and changes nothing.
    fn find<'a>(&'a self, stored: Option<&'a str>) -> FindFuture<'a>;

    /// Makes the selection survive a crash after the claim. Blocks.
    ///
    /// # Errors
    /// Returns an error if it cannot be stored.
    fn reserve(&self) -> Result<(), SessionError>;

    /// Makes the selected state this sink's own, and records its views. Blocks.
    ///
    /// # Errors
    /// Returns an error if it cannot be written.
    fn adopt(&self, views: &[View]) -> Result<(), SessionError>;

    /// The views at the last claim; empty if none is recorded.
    fn views(&self) -> Vec<View>;

    /// The ledger, if the sink keeps one. It follows the selection.
    fn ledger(&self) -> Option<LedgerOptions>;
}
