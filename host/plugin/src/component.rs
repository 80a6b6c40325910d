//! Loads a component, and asks it to describe itself.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::declaration::Declaration;
use mz_sink_core::types::{Envelope, Guarantee};
use wasmtime::component::{Component, HasSelf, Linker};
use wasmtime::{Store, Strategy, UpdateDeadline};

use crate::artifact::Origin;
use crate::binary::Binary;
use crate::bindings::exports::materialize::sink::{
    diagnostics, maintenance, read_back, retirement, sink,
};
use crate::bindings::materialize::sink as offered;
use crate::capability::Capabilities;
use crate::contract;
use crate::convert;
use crate::engine::Engine;
use crate::error::LoadError;
use crate::host::Account;
use crate::limits::{Exceeded, Limit, Limits};
use crate::loaded::Linked;
use crate::recent::Identity;
use crate::script;
use crate::state::State;
use crate::structure::Structure;
use crate::text::clean;

/// The longest name and version in a description, in bytes.
const NAME: usize = 256;
/// The maximum size of a whole description, in bytes.
const DESCRIPTION: usize = 1 << 20;
/// The limits of an instance that only runs `describe`: its memory, its CPU time, and its
/// wall-clock time, which allows for a busy machine.
const DESCRIBE_MEMORY: usize = 256 << 20;
const DESCRIBE_CPU: Duration = Duration::from_secs(3);
const DESCRIBE_TIME: Duration = Duration::from_secs(60);
/// The CPU time for an engine, which also runs its script's top-level code.
const DESCRIBE_SCRIPT_CPU: Duration = Duration::from_secs(15);

/// The smallest component for the baseline compiler, in bytes. Optimising a smaller one takes only a
/// few seconds, which its faster code makes up for.
const BASELINE_SIZE: usize = 2 << 20;

/// A component that is a sink: compiled, checked, its imports linked. Cheap to clone.
#[derive(Clone)]
pub struct SinkComponent {
    engine: Engine,
    pre: Arc<Linked>,
    script: Option<Arc<[u8]>>,
    sink: sink::GuestIndices,
    /// Interfaces that a sink may leave out.
    maintenance: Option<maintenance::GuestIndices>,
    read_back: Option<read_back::GuestIndices>,
    retirement: Option<retirement::GuestIndices>,
    diagnostics: Option<diagnostics::GuestIndices>,
    identity: Arc<Identity>,
    size: u64,
    imports: Vec<String>,
    exports: Vec<String>,
    wit_version: String,
}

/// What a component says about itself, and what it is built of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The sink's name.
    pub name: String,
    /// The sink's own version.
    pub version: String,
    /// The sink's delivery guarantee.
    pub guarantee: Guarantee,
    /// The envelope in which the sink receives changes.
    pub envelope: Envelope,
    /// Whether the sink receives only the last change per key of a batch.
    pub netted: bool,
    /// JSON Schema of its configuration, as text; not checked here.
    pub config_schema: String,
    /// The keywords of that schema.
    pub declaration: Arc<Declaration>,
    /// Version of the contract that it is built for, such as `0.1.0`.
    pub wit_version: String,
    /// See [`SinkComponent::digest`].
    pub digest: String,
    /// See [`SinkComponent::size`].
    pub size: u64,
    /// The component's imports, sorted. They bound what it can request from the host.
    pub imports: Vec<String>,
    /// The component's exports, sorted.
    pub exports: Vec<String>,
}

/// A running instance.
pub(crate) struct Instance {
    pub(crate) store: Store<State>,
    pub(crate) sink: sink::Guest,
    pub(crate) maintenance: Option<maintenance::Guest>,
    pub(crate) read_back: Option<read_back::Guest>,
    pub(crate) retirement: Option<retirement::Guest>,
    pub(crate) diagnostics: Option<diagnostics::Guest>,
}

