//! Charges WASI resources to `limits.handles` and `limits.host_memory`.
//!
//! wasmtime's WASI functions create and grow resources without a hook, so the table is audited
//! instead: before a WASI call if [`AUDIT_INTERVAL`] has passed, and when an export returns. A guest can
//! overshoot by what it copies in that interval.

use std::any::Any;
use std::time::{Duration, Instant};

use wasmtime::component::ResourceTable;

use crate::budget::Permit;
use crate::host::Account;
use crate::limits::{Exceeded, Limit};

const AUDIT_INTERVAL: Duration = Duration::from_millis(1);

/// About how many bytes a small resource takes, with its entries in both tables.
const ENTRY_BYTES: usize = 256;

/// Returns the bytes that a resource holds on the heap; 0 for types that it does not know.
pub type Weigher = fn(&dyn Any) -> usize;

/// The WASI resources of an instance.
pub(crate) struct Table {
    resources: ResourceTable,
    pub(crate) weigher: Weigher,
    permit: Permit,
    audited: Instant,
    live: usize,
    bytes: usize,
    /// The most entries so far. The table never shrinks.
    slots: usize,
    exceeded: Option<Exceeded>,
}

impl Table {
    pub(crate) fn new(account: &Account) -> Self {
        let mut resources = ResourceTable::new();
        // The audit enforces the limit, with an error that names it.
        resources.set_max_capacity(usize::MAX);
        Self {
            resources,
            weigher: |_| 0,
            permit: account.budget.nothing(),
            audited: Instant::now(),
            live: 0,
            bytes: 0,
            slots: 0,
            exceeded: None,
        }
    }

    /// The resources, for one host call.
    pub(crate) fn resources(&mut self, account: &Account) -> &mut ResourceTable {
        if self.audited.elapsed() >= AUDIT_INTERVAL {
            self.audit(account);
        }
        &mut self.resources
    }

    /// How many there were at the last audit.
    pub(crate) fn live(&self) -> usize {
        self.live
    }

    /// Their size at the last audit.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Fails once an audit has failed. The instance must then be dropped.
    pub(crate) fn check(&self) -> Result<(), Exceeded> {
        self.exceeded.map_or(Ok(()), Err)
    }

    pub(crate) fn audit(&mut self, account: &Account) {
        if self.exceeded.is_some() {
            return;
        }
        if let Err(exceeded) = self.charge(account) {
            // The caller cannot trap. Without resources, the guest's next use of one does.
            self.resources = ResourceTable::new();
            self.resources.set_max_capacity(0);
            self.exceeded = Some(exceeded);
        }
        self.audited = Instant::now();
    }

    fn charge(&mut self, account: &Account) -> Result<(), Exceeded> {
        let (mut live, mut bytes) = (0, 0);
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
