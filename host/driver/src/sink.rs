//! The traits that a sink implements for the driver.

use std::future::Future;
use std::sync::Arc;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::delivery::Traffic;
use mz_sink_core::other_rows::Occupancy;
use mz_sink_core::types::{Frontier, View};

use crate::claim::Gate;
use crate::state::SinkState;

/// Reads the current [`Traffic`] of a sink.
pub type Meter = Arc<dyn Fn() -> Traffic + Send + Sync>;

/// A sink's checkpoint store, request counters, request gate and stored state.
#[derive(Clone, Default)]
pub struct Hooks {
    /// Whether the host stores the sink's checkpoint. With an optional store, only a run shows that.
    pub uses_store: bool,
    /// Reads the sink's request counters.
    pub meter: Option<Meter>,
    /// Sets the deadline after which the sink may send no more requests.
    pub gate: Option<Gate>,
    /// The sink's state in the host, such as its ledger and dead letters.
    pub state: Option<Arc<dyn SinkState>>,
    /// The names of the views whose tables the sink has reported as shared with other writers, when it
    /// was last opened.
    pub shared_views: Vec<String>,
}

impl Hooks {
    /// Returns the hooks of a sink that only counts its requests.
    pub fn metered(meter: impl Fn() -> Traffic + Send + Sync + 'static) -> Self {
        Self {
            meter: Some(Arc::new(meter)),
            ..Self::default()
        }
    }
}

/// A sink: a component in the sandbox, or native code in a test.
pub trait Sink: Send + 'static {
    /// Prepares the target and returns the stored checkpoint. Called again after a failure in which
    /// the sink lost its state.
    fn open(
        &mut self,
        views: &[View],
    ) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Reads the latest committed checkpoint. Right after `open`, an error means that the sink
    /// cannot continue writing from its checkpoint, although an operator can still reset or retire
    /// it.
    fn checkpoint(&mut self) -> impl Future<Output = Result<Option<String>, SinkError>> + Send;

    /// Writes the rows and replaces the checkpoint `expected` by `next`.
    fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;

    /// Returns this sink's [`Hooks`].
    fn hooks(&self) -> Hooks {
        Hooks::default()
    }

    /// Renews the claim with the checkpoint `held` between two calls, and resolves if another writer
    /// is found to have replaced it. Can be cancelled at any time.
    fn keep_claim(&mut self, held: &str) -> impl Future<Output = ()> + Send {
        let _ = held;
        std::future::pending()
    }

    /// Reports whether the target already has rows for `view`.
    fn occupancy(
        &mut self,
        view: u32,
    ) -> impl Future<Output = Result<Occupancy, SinkError>> + Send {
        let _ = view;
        std::future::ready(Ok(Occupancy::Unknown))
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
/// Returns the sink's error. Nothing has been written at that point, so a running worker is
/// unaffected.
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
    /// Reads the page of up to `max` rows of `view` that starts at the token `after`. Returns
    /// `None` if the sink cannot read its target back.
    fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> impl Future<Output = Result<Option<Page>, SinkError>> + Send;
}

/// One page of rows that were read back from a target.
#[derive(Clone, Debug)]
pub struct Page {
    /// A JSON array of rows.
    pub rows: String,
    /// The token for the next page, or `None` if this is the last page.
    pub next: Option<Vec<u8>>,
}

/// A sink that can remove what it has written.
pub trait Retire: Sink {
    /// Describes each object that the sink has created in the target. Returns `None` if the sink
    /// does not support this.
    fn belongings(&mut self)
    -> impl Future<Output = Result<Option<Vec<String>>, SinkError>> + Send;

    /// Removes the checkpoint `expected` and, unless `keep_data` is true, the sink's data. Returns
    /// `false` if the sink does not support this.
    fn retire(
        &mut self,
        expected: &str,
        keep_data: bool,
    ) -> impl Future<Output = Result<bool, SinkError>> + Send;
}
