//! What the kit needs of the sink under test and of its target.

use std::sync::Arc;

use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::types::{Envelope, Guarantee, View};
use mz_sink_driver::{ReadBack, Retire};
use mz_sink_sandbox::interpose::Interposer;

use crate::declared::DeclaredTable;

/// The properties that a component declares.
#[derive(Clone, Debug)]
pub struct Facts {
    /// What it promises about its target.
    pub guarantee: Guarantee,
    /// How it wants changes expressed.
    pub envelope: Envelope,
    /// Whether the sink wants only the last change per key of a batch.
    pub netted: bool,
    /// Whether it has maintenance.
    pub has_maintenance: bool,
    /// The digest of its file.
    pub digest: String,
    /// Whether the sink leaves a record in the target when its row leaves the view.
    pub never_deletes: bool,
    /// Whether retiring a leased sink drops its tables, instead of only emptying them.
    pub removes_target: bool,
    /// Whether [`Target::seed`] creates records.
    pub seeds: bool,
    /// Whether the sink gets each change with its previous row.
    pub pairs_rows: bool,
}

/// A sink with a target that may be written to.
pub trait Target: Send + Sync + 'static {
    /// One instance of the sink.
    type Sink: ReadBack + Retire;
    /// Where one run writes.
    type Place: Send + Sync + 'static;

    /// The properties that the component declares.
    fn facts(&self) -> &Facts;

    /// Whether the host keeps the sink's checkpoint and fences it with a lease. Such a sink is not tested with
    /// requests that arrive after the lease, because it does not promise to survive them.
    fn is_leased(&self) -> bool {
        false
    }

    /// Creates the records of another writer. Each view comes with a JSON array of them.
    fn seed(
        &self,
        _place: &Self::Place,
        _views: &[(View, serde_json::Value)],
    ) -> impl Future<Output = Result<(), String>> + Send {
        std::future::ready(Ok(()))
    }

    /// Whether the sink exports `retirement`.
    fn can_retire(&self) -> bool {
        true
    }

    /// The configured views, if the sink declares its columns. Scenarios then use these.
    fn declared_tables(&self) -> &[DeclaredTable] {
        &[]
    }

    /// What the sink declares about schema changes. Only one that follows gets the scenarios for them.
    fn schema_policy(&self) -> SchemaPolicy {
        SchemaPolicy::default()
    }

    /// A place that nothing else writes to. `run` differs between all runs.
    ///
    /// # Errors
    /// What to do, when there is none.
    fn place(&self, run: &str) -> impl Future<Output = Result<Self::Place, String>> + Send;

    /// Makes a place ready for these views, if the sink expects something there.
    ///
    /// # Errors
    /// What to do, when it cannot be made ready.
    fn prepare(
        &self,
        place: &Self::Place,
        views: &[View],
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Removes what the sink does not remove itself. Returns false if it has not cleaned up.
    fn clean(&self, place: &Self::Place, views: &[View]) -> impl Future<Output = bool> + Send;

    /// A new instance of the sink for a place. Its calls go through the interposer.
    ///
    /// # Errors
    /// What to do, when it cannot be made.
    fn sink(
        &self,
        place: &Self::Place,
        interposer: Arc<dyn Interposer>,
    ) -> Result<Self::Sink, String>;

    /// The name that a view has in the target.
    fn view_name(&self, place: &Self::Place, view: &str) -> String;

    /// The identity of the sink in a place.
    fn sink_id(&self, place: &Self::Place) -> String;

    /// Whether a place is known to be empty, because its server was started for it.
    fn is_new(&self, place: &Self::Place) -> bool;
}
