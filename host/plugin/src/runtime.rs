//! The settings of the compiler and the runtime.

use wasmtime::{PoolingAllocationConfig, Strategy};

use crate::error::LoadError;
use crate::structure::ComponentLimits;

/// Stack of a guest, in bytes. Interpreters inside guests recurse deeply.
const GUEST_STACK: usize = 2 << 20;

/// The compiler and runtime alone. Compiled components fit every process of this program, because
/// all have the same settings. Only the places of instances differ, and code does not depend on
/// those: with `pool` there are places for so many instances at the same time.
pub(crate) fn new(strategy: Strategy, pool: Option<u32>) -> Result<wasmtime::Engine, LoadError> {
    let mut config = wasmtime::Config::new();
    config
        .strategy(strategy)
        .epoch_interruption(true)
        .max_wasm_stack(GUEST_STACK)
        // The host's own calls run on the same stack.
        .async_stack_size(2 * GUEST_STACK);
    if let Some(instances) = pool {
        config.async_stack_zeroing(true);
        config.allocation_strategy(places(instances, &ComponentLimits::default()));
    }
    wasmtime::Engine::new(&config).map_err(|e| LoadError::Engine(format!("{e:#}")))
}

/// Places for instances that have at most the memories and tables of `limits`. They take address
/// space only: what an instance has used goes back to the system at its end, so its successor finds
/// zeros.
fn places(instances: u32, limits: &ComponentLimits) -> PoolingAllocationConfig {
    let number = |limit: u64| u32::try_from(limit).unwrap_or(u32::MAX);
    let (memories, tables) = (number(limits.memories), number(limits.tables));
    let mut places = PoolingAllocationConfig::new();
    places
        .total_component_instances(instances)
        .total_stacks(instances)
        .total_memories(instances.saturating_mul(memories))
        .max_memories_per_component(memories)
        .max_memories_per_module(memories)
        .total_tables(instances.saturating_mul(tables))
        .max_tables_per_component(tables)
        .max_tables_per_module(tables)
        .table_elements(usize::try_from(limits.table_elements).unwrap_or(usize::MAX))
        // These take no place before they are used. `structure` limits them for each component.
        .total_core_instances(u32::MAX)
        .max_core_instance_size(isize::MAX as usize)
        .max_component_instance_size(isize::MAX as usize);
    places
}
