//! The WebAssembly engine, and the epoch thread that interrupts long-running guests.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use wasmtime::Strategy;

use crate::cache::Cache;
use crate::compile::Compiler;
use crate::error::LoadError;
use crate::loaded::{Compilations, LoadedComponents};
use crate::recent::RecentFiles;
use crate::registry::CapabilityRegistry;
use crate::runtime;
use crate::structure::ComponentLimits;

/// How often a running guest yields to other tasks and is checked for progress.
pub const TICK: Duration = Duration::from_millis(10);

/// Default size of the cache of compiled components, in bytes.
const CACHE_SIZE: u64 = 1 << 30;

/// The settings of an [`Engine`].
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Where compiled components are kept; `None` compiles each time.
    pub cache_dir: Option<PathBuf>,
    /// Largest size of this cache, in bytes. The least recently used components are removed first.
    pub cache_size: u64,
    /// Where components are compiled. A component that is not trusted needs [`Compiler::Process`].
    pub compiler: Compiler,
    /// Limits on the structure of a component.
    pub limits: ComponentLimits,
    /// Enables the pooling allocator, for a process with many sinks: reserves address space for
    /// this many concurrent instances, about 17 GiB each. Further instances fail, as do components
    /// with more memories, tables or table elements than [`ComponentLimits::default`]. Identical
    /// components also share their machine code. `None` maps memory for each instance.
    pub pool: Option<u32>,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            cache_dir: None,
            cache_size: CACHE_SIZE,
            compiler: Compiler::default(),
            limits: ComponentLimits::default(),
            pool: None,
        }
    }
}

/// Compiles components and runs them. One per process; cheap to clone.
#[derive(Clone)]
pub struct Engine {
    pub(crate) wasm: wasmtime::Engine,
    /// Winch, for large components that are not in the cache as optimised code.
    pub(crate) baseline: Option<wasmtime::Engine>,
    pub(crate) cache: Option<Cache>,
    /// `None` disables compilation, so that only cached components can be loaded.
    pub(crate) compiler: Option<Compiler>,
    pub(crate) compilations: Arc<Compilations>,
    pub(crate) limits: ComponentLimits,
    pub(crate) capabilities: CapabilityRegistry,
    /// The components in use, whose machine code sinks share. `None` disables the sharing.
    pub(crate) loaded: Option<LoadedComponents>,
}

impl Engine {
    /// Creates an engine, and a thread that advances its epoch until the engine's last clone,
    /// component and sink are dropped.
    ///
    /// # Errors
    /// [`LoadError::CacheDirectory`] when the cache directory cannot be made or trusted, and
    /// [`LoadError::Engine`] when the platform cannot run WebAssembly or has no room for the
    /// pool.
    pub fn new(options: EngineOptions) -> Result<Self, LoadError> {
        let cache = options
            .cache_dir
            .map(|dir| Cache::open(dir, options.cache_size));
        let cache = cache.transpose()?;
        Ok(Self {
            wasm: start(Strategy::Cranelift, options.pool)?,
            baseline: None,
            cache,
            compiler: Some(options.compiler),
            compilations: Arc::default(),
            limits: options.limits,
            capabilities: CapabilityRegistry(&[]),
            loaded: options.pool.map(|_| LoadedComponents::default()),
        })
    }
}

impl Engine {
    /// Sets the capabilities that components may import. A new engine offers none.
    #[must_use]
    pub fn with_capabilities(self, capabilities: CapabilityRegistry) -> Self {
        Self {
            capabilities,
            ..self
        }
    }

    /// Compiles large components several times faster, into slower code. This is for `test` and `dev`,
    /// which run a component only briefly.
    #[must_use]
    pub fn with_baseline_compiler(mut self) -> Self {
        // Winch does not support every processor.
        self.baseline = start(Strategy::Winch, None).ok();
        self
    }

    /// Lets identical components share their machine code, as they do with a pool.
    #[must_use]
    pub fn with_shared_code(mut self) -> Self {
        self.loaded.get_or_insert_default();
        self
    }

    pub(crate) fn recent_files(&self) -> Option<&RecentFiles> {
        self.loaded.as_ref().map(|loaded| &loaded.files)
    }

    /// The same engine and cache, with other limits for the components that are loaded with it.
    #[must_use]
    pub fn with_limits(&self, compiler: Compiler, limits: ComponentLimits) -> Self {
        Self {
            compiler: self.compiler.as_ref().and(Some(compiler)),
            limits,
            ..self.clone()
        }
    }

    /// The same engine and cache, but a component that is not in the cache fails with
    /// [`LoadError::NotCompiled`].
    #[must_use]
    pub fn without_compiler(&self) -> Self {
        Self {
            compiler: None,
            ..self.clone()
        }
    }
}

/// Creates a wasmtime engine, and the thread that advances its epoch while it is in use.
fn start(strategy: Strategy, pool: Option<u32>) -> Result<wasmtime::Engine, LoadError> {
    let wasm = runtime::new(strategy, pool)?;
    let weak = wasm.weak();
    std::thread::Builder::new()
        .name("sink-epoch".to_owned())
        .spawn(move || {
            while let Some(engine) = weak.upgrade() {
                engine.increment_epoch();
                drop(engine);
                std::thread::sleep(TICK);
            }
        })
        .map_err(|e| LoadError::Engine(format!("cannot start the epoch thread: {e}")))?;
    Ok(wasm)
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("cache", &self.cache)
            .finish_non_exhaustive()
    }
}
