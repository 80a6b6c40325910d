//! Charges WASI resources to `limits.handles` and `limits.host_memory`.
//!
//! wasmtime's WASI functions create and grow resources without a hook, so the table is audited
//! instead. Each call is assumed to grow it by the most that it can, and an audit is due when that
//! would have used half of the remaining budget.

use std::any::Any;

use wasmtime::component::ResourceTable;

use super::Account;
use crate::budget::Permit;
use crate::limits::{Exceeded, Limit};

/// The most that one call outside of a capability adds to the table.
pub(crate) const SMALL_GROWTH: usize = 2 * ENTRY_BYTES;

/// An instance with more resources is replaced between writes. StarlingMonkey leaks about seven
/// for each request, and they slow down every audit.
const WORN_ENTRIES: usize = 20_000;

/// About how many bytes a small resource takes, with its entries in both tables.
const ENTRY_BYTES: usize = 256;

/// Returns the bytes that a resource holds on the heap; 0 for types that it does not know.
pub type Weigher = fn(&dyn Any) -> usize;

/// The WASI resources of an instance.
pub(crate) struct WasiTable {
    resources: ResourceTable,
    pub(crate) weigher: Weigher,
    permit: Permit,
    /// How much the table may grow before the next audit.
    credit: usize,
    live: usize,
    bytes: usize,
    /// The most entries so far. The table never shrinks.
    slots: usize,
    exceeded: Option<Exceeded>,
}

impl WasiTable {
    pub(crate) fn new(account: &Account) -> Self {
        let mut resources = ResourceTable::new();
        // The audit enforces the limit, with an error that names it.
        resources.set_max_capacity(usize::MAX);
        Self {
            resources,
            weigher: |_| 0,
            permit: account.budget.nothing(),
            credit: 0,
            live: 0,
            bytes: 0,
            slots: 0,
            exceeded: None,
        }
    }

    /// The resources, for one host call that adds at most `growth` bytes.
    pub(crate) fn resources(&mut self, account: &Account, growth: usize) -> &mut ResourceTable {
        if growth > self.credit {
            self.audit(account);
        }
        self.credit = self.credit.saturating_sub(growth);
        &mut self.resources
    }

    /// Whether the guest had leaked so much at the last audit that it should get a new instance.
    pub(crate) fn is_worn(&self, account: &Account) -> bool {
        let limits = &account.limits;
        self.live > WORN_ENTRIES.min(limits.handles / 2) || self.bytes > limits.host_memory / 4
    }

    /// Fails once an audit has failed. The instance must then be dropped.
    pub(crate) fn check(&self) -> Result<(), Exceeded> {
        self.exceeded.map_or(Ok(()), Err)
    }

    fn audit(&mut self, account: &Account) {
        if self.exceeded.is_some() {
            return;
        }
        if let Err(exceeded) = self.charge(account) {
            // The caller cannot trap, so empty the table: the guest traps when it next uses a
            // resource.
            self.resources = ResourceTable::new();
            self.resources.set_max_capacity(0);
            self.exceeded = Some(exceeded);
        }
        let bytes = account
            .limits
            .host_memory
            .saturating_sub(account.budget.held());
        let handles = account.limits.handles.saturating_sub(self.live);
        self.credit = bytes.min(handles.saturating_mul(SMALL_GROWTH)) / 2;
    }

    fn charge(&mut self, account: &Account) -> Result<(), Exceeded> {
        let mut live = 0;
        let mut bytes = 0;
        for resource in self.resources.iter_mut() {
            live += 1;
            bytes += (self.weigher)(resource);
        }
        self.live = live;
        self.slots = self.slots.max(live);
        let allowed = account.limits.handles as u64;
        account.usage.check(Limit::Handles, live as u64, allowed)?;
        self.bytes = bytes + self.slots * ENTRY_BYTES;
        self.permit.resize(self.bytes)
    }
}
