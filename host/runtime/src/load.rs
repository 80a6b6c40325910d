//! Loads configurations and components, with the sandbox's engine and limits.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_builtins::Builtin;
use mz_sink_config::{self as config, ComponentPlace, Config};
use mz_sink_message::Message;
use mz_sink_sandbox::{
    Compiler, CompilerProcess, ComponentLimits, Engine, EngineOptions, Limits, LoadError,
    SinkComponent,
};

use crate::capabilities::CAPABILITIES;
use crate::failure::Failure;

pub use mz_sink_http::rate;
pub use mz_sink_postgres::connect_source;

/// The default name of a configuration file.
pub const CONFIG_FILE: &str = "mz-wasm-sink.toml";

/// Returns the default configuration path: [`CONFIG_FILE`] beside the component, or else in the
/// working directory.
pub fn config_of(component: &ComponentPlace) -> PathBuf {
    let local = PathBuf::from(CONFIG_FILE);
    let ComponentPlace::File(path) = component else {
        return local;
    };
    let beside = path.with_file_name(CONFIG_FILE);
    if beside.exists() || !local.exists() {
        beside
    } else {
        local
    }
}

/// Reads the configuration from `given`, or else from the default path that [`config_of`] returns:
/// `mz-wasm-sink.toml` beside a component's file. Settings that name environment variables get those
/// of this process.
///
/// # Errors
/// Returns a [`Failure`] with the code `config` if the file cannot be read or is invalid.
///
/// # Examples
///
/// ```
/// use mz_sink_runtime::{ComponentPlace, load};
///
/// let folder = tempfile::tempdir()?;
/// let settings = "sink_id = 'orders'\nmaterialize.url = 'postgres://mz'\nsource.object = 'orders'";
/// std::fs::write(folder.path().join("mz-wasm-sink.toml"), settings)?;
///
/// let component = ComponentPlace::File(folder.path().join("sink.wasm"));
/// let config = load::config(&component, None)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn config(component: &ComponentPlace, given: Option<&Path>) -> Result<Config, Failure> {
    let path = given.map_or_else(|| config_of(component), Path::to_path_buf);
    Config::load(&path, |name| std::env::var(name).ok()).map_err(Failure::from)
}

/// The remedy shown for a target whose protocol the host does not support.
pub(crate) const OTHER_PROTOCOLS: &str = "A sink reaches HTTP, PostgreSQL and Redis: for another \
    protocol, write to an HTTP gateway with `webhook` or with a sink from `mz-wasm-sink new`, or read the \
    changes in your own program with subscribe() or `mz-wasm-sink tail`";

/// Returns whether `path` looks like the name of a built-in sink, but is neither such a sink nor a
/// file.
pub(crate) fn is_unknown(path: &Path) -> bool {
    path.extension().is_none() && Builtin::resolve(path).is_none() && !path.exists()
}

pub(crate) fn unknown_sink(code: &str, path: &Path) -> Failure {
    let problem = format!("there is no file or built-in sink `{}`", path.display());
    Failure::usage(code, problem)
        .advise(format!(
            "use one of the built-in sinks {}",
            Builtin::names()
        ))
        .advise(OTHER_PROTOCOLS)
}

/// Loads the component. If the configuration pins a digest, the component must have it.
pub fn component(
    path: &Path,
    config: &Config,
    engine: Option<&Engine>,
) -> Result<SinkComponent, Failure> {
    load(
        path,
        Some(config),
        config.component.digest.as_deref(),
        engine,
    )
}

/// Loads a component without checking a pinned digest. `config`, if given, supplies the cache
/// directory and the limits.
pub fn component_only(path: &Path, config: Option<&Config>) -> Result<SinkComponent, Failure> {
    load(path, config, None, None)
}

/// Creates the engine for `test` and `dev`, which compiles quickly but produces slower code.
pub fn development_engine(config: &Config) -> Result<Engine, Failure> {
    Ok(engine(Some(config), None)?.with_baseline_compiler())
}

/// Like [`component_only`], with the compiler of [`development_engine`].
pub fn component_quickly(path: &Path, config: Option<&Config>) -> Result<SinkComponent, Failure> {
    let engine = engine(config, None)?.with_baseline_compiler();
    load(path, config, None, Some(&engine))
}

