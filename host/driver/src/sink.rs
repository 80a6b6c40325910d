//! What the driver needs of a sink.

use std::future::Future;
use std::sync::Arc;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::other_rows::Occupancy;
use mz_sink_core::types::{Frontier, View};

use crate::state::SinkState;

/// A sink: a component in the sandbox, or native code in a test.
pub trait Sink: Send + 'static {
    /// Makes the target ready and returns the stored checkpoint. It is called again after a failure
    /// in which the sink lost its state.
    fn open(
        &mut self,
        views: &[View],
    ) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Reads the checkpoint back, seeing the latest commit. Right after `open`, an error says that rows
    /// cannot be written on from it, although an operator can still reset or retire the sink.
    fn checkpoint(&mut self) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Writes the rows and replaces the checkpoint `expected` by `next`.
    fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Whether [`Self::write`] is known to read the checkpoint before its first effect. Internal.
    #[doc(hidden)]
    fn checks_checkpoint_first(&self) -> bool {
        false
    }

    /// What the host keeps for this sink beside its checkpoint. Internal.
    #[doc(hidden)]
    fn state(&self) -> Option<Arc<dyn SinkState>> {
        None
    }

    /// Whether the target has rows under the name of a view. Internal.
    #[doc(hidden)]
    fn occupancy(
        &mut self,
        view: u32,
    ) -> impl Future<Output = Result<Occupancy, SinkError>> + Send {
        let _ = view;
        std::future::ready(Ok(Occupancy::Unknown { can_clear: true }))
    }

    /// Runs the sink's maintenance, if it has any.
    fn maintain(
        &mut self,
        committed: Frontier,
    ) -> impl Future<Output = Result<(), SinkError>> + Send {
        let _ = committed;
        std::future::ready(Ok(()))
    }

    /// Closes the sink.
    fn close(&mut self) -> impl Future<Output = ()> + Send;
}

/// Opens a sink that will write rows, and returns the stored checkpoint.
///
/// # Errors
/// Those of the sink. Nothing was written then, so another worker can go on.
pub async fn open_to_write(
    sink: &mut impl Sink,
    views: &[View],
) -> Result<Option<String>, SinkError> {
    match sink.open(views).await? {
        None => Ok(None),
        Some(_) => sink.checkpoint().await,
    }
}

/// A sink whose target can be read back.
pub trait ReadBack: Sink {
    /// A page of the rows of a view, and the start of the next one. `None` if the sink cannot do it.
    fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> impl Future<Output = Result<Option<Page>, SinkError>> + Send;
}

/// Some rows of a target.
#[derive(Clone, Debug)]
pub struct Page {
    /// A JSON array of rows.
    pub rows: String,
    /// Where the next page begins; `None` after the last one.
    pub next: Option<Vec<u8>>,
}

/// A sink that can remove what it has written.
pub trait Retire: Sink {
    /// What there is in the target, one text for each thing. `None` if the sink cannot tell.
    fn belongings(&mut self)
    -> impl Future<Output = Result<Option<Vec<String>>, SinkError>> + Send;

    /// Removes this, unless `keep_data` is true, and the checkpoint `expected`. Returns `false` if the
    /// sink cannot do it.
    fn retire(
        &mut self,
        expected: &str,
        keep_data: bool,
    ) -> impl Future<Output = Result<bool, SinkError>> + Send;
}