impl SinkComponent {
    /// Reads, checks and compiles the component in the file `path`, or takes the compiled form from
    /// the cache. Compiling takes seconds for a large component: call it where blocking is allowed.
    ///
    /// # Errors
    /// [`LoadError`] says what is wrong with the file.
    pub fn load(engine: &Engine, path: &Path) -> Result<Self, LoadError> {
        Self::load_pinned(engine, path, None)
    }

    /// Like `load`, but requires the file to have the `pinned` digest, in the format of
    /// [`Self::digest`].
    ///
    /// # Errors
    /// As [`Self::load`]; [`LoadError::Digest`] before anything in the file is looked at.
    pub fn load_pinned(
        engine: &Engine,
        path: &Path,
        pinned: Option<&str>,
    ) -> Result<Self, LoadError> {
        Self::link(
            engine,
            path,
            Binary::read(path, &engine.limits, engine.recent_files(), pinned)?,
        )
    }

    /// Like `load_pinned`, for a component in memory. `name` identifies it in errors.
    ///
    /// # Errors
    /// As [`Self::load_pinned`].
    pub fn from_bytes(
        engine: &Engine,
        name: &Path,
        bytes: Vec<u8>,
        pinned: Option<&str>,
    ) -> Result<Self, LoadError> {
        Self::link(
            engine,
            name,
            Binary::new(name, bytes, &engine.limits, engine.recent_files(), pinned)?,
        )
    }

    fn link(engine: &Engine, path: &Path, mut binary: Binary) -> Result<Self, LoadError> {
        let mut structure = binary.structure(&engine.limits)?;
        // An engine's import of its own script grants nothing, so omit it from the listed imports.
        let imports = &mut structure.imports;
        let is_engine = imports
            .extract_if(.., |name| name == script::INTERFACE)
            .count()
            > 0;
        let wit_version = contract::check(path, &structure, engine.capabilities)?;
        let size = binary.bytes.len() as u64;
        let script = is_engine.then(|| binary.detach_script()).transpose()?;
        let shape = |e: wasmtime::Error| LoadError::Shape(clean(&format!("{e:#}"), 1024));
        let link = || {
            let component = compiled(engine, &binary)?;
            let pre =
                linker(engine, &component).and_then(|linker| linker.instantiate_pre(&component));
            pre.map_err(shape)
        };
        let pre = match &engine.loaded {
            Some(loaded) => loaded.get_or_link(&binary.digest, engine.capabilities, link)?,
            None => Arc::new(link()?),
        };
        let sink = sink::GuestIndices::new(&pre).map_err(shape)?;
        let Structure { imports, exports } = structure;
        let has = |interface| contract::has(&exports, interface);
        let maintenance = has("maintenance").then(|| maintenance::GuestIndices::new(&pre));
        let read_back = has("read-back").then(|| read_back::GuestIndices::new(&pre));
        let retirement = has("retirement").then(|| retirement::GuestIndices::new(&pre));
        let diagnostics = has("diagnostics").then(|| diagnostics::GuestIndices::new(&pre));
        Ok(Self {
            engine: engine.clone(),
            pre,
            script,
            sink,
            maintenance: maintenance.transpose().map_err(shape)?,
            read_back: read_back.transpose().map_err(shape)?,
            retirement: retirement.transpose().map_err(shape)?,
            diagnostics: diagnostics.transpose().map_err(shape)?,
            size,
            identity: binary.identity,
            imports,
            exports,
            wit_version,
        })
    }

    /// `sha256:` and the SHA-256 of the file in hex.
    pub fn digest(&self) -> &str {
        &self.identity.digest
    }

    /// Size of the file in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Whether the component exports `maintenance`.
    pub fn has_maintenance(&self) -> bool {
        self.maintenance.is_some()
    }

    /// Whether the component exports `read-back`.
    pub fn has_read_back(&self) -> bool {
        self.read_back.is_some()
    }

    /// Whether the component exports `retirement`.
    pub fn has_retirement(&self) -> bool {
        self.retirement.is_some()
    }

