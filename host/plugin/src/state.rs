//! The host's state for one instance, and the functions of the host that the instance can call.
//!
//! ```text
//!   guest ── call ──> rows (changes) ── capabilities ── system (log, clock, random)
//!                       └───────┬────────┴───────────────┘
//!                           HostState ──> Account: budget, log and counts of all instances of a sink
//! ```
//!
//! Handles are plain numbers looked up here, so a handle that outlives its call finds nothing
//! instead of somebody else's rows.

mod acknowledged;
mod growth;
mod not_null;
mod refused;
mod rows;
mod stdio;
mod system;
#[cfg(test)]
mod tests;
mod wasi_context;

use std::sync::Arc;

use mz_sink_core::json::RowWriter;
use mz_sink_message::Message;
use wasmtime_wasi::{WasiCtxView, WasiView};

use crate::bindings::materialize::sink::types;
use crate::budget::Permit;
use crate::call::Clocks;
use crate::capability::{Capabilities, Capability, CapabilityStates, StoreData};
use crate::host::{Account, HostState, SMALL_GROWTH};
use crate::json_size;
use crate::limits::{Exceeded, Limits};
use wasi_context::WasiContext;

use growth::Growth;
pub(crate) use not_null::RequiredColumns;
use rows::Lent;

/// Why the host stopped a guest, apart from a limit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stop {
    #[error("the sink violated the contract: {0}")]
    Contract(String),
    /// A rejected row could not be stored as a dead letter, so continuing would lose it.
    #[error("{0}")]
    NotKept(Message),
    #[error("the script failed while it was loading: {0}")]
    Script(String),
}

/// The host's side of one instance.
pub(crate) struct State {
    pub(crate) host: HostState,
    /// The attached script, if the instance's component is a JavaScript or Python engine.
    pub(crate) script: Option<Arc<[u8]>>,
    wasi: Option<Box<WasiContext>>,
    clocks: Arc<Clocks>,
    capabilities: CapabilityStates,
    views: Vec<RowWriter>,
    batch: Option<Lent>,
    /// The checkpoint of the current write, which identifies the objects that its rows come from.
    next_checkpoint: String,
    /// The ratio of JSON size to columnar size: first estimated from the views, then measured.
    json_factor: usize,
    pub(crate) required_columns: RequiredColumns,
    pub(crate) growth: Growth,
    /// Random bytes that this call has taken.
    random: u64,
    /// Reserves memory for a host call's arguments, which are copied before the host function runs.
    _brought: Permit,
}

impl State {
    /// The state of a new instance.
    ///
    /// # Errors
    /// Returns an error if the sink's other instances and requests have exhausted the memory
    /// budget.
    pub(crate) fn new(account: &Account, capabilities: Capabilities) -> Result<Self, Exceeded> {
        let limits = account.limits;
        Ok(Self {
            clocks: Arc::new(Clocks::new(
                &limits,
                account.usage.clone(),
                account.processor.clone(),
            )),
            capabilities: CapabilityStates::new(capabilities),
            script: None,
            wasi: None,
            views: Vec::new(),
            batch: None,
            next_checkpoint: String::new(),
            required_columns: RequiredColumns::default(),
            json_factor: 1,
            growth: Growth::new(limits.memory, account.usage.clone()),
            random: 0,
            _brought: account.budget.take(account.brought_along())?,
            host: HostState::new(account.clone()),
        })
    }

    pub(crate) fn set_views(&mut self, views: Vec<RowWriter>) {
        self.json_factor = views
            .iter()
            .map(RowWriter::view)
            .map(json_size::factor)
            .max()
            .unwrap_or(1);
        self.views = views;
    }

    pub(crate) fn set_next_checkpoint(&mut self, next: &str) {
        next.clone_into(&mut self.next_checkpoint);
    }

    /// Largest size of the arguments of one host call, in bytes. More is a trap.
    pub(crate) fn brought_along(&self) -> usize {
        self.host.account.brought_along()
    }

    /// How many handles the engine allows. This is a little more than the limit, so that the host
    /// can refuse its own handles with a better error.
    pub(crate) fn most_handles(&self) -> usize {
        self.host.account.limits.handles.saturating_add(1000)
    }

    /// Resets the per-call state, and returns the clocks under which the call must run.
    pub(crate) fn begin_call(&mut self) -> Arc<Clocks> {
        self.random = 0;
        self.host.reporter.take();
        self.clocks.clone()
    }

    /// Ends a call: whatever the guest left open is closed.
    pub(crate) fn end_call(&mut self) {
        self.batch = None;
        self.host.flusher = None;
        self.capabilities.end_call();
        if let Some(wasi) = &self.wasi {
            wasi.flush();
        }
        self.host.result_permit = self.host.account.budget.nothing();
        self.host.account.tell_dropped_lines();
    }

    /// Checks the WASI limits and the clocks. Called at every epoch tick while the guest runs.
    pub(crate) fn tick(&mut self) -> Result<(), Exceeded> {
        self.host.wasi.check()?;
        self.clocks.check()
    }

    /// Why the guest needs a new instance, if it does: it holds too much memory or too many
    /// handles.
    pub(crate) fn is_worn(&self) -> Option<String> {
        let Limits {
            renew_above,
            handles,
            ..
        } = self.host.account.limits;
        let memory = self.growth.bytes();
        if memory > renew_above {
            return Some(format!(
                "its memory has grown to {memory} bytes, and `limits.renew_above` is {renew_above}"
            ));
        }
        if self.host.wasi.is_worn(&self.host.account) {
            return Some("it holds many undropped WASI resources".into());
        }
        let live = self.host.handles.live();
        (live > handles / 2).then(|| {
            format!("it has not dropped {live} handles, and `limits.handles` allows {handles}")
        })
    }
}

impl StoreData for State {
    fn capability<C: Capability>(&mut self) -> (&C, &mut C::State, &mut HostState) {
        let (capability, state) = self.capabilities.get::<C>();
        (capability, state, &mut self.host)
    }
}

impl WasiView for State {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        let account = &self.host.account;
        let new = || Box::new(WasiContext::new(account));
        WasiCtxView {
            ctx: &mut self.wasi.get_or_insert_with(new).ctx,
            table: self.host.wasi.resources(account, SMALL_GROWTH),
        }
    }
}

impl types::Host for State {}
