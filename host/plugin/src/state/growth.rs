//! Limits the memories and tables of one store, and how large they grow.

use std::sync::Arc;

use wasmtime::ResourceLimiter;

use crate::limits::{Exceeded, Limit, Usage};
use crate::structure::ComponentLimits;

/// Accounts for the memories and tables of a store, and refuses growth beyond the limits.
pub(crate) struct Growth {
    /// Bytes of all memories and tables.
    bytes: usize,
    /// The limit on `bytes`.
    allowed: usize,
    usage: Arc<Usage>,
    table_elements: u64,
    component: ComponentLimits,
}

impl Growth {
    /// Creates a limiter for a store whose memories and tables may take `allowed` bytes.
    pub(crate) fn new(allowed: usize, usage: Arc<Usage>) -> Self {
        Self {
            bytes: 0,
            allowed,
            usage,
            table_elements: 0,
            component: ComponentLimits::default(),
        }
    }

    /// Bytes of all memories and tables. They never shrink.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keeps the store within the limits that its component was loaded with.
    pub(crate) fn set_component(&mut self, limits: ComponentLimits) {
        self.component = limits;
    }

    /// Traps instead of giving the guest -1: most languages abort on -1 without an error text.
    fn grow(&mut self, more: usize) -> Result<(), Exceeded> {
        let wanted = self.bytes.saturating_add(more);
        let allowed = self.allowed as u64;
        self.usage.check(Limit::Memory, wanted as u64, allowed)?;
        self.bytes = wanted;
        Ok(())
    }
}

impl ResourceLimiter for Growth {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.grow(desired.saturating_sub(current))?;
        Ok(true)
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let more = desired.saturating_sub(current);
        let elements = self.table_elements.saturating_add(more as u64);
        let allowed = self.component.table_elements;
        self.usage.check(Limit::TableElements, elements, allowed)?;
        // An element is a pointer in the host.
        self.grow(more.saturating_mul(size_of::<usize>()))?;
        self.table_elements = elements;
        Ok(true)
    }

    // The structure of a component was within these limits before it was compiled. The runtime
    // enforces them here, too. It also counts an instance for each group of functions that
    // components call in each other, so the limit for instances is doubled.
    fn instances(&self) -> usize {
        usize::try_from(self.component.instances.saturating_mul(2)).unwrap_or(usize::MAX)
    }

    fn tables(&self) -> usize {
        usize::try_from(self.component.tables).unwrap_or(usize::MAX)
    }

    fn memories(&self) -> usize {
        usize::try_from(self.component.memories).unwrap_or(usize::MAX)
    }
}