    /// Calls the component's `describe`, in an instance that is granted nothing. The result is
    /// remembered.
    ///
    /// # Errors
    /// [`LoadError::Describe`] if the call traps, times out, returns too large a description or
    /// uses too much memory.
    pub async fn inspect(&self) -> Result<Inspection, LoadError> {
        let known = &self.identity.inspection;
        if let Some(inspection) = known.get() {
            return Ok(inspection.clone());
        }
        let inspection = self.describe().await?;
        Ok(known.get_or_init(|| inspection).clone())
    }

    async fn describe(&self) -> Result<Inspection, LoadError> {
        let cpu_timeout = if self.script.is_some() {
            DESCRIBE_SCRIPT_CPU
        } else {
            DESCRIBE_CPU
        };
        let not_described = |error| not_described(error, cpu_timeout);
        let limits = Limits {
            memory: DESCRIBE_MEMORY,
            cpu_timeout,
            idle_timeout: DESCRIBE_TIME,
            call_timeout: DESCRIBE_TIME,
            ..Limits::default()
        };
        let account = Account::new(limits, 0, "inspect");
        let state = State::new(&account, Capabilities::default());
        let mut state = state.map_err(|error| not_described(error.into()))?;
        let clocks = state.begin_call();
        let described = clocks.run(async {
            let mut instance = self.instantiate(state).await?;
            instance.store.set_hostcall_fuel(DESCRIPTION);
            instance.sink.call_describe(&mut instance.store).await
        });
        let described = described.await.map_err(not_described)?;
        Ok(Inspection {
            name: clean(&described.name, NAME),
            version: clean(&described.version, NAME),
            guarantee: convert::guarantee(described.guarantee),
            envelope: convert::envelope(described.envelope),
            netted: described.netted,
            declaration: Arc::new(Declaration::parse(&described.config_schema)),
            config_schema: described.config_schema,
            wit_version: self.wit_version.clone(),
            digest: self.digest().to_owned(),
            size: self.size,
            imports: self.imports.clone(),
            exports: self.exports.clone(),
        })
    }

    /// A new instance that has loaded its script, if it has one.
    pub(crate) async fn start(&self, mut state: State) -> wasmtime::Result<Instance> {
        let clocks = state.begin_call();
        let started = clocks.run(async {
            let mut instance = self.instantiate(state).await?;
            if self.script.is_some() {
                // An engine loads its script in the first call. That is no wait for the target, which
                // `limits.idle_timeout` is chosen for.
                clocks.delay_idle(DESCRIBE_TIME);
                instance.sink.call_describe(&mut instance.store).await?;
                instance.store.data_mut().end_call();
            }
            Ok(instance)
        });
        started.await
    }

    /// A new instance in a store of its own.
    async fn instantiate(&self, mut state: State) -> wasmtime::Result<Instance> {
        state.script.clone_from(&self.script);
        let brought_along = state.brought_along();
        let handles = state.most_handles();
        let mut store = Store::new(self.pre.engine(), state);
        store.data_mut().growth.set_component(self.engine.limits);
        store.limiter(|state| &mut state.growth);
        store.set_hostcall_fuel(brought_along);
        store.set_max_component_handles(handles);
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(|mut context| {
            context.data_mut().tick()?;
            Ok(UpdateDeadline::YieldCustom(
                1,
                Box::pin(tokio::task::yield_now()),
            ))
        });
        let instance = self.pre.instantiate_async(&mut store).await?;
        let sink = self.sink.load(&mut store, &instance)?;
        let maintenance = self.maintenance.as_ref();
        let maintenance = maintenance.map(|m| m.load(&mut store, &instance));
        let read_back = self.read_back.as_ref();
        let read_back = read_back.map(|r| r.load(&mut store, &instance));
        let retirement = self.retirement.as_ref();
        let retirement = retirement.map(|r| r.load(&mut store, &instance));
        let diagnostics = self.diagnostics.as_ref();
        let diagnostics = diagnostics.map(|r| r.load(&mut store, &instance));
        Ok(Instance {
            sink,
            maintenance: maintenance.transpose()?,
            read_back: read_back.transpose()?,
            retirement: retirement.transpose()?,
            diagnostics: diagnostics.transpose()?,
            store,
        })
    }
}