fn wrong(config: Option<&Config>, field: &str, message: Message) -> Failure {
    match config {
        Some(config) => Failure::usage("component", config.wrong(field, message).message()),
        None => Failure::usage("component", message),
    }
}

/// Returns `shared`, or else a new engine, with the configured component limits applied.
pub fn engine(config: Option<&Config>, shared: Option<&Engine>) -> Result<Engine, Failure> {
    let component = config.map(|config| config.component.clone());
    let component = component.unwrap_or_default();
    let limits = config.map(|config| config.limits.component.clone());
    let limits = limits.unwrap_or_default();
    let is_own_dir = component.cache_dir.is_some();
    let compiler = compiler(&limits)?;
    let limits = component_limits(&limits);
    let engine = match shared {
        Some(engine) => Ok(engine.with_limits(compiler, limits)),
        None => new_engine(EngineOptions {
            cache_dir: component.cache_dir.or_else(default_cache_dir),
            cache_size: component.cache_size,
            compiler,
            limits,
            pool: None,
        }),
    };
    engine.map_err(|error| match &error {
        LoadError::CacheDirectory { .. } if is_own_dir => {
            wrong(config, "component.cache_dir", error.message())
        }
        _ => Failure::usage(error.code(), error.message()),
    })
}

fn load(
    path: &Path,
    config: Option<&Config>,
    pinned: Option<&str>,
    shared: Option<&Engine>,
) -> Result<SinkComponent, Failure> {
    let engine = engine(config, shared)?.with_capabilities(CAPABILITIES);
    let loaded = match Builtin::resolve(path) {
        Some(builtin) => {
            let bytes = if shared.is_some() {
                unpacked(builtin)
            } else {
                builtin.component()
            };
            let bytes = bytes.map_err(|error| Failure::failed("component", Message::new(error)))?;
            SinkComponent::from_bytes(&engine, path, bytes, pinned)
        }
        None => SinkComponent::load_pinned(&engine, path, pinned),
    };
    loaded.map_err(|error| match &error {
        LoadError::Read { .. } if is_unknown(path) => unknown_sink(error.code(), path),
        LoadError::Digest { pinned, found, .. } => {
            let message = Message::new(format!("pins {pinned}, but {} is {found}", path.display()));
            wrong(
                config,
                "component.digest",
                message.advise("update the pin if you trust it"),
            )
        }
        _ => Failure::usage(error.code(), error.message()),
    })
}

/// Like [`Builtin::component`], but decompresses each sink only once, for a process that loads it many times.
fn unpacked(builtin: &Builtin) -> io::Result<Vec<u8>> {
    static UNPACKED: Mutex<BTreeMap<&str, Vec<u8>>> = Mutex::new(BTreeMap::new());
    let mut unpacked = UNPACKED.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(match unpacked.entry(builtin.name) {
        Entry::Occupied(known) => known.get().clone(),
        Entry::Vacant(new) => new.insert(builtin.component()?).clone(),
    })
}

/// Like [`Engine::new`], but continues without a cache if the cache directory is not writable. A
/// writable but untrusted directory is still an error, so that the root user does not leave files
/// in a service's state directory.
pub fn new_engine(options: EngineOptions) -> Result<Engine, LoadError> {
    let engine = match Engine::new(options.clone()) {
        Err(LoadError::CacheDirectory { path, reason })
            if tempfile::tempfile_in(&path).is_err() =>
        {
            let path = path.display();
            tracing::warn!("compiling without the cache directory {path}, because {reason}");
            Engine::new(EngineOptions {
                cache_dir: None,
                ..options
            })
        }
        engine => engine,
    };
    // Optimising the interpreter in each test component would take minutes.
    #[cfg(debug_assertions)]
    if std::env::var_os("MZ_WASM_SINK_TEST_BASELINE").is_some() {
        return engine.map(Engine::with_baseline_compiler);
    }
    engine
}

fn component_limits(limits: &config::ComponentLimits) -> ComponentLimits {
    ComponentLimits {
        size: limits.size,
        nesting: limits.nesting,
        modules: limits.modules,
        functions: limits.functions,
        types: limits.types,
        imports: limits.imports,
        exports: limits.exports,
        definitions: limits.definitions,
        instances: limits.instances,
        instance_size: limits.instance_size,
        memories: limits.memories,
        tables: limits.tables,
        table_elements: limits.table_elements,
    }
}

