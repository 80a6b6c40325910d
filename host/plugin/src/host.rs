//! Per-instance accounting that the sandbox shares with capabilities.

mod account;
mod handles;
mod reporter;
mod requests;
mod responses;
mod wasi_table;

use mz_sink_core::batch::Flusher;
use mz_sink_message::Message;
use wasmtime::component::ResourceTable;

use crate::budget::{Budget, Held, Permit};
use crate::interpose::Interposed;
use crate::limits::{Exceeded, Limit, Limits};

pub(crate) use account::Account;
pub use account::Counts;
use handles::Handles;
pub(crate) use reporter::Report;
pub use reporter::Reporter;
pub use requests::{Hazard, OpenRequest, RequestId, ResponseHead};
pub use responses::{Responses, TargetResponse};
pub(crate) use wasi_table::SMALL_GROWTH;
use wasi_table::WasiTable;
pub use wasi_table::Weigher;

/// The memory budget, handles and log of an instance.
///
/// It has no access to the call's clocks, so a server's responses never count as progress.
pub struct HostState {
    pub(crate) account: Account,
    pub(crate) handles: Handles,
    pub(crate) reporter: Reporter,
    pub(crate) wasi: WasiTable,
    /// Covers the last host call's result, which is copied to the guest after that call returns.
    pub(crate) result_permit: Permit,
    /// Present while rows that the guest has rejected are not durable yet.
    pub(crate) flusher: Option<Flusher>,
}

impl HostState {
    pub(crate) fn new(account: Account) -> Self {
        Self {
            handles: Handles::new(account.budget.nothing()),
            reporter: Reporter::new(account.clone()),
            wasi: WasiTable::new(&account),
            result_permit: account.budget.nothing(),
            flusher: None,
            account,
        }
    }

    /// A state without an instance, for testing a capability's host functions.
    pub fn detached(limits: Limits) -> Self {
        Self::new(Account::new(limits, 0, "test"))
    }

    /// The sink's limits.
    pub fn limits(&self) -> &Limits {
        &self.account.limits
    }

    /// The budget for all host memory that is held for the sink.
    pub fn budget(&self) -> &Budget {
        &self.account.budget
    }

    /// The fault injector, if any. Every call to a target must go through it.
    pub fn interposer(&self) -> Interposed {
        self.account.interposer.clone()
    }

    /// Returns whether [`Self::flush_rejections`] has anything to do.
    pub fn has_unflushed_rejections(&self) -> bool {
        self.flusher.is_some()
    }

    /// Makes the rows that the guest has rejected durable. The runtime defers that only for a sink
    /// whose every way to commit calls this first.
    ///
    /// # Errors
    /// Returns an error that stops the guest if a row cannot be stored.
    pub fn flush_rejections(&mut self) -> wasmtime::Result<()> {
        let flushed = self.flusher.take().map_or(Ok(()), |flush| flush());
        Ok(flushed.map_err(crate::state::Stop::NotKept)?)
    }

    /// Records the usage of a limit.
    ///
    /// # Errors
    /// Returns an error if `wanted` exceeds `allowed`.
    pub fn check(&self, limit: Limit, wanted: u64, allowed: u64) -> Result<(), Exceeded> {
        self.account.usage.check(limit, wanted, allowed)
    }

    /// Allocates a resource handle.
    ///
    /// # Errors
    /// Returns an error if `limits.handles` or the budget is exhausted.
    pub fn new_handle(&mut self) -> Result<u32, Exceeded> {
        let live = self.handles.live() + 1;
        let allowed = self.limits().handles;
        self.check(Limit::Handles, live as u64, allowed as u64)?;
        self.handles.give()
    }

    /// Releases a handle.
    pub fn drop_handle(&mut self) {
        self.handles.dropped();
    }

    /// Unwraps a host call's result, which stays charged to the budget until the next result
    /// replaces it.
    pub fn hand_over<T>(&mut self, held: Held<T>) -> T {
        let (value, permit) = held.into_parts();
        self.result_permit = permit;
        value
    }

    /// Reports a denial to the operator. The guest does not see `message`.
    pub fn deny(&mut self, code: &str, message: Message) {
        self.reporter.deny(code, message);
    }

    /// Returns a reporter, with which a task that outlives the host call can report failures.
    pub fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }

    /// The instance's WASI resources, for one host call. `weigher` sizes the caller's own types for
    /// the budget, and `growth` is the most that the call can add.
    pub fn wasi_resources(&mut self, weigher: Weigher, growth: usize) -> &mut ResourceTable {
        self.wasi.weigher = weigher;
        self.wasi.resources(&self.account, growth)
    }
}