impl std::fmt::Debug for SinkComponent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SinkComponent")
            .field("digest", &self.digest())
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

/// Converts a failure of `describe` into an error. The limits of that call are fixed, so the
/// message names no setting.
fn not_described(error: wasmtime::Error, cpu_timeout: Duration) -> LoadError {
    let exceeded = error.downcast_ref::<Exceeded>();
    LoadError::Describe(match exceeded.map(|exceeded| exceeded.limit) {
        Some(Limit::Memory) => {
            let mib = DESCRIBE_MEMORY >> 20;
            format!("it needs more than {mib} MiB of memory")
        }
        Some(Limit::Cpu) => format!("it uses more than {cpu_timeout:?} of CPU time"),
        Some(Limit::Idle | Limit::Call) => format!("it takes more than {DESCRIBE_TIME:?}"),
        _ => match clean(error.root_cause(), 1024) {
            // The runtime has no error type for this.
            text if text.starts_with("too much data is being copied") => {
                format!("its description exceeds {} KiB", DESCRIPTION >> 10)
            }
            text => text,
        },
    })
}

/// Returns the compiled component from the cache, or compiles and caches it.
fn compiled(engine: &Engine, binary: &Binary) -> Result<Component, LoadError> {
    let cached = |wasm| {
        engine
            .cache
            .as_ref()?
            .get(wasm, &Origin::new(wasm, &binary.digest))
    };
    let is_large = binary.bytes.len() >= BASELINE_SIZE;
    let baseline = if is_large {
        engine.baseline.as_ref()
    } else {
        None
    };
    let lookup = || cached(&engine.wasm).or_else(|| cached(baseline?));
    if let Some(component) = lookup() {
        return Ok(component);
    }
    let compiler = engine.compiler.as_ref().ok_or(LoadError::NotCompiled)?;
    let _compilation = engine.compilations.begin(&binary.digest);
    if let Some(component) = lookup() {
        return Ok(component);
    }
    tracing::info!(digest = binary.digest, "compiling the component");
    let compile = |wasm, strategy| {
        let origin = Origin::new(wasm, &binary.digest);
        let artifact = compiler.compile(wasm, strategy, &origin, binary)?;
        if let Some(cache) = &engine.cache {
            cache.put(&origin, &artifact);
        }
        artifact
            .load(wasm)
            .map_err(|error| LoadError::Engine(format!("{error:#}")))
    };
    if let Some(baseline) = baseline {
        match compile(baseline, Strategy::Winch) {
            Ok(component) => return Ok(component),
            // Winch lacks some features, such as tail calls, and its code is larger.
            Err(error) => tracing::debug!(%error, "falling back to the optimising compiler"),
        }
    }
    compile(&engine.wasm, Strategy::Cranelift)
}

/// Creates a linker with all host functions. Those that a guest does not import cost nothing.
fn linker(engine: &Engine, component: &Component) -> wasmtime::Result<Linker<State>> {
    type Own = HasSelf<State>;
    let mut linker = Linker::new(component.engine());
    offered::types::add_to_linker::<_, Own>(&mut linker, |state| state)?;
    offered::changes::add_to_linker::<_, Own>(&mut linker, |state| state)?;
    offered::log::add_to_linker::<_, Own>(&mut linker, |state| state)?;
    offered::clock::add_to_linker::<_, Own>(&mut linker, |state| state)?;
    offered::random::add_to_linker::<_, Own>(&mut linker, |state| state)?;
    crate::wasi::add_to_linker(&mut linker)?;
    script::add_to_linker(&mut linker)?;
    for capability in engine.capabilities.0 {
        (capability.add_to_linker)(&mut linker)?;
    }
    Ok(linker)
}
