//! The model of the state that the host keeps for a sink. Commands find the ledger and the settings
//! through it.

use std::fmt;

use mz_sink_core::owner::{Binding, Claim, Hex, Owner, Stamp};
use mz_sink_core::recovery::SinkSpec;
use mz_sink_core::session::SessionError;
use mz_sink_core::types::View;
use mz_sink_driver::ledger::LedgerOptions;
use mz_sink_driver::state::{IdentifyFuture, Identity, Intent, Opening, SinkState};

pub(crate) struct ModelState {
    pub(crate) sink_id: String,
    pub(crate) spec: SinkSpec,
    pub(crate) open_ledger: Box<dyn Fn() -> Option<LedgerOptions> + Send + Sync>,
}

impl fmt::Debug for ModelState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ModelState").finish_non_exhaustive()
    }
}

impl SinkState for ModelState {
    fn spec(&self) -> &SinkSpec {
        &self.spec
    }

    /// Each target has one sink, which is never cloned.
    fn identify<'a>(&'a self, _: Opening<'a>) -> IdentifyFuture<'a> {
        let owner = Owner {
            identity: Hex([1; 16]),
            address: Hex([2; 8]),
        };
        let identity = Identity {
            stamp: Stamp {
                sink_id: self.sink_id.clone(),
                owner,
                target: Hex([3; 8]),
                environment: None,
                component: None,
            },
            claim: Claim {
                routing: None,
                owner,
                binding: Binding::default(),
                needs_snapshot: false,
            },
            replaces_component: false,
        };
        Box::pin(std::future::ready(Ok(identity)))
    }

    fn reserve(&self) -> Result<(), SessionError> {
        Ok(())
    }

    fn adopt(&self, _: &[View], _: Intent) -> Result<(), SessionError> {
        Ok(())
    }

    fn snapshot_requested(&self) {}

    fn views(&self) -> Vec<View> {
        Vec::new()
    }

    fn ledger(&self) -> Option<LedgerOptions> {
        (self.open_ledger)()
    }
}
