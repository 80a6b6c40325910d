//! The settings of the compiler and the runtime.

use wasmtime::{PoolingAllocationConfig, ProfilingStrategy, Strategy};

use crate::error::LoadError;
use crate::structure::ComponentLimits;

/// Stack of a guest, in bytes. Interpreters inside guests recurse deeply.
const GUEST_STACK: usize = 2 << 20;

/// Creates a wasmtime engine, without an epoch thread. Every process of this program uses the same
/// settings, so they can share compiled components. Only instance allocation differs, which does
/// not affect the code: `pool` enables the pooling allocator for that many concurrent instances.
pub(crate) fn new(strategy: Strategy, pool: Option<u32>) -> Result<wasmtime::Engine, LoadError> {
    let mut config = wasmtime::Config::new();
    config
        .strategy(strategy)
        .epoch_interruption(true)
        .max_wasm_stack(GUEST_STACK)
        // The host's own calls run on the same stack.
        .async_stack_size(2 * GUEST_STACK)
        // Only debuggers need these tables, and every start would load them. A trap's stack names
        // its functions without them.
        .generate_address_map(false)
        .native_unwind_info(false);
    // `cargo xtask bench profile` sets this, so that `perf` can name the functions of components.
    if std::env::var_os("MZ_WASM_SINK_PERF_MAP").is_some() {
        config.profiler(ProfilingStrategy::PerfMap);
    }
    if let Some(instances) = pool {
        config.async_stack_zeroing(true);
        config.allocation_strategy(places(instances, &ComponentLimits::default()));
    }
    wasmtime::Engine::new(&config).map_err(|e| LoadError::Engine(format!("{e:#}")))
}

/// Configures a pool of slots for `instances` instances, each with at most the memories and tables
/// of `limits`. A slot takes only address space: its pages are returned to the operating system
/// when its instance ends, so the next instance finds them zeroed.
fn places(instances: u32, limits: &ComponentLimits) -> PoolingAllocationConfig {
    let number = |limit: u64| u32::try_from(limit).unwrap_or(u32::MAX);
    let memories = number(limits.memories);
    let tables = number(limits.tables);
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
        // The pool reserves nothing for core instances. `structure` limits them for each component.
        .total_core_instances(u32::MAX)
        .max_core_instance_size(isize::MAX as usize)
        .max_component_instance_size(isize::MAX as usize);
    places
}
