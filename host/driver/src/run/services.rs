//! The services that outlive a run: history holds, the shared catalog, the name watch and the memory
//! budget.

use std::sync::Arc;

use mz_sink_core::catalog::ResolvedObject;
use mz_sink_core::checkpoint::PauseClock;
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::context::{PriorRun, RunContext};

use crate::budget::BudgetShare;
use crate::dead_letter::OpenLetters;
use crate::holds::HoldLease;
use crate::ledger::LedgerOptions;
use crate::names::NameWatch;
use crate::progress::Progress;
use crate::shared_catalog::SharedCatalog;

/// The shared services and start-up context that the process provides to a run.
#[derive(Default)]
pub struct Services {
    /// Keeps the views' history readable. Required if the sink has a hold limit.
    pub lease: Option<Arc<HoldLease>>,
    /// The shared catalog reader. If `None`, the run reads the catalog over its own connections.
    pub catalog: Option<SharedCatalog>,
    /// Detects swapped views immediately. If `None`, the catalog poll detects them within a minute.
    pub names: Option<NameWatch>,
    /// The ledger's store and quota. Ignored unless the sink keeps a ledger.
    pub ledger: Option<LedgerOptions>,
    /// Learns which rows of dead letters are delivered later.
    pub open_letters: Option<Arc<dyn OpenLetters>>,
    /// The tenant's share of the memory budget.
    pub budget: BudgetShare,
    /// Whether the run ends as soon as the sink has caught up with Materialize.
    pub is_once: bool,
    /// Whether history stays held after the run has finished, until the lease is dropped.
    pub keeps_hold: bool,
    /// How far earlier workers of this sink got, such as connecting or storing a checkpoint.
    pub prior: Option<PriorRun>,
    /// The objects of the views, if the process has just looked them up.
    pub prefetched: Vec<ResolvedObject>,
    /// Returns the times that end a pause in the checkpoint. If `None`, every such pause lasts.
    pub pause_clock: Option<Box<dyn Fn() -> PauseClock + Send + Sync>>,
}

impl Services {
    pub(super) fn context(&self, spec: &SinkSpec, progress: &Progress) -> RunContext {
        let is_volatile = spec.is_volatile;
        let expects = progress.expects_checkpoint(is_volatile);
        RunContext {
            shares_catalog: self.catalog.is_some(),
            watches_names: self.names.is_some(),
            is_once: self.is_once,
            prior: expects.then_some(PriorRun::Checkpointed).or(self.prior),
        }
    }
}
