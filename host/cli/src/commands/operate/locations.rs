//! The part of `status` that says where a sink keeps its state.

use mz_sink_core::owner::Owner;
use mz_sink_driver::Standing;
use mz_sink_driver::state::SinkState as _;
use mz_sink_runtime::deployment::DeployedSink;
use mz_sink_runtime::ledger::SinkLedger;
use mz_sink_runtime::{Deployment, Failure};

use crate::output::one_line;

#[derive(serde::Serialize)]
pub(super) struct Locations {
    identity: Option<String>,
    checkpoint: String,
    ledger: Option<String>,
    dead_letters: Option<String>,
    /// Files with this sink id that belong to other addresses.
    other_files: Vec<String>,
}

impl Locations {
    pub(super) fn of(
        deployment: &Deployment,
        sink: &DeployedSink,
        standing: &Standing,
    ) -> Result<Self, Failure> {
        let state = deployment.state()?;
        let config = &deployment.config;
        let ledger = SinkLedger::locate(deployment)?;
        let stored = standing.stored.as_deref();
        // The names of default files depend on the identity, which the first claim draws.
        let is_expected = deployment.spec().keeps_ledger() && stored.is_some();
        let has_ledger = state.ledger().is_some() && (is_expected || !ledger.is_missing_file());
        let file = state
            .dead_letter_file()
            .filter(|file| stored.is_some() || file.exists());
        let store = if sink.uses_store() {
            config.checkpoint.store.as_ref()
        } else {
            None
        };
        let table = config.dead_letter.store.as_ref();
        Ok(Self {
            identity: stored
                .and_then(Owner::of)
                .map(|owner| owner.identity.to_string()),
            checkpoint: store.map_or("in the target".into(), ToString::to_string),
            ledger: has_ledger.then(|| ledger.location()),
            dead_letters: (file.map(|file| format!("file:{}", file.display())))
                .or(table.map(|table| format!("postgres:{}", table.connection))),
            other_files: state
                .other_files()
                .iter()
                .map(|file| file.display().to_string())
                .collect(),
        })
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (&'static str, String)> {
        let rows = [
            ("letters in", self.dead_letters.as_ref()),
            ("identity", self.identity.as_ref()),
            ("checkpoint", Some(&self.checkpoint)),
            ("ledger", self.ledger.as_ref()),
        ];
        let others = self
            .other_files
            .iter()
            .map(|file| ("other state", Some(file)));
        let rows = rows.into_iter().chain(others);
        rows.filter_map(|(name, value)| Some((name, one_line(value?))))
    }
}
