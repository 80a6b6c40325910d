//! Older public API, kept for compatibility and implemented on top of its replacements.

use std::io;
use std::path::Path;
use std::sync::Arc;

use mz_sink_protocol::batch::SinkError;
use mz_sink_protocol::session::context::PriorRun;
use mz_sink_protocol::session::{Outcome, SessionError, SourcePolicy};

use crate::budget::BudgetShare;
use crate::{HoldLease, NameWatch, Options, Services, SharedCatalog, Sink, Source, SpillFiles};

/// Converts an error of a sink's `open`.
#[deprecated(note = "use `SessionError::of_sink`")]
pub fn sink_error(error: SinkError) -> SessionError {
    SessionError::of_sink("open", error)
}

/// Checks that rows can be spilled into a directory.
///
/// # Errors
/// Returns an error if no file can be created there.
#[deprecated(note = "use `SpillFiles::open`")]
pub fn check_spill_folder(folder: &Path) -> io::Result<()> {
    SpillFiles::open(folder.into()).map(drop)
}

/// The source policy of a run, and the connections that it shares with other runs.
#[derive(Default)]
#[non_exhaustive]
pub struct SourceOptions {
    /// How the run reads from Materialize.
    pub policy: SourcePolicy,
    /// Keeps the views' history readable. If `None`, [`SourcePolicy::hold_limit`] is ignored.
    pub lease: Option<Arc<HoldLease>>,
    /// The shared catalog reader. If `None`, the run reads the catalog over its own connections.
    pub catalog: Option<SharedCatalog>,
    /// Detects swapped views immediately. If `None`, the catalog poll detects them within a minute.
    /// Internal.
    #[doc(hidden)]
    pub names: Option<NameWatch>,
    /// The tenant's share of the memory budget. By default, the run has the budget to itself.
    /// Internal.
    #[doc(hidden)]
    pub budget: BudgetShare,
}

impl SourceOptions {
    /// Creates options for a run that shares no connections or budget with other runs.
    pub fn new(policy: SourcePolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }
}

/// Runs until the stream ends, an error ends the session, or a shutdown is requested.
///
/// `sources` must yield `SessionConfig::connections` connections.
pub async fn run<S: Source>(
    sources: impl IntoIterator<Item = S>,
    sink: impl Sink,
    options: Options,
) -> Outcome {
    run_with(sources, sink, options, SourceOptions::default()).await
}

/// Like [`run`], with source options. `sources` must yield [`SourcePolicy::peak_connections`]
/// connections.
pub async fn run_with<S: Source>(
    sources: impl IntoIterator<Item = S>,
    sink: impl Sink,
    options: Options,
    source_options: SourceOptions,
) -> Outcome {
    let (sources, mut policy) = (Vec::from_iter(sources), source_options.policy);
    let services = Services {
        lease: source_options.lease,
        catalog: source_options.catalog,
        names: source_options.names,
        budget: source_options.budget,
        prior: policy.has_connected.then_some(PriorRun::Connected),
        ..Services::default()
    };
    // `SourceOptions` provides no store for a ledger.
    policy.keeps_ledger = false;
    policy.hold_limit = policy.hold_limit.filter(|_| services.lease.is_some());
    if sources.len() < policy.peak_connections(&options.session) {
        policy.stream_above = None;
    }
    let spec = policy.to_spec(&options.session);
    crate::run_spec(sources, sink, options, spec, services).await
}