/// Configures compilation in a subprocess of this program, because components are untrusted.
fn compiler(limits: &config::ComponentLimits) -> Result<Compiler, Failure> {
    // On Linux this path is the running program, even if its file was replaced.
    let running = PathBuf::from("/proc/self/exe");
    let program = if running.exists() {
        running
    } else {
        std::env::current_exe().map_err(|error| Failure::failed("compiler", Message::new(error)))?
    };
    Ok(Compiler::Process(CompilerProcess {
        program,
        arguments: vec!["compile".into()],
        memory: limits.compile_memory,
        timeout: limits.compile_timeout,
        compiled_size: limits.compiled_size,
    }))
}

/// Returns the source of connections to `[postgres.NAME]`, for the store that `setting` selects.
pub(crate) fn store_connection(
    config: &Config,
    setting: &str,
    name: &str,
) -> Result<mz_sink_connect::ConnectSource, Failure> {
    let missing = || {
        config.wrong(
            setting,
            Message::new(format!("there is no [postgres.{name}]")).advise("add it"),
        )
    };
    let connection = config.postgres.get(name).ok_or_else(missing)?;
    Ok(connect_source(&Arc::new(config.clone()), name, connection)?)
}

/// Returns the default directory for cached components, under `XDG_CACHE_HOME` or `~/.cache`.
pub fn default_cache_dir() -> Option<PathBuf> {
    let base = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| Path::new(&home).join(".cache")))?;
    Some(base.join("mz-wasm-sink").join("components"))
}

/// Returns the `[sink]` table as JSON. If `source.envelope` is set and the sink's schema declares a
/// read-only `source_envelope` setting, the value is added under that name. The WIT interface has
/// no other way to tell a sink that its envelope is overridden.
pub fn sink_settings(config: &Config, schema_json: &str) -> String {
    const SETTING: &str = "source_envelope";
    let mut settings = config.sink.clone();
    if let Some(envelope) = config.source.envelope
        && let Ok(schema) = serde_json::from_str::<serde_json::Value>(schema_json)
        && schema["properties"][SETTING]["readOnly"] == true
    {
        settings[SETTING] = serde_json::json!(envelope);
    }
    settings.to_string()
}

/// Converts the configured limits to the sandbox's limits.
pub fn limits(config: &Config) -> Limits {
    let limits = &config.limits;
    Limits {
        memory: limits.memory as usize,
        renew_above: limits.renew_above as usize,
        host_memory: limits.host_memory as usize,
        cpu_timeout: limits.cpu_timeout,
        idle_timeout: limits.idle_timeout,
        call_timeout: limits.call_timeout,
        http_exchanges: limits.http_exchanges,
        handles: limits.handles,
        random: limits.random,
        log_lines_per_second: limits.log_lines_per_second,
        log_per_day: limits.log_per_day,
        reject_rows: limits.reject_rows,
        reject_bytes: limits.reject_bytes,
        reject_rows_in_all: limits.reject_rows_in_all,
        ..Limits::default()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use mz_sink_sandbox::Limit;

    #[test]
    fn the_defaults_of_the_configuration_are_those_of_the_sandbox() {
        let config = Config::parse(mz_sink_config::EXAMPLE, Path::new("f"), |_| None);
        assert_eq!(limits(&config.unwrap()), Limits::default());
    }

    #[test]
    fn every_limit_of_a_running_sink_is_in_the_table_with_its_metric() {
        let table = include_str!("../../config/src/limits.md");
        for limit in Limit::ALL {
            let name = limit.setting().trim_start_matches("component.");
            let setting = format!("| `{name}` |");
            let row = table.lines().find(|line| line.starts_with(&setting));
            let metric = format!("| `{}` |", limit.metric());
            assert!(row.unwrap().ends_with(&metric), "{metric}");
        }
    }

    #[test]
    fn the_defaults_for_components_are_those_of_the_sandbox() {
        let configured = component_limits(&config::ComponentLimits::default());
        assert_eq!(configured, ComponentLimits::default());
    }
}
