//! Finds the sink that a command names.
//!
//! | argument | sink |
//! | --- | --- |
//! | none | the configuration, by default `./mz-wasm-sink.toml`, with the component that it names |
//! | `FILE.toml` | the same with that file |
//! | a file, an image or a built-in sink | that component, with its configuration |
//! | `TENANT/NAME`, `NAME` or a sink id | the only match in running processes and the working directory |

use std::path::{Path, PathBuf};

use mz_sink_config::{ComponentPlace, Config, Document};
use mz_sink_message::Message;
use mz_sink_runtime::load::{self, CONFIG_FILE};
use mz_sink_runtime::{Builtin, Failure, dead_letters};

use crate::directory::read_directory;
use crate::env;
use crate::launches::Launch;
use crate::single::TENANT;

/// A sink's configuration, and its component if anything names one.
pub struct LocatedSink {
    /// The configuration.
    pub config: Config,
    component: Option<ComponentPlace>,
    derived: Option<String>,
}

impl LocatedSink {
    /// A sink without a configuration file. `text` must contain no secrets.
    pub fn derived(component: ComponentPlace, config: Config, text: String) -> Self {
        Self {
            derived: Some(text),
            ..Self::new(Some(component), config)
        }
    }

    /// A sink whose file was edited by flags.
    pub fn edited(component: Option<ComponentPlace>, config: Config, document: &Document) -> Self {
        Self {
            derived: Some(document.journal()),
            ..Self::new(component, config)
        }
    }

    fn new(component: Option<ComponentPlace>, mut config: Config) -> Self {
        dead_letters::keep_by_default(&mut config);
        let component = component.or_else(|| config.named_component().cloned());
        Self {
            config,
            component,
            derived: None,
        }
    }

    /// The component.
    ///
    /// # Errors
    /// Returns an error if neither an argument nor the configuration names one.
    pub fn component(&self) -> Result<ComponentPlace, Failure> {
        self.component.clone().ok_or_else(|| {
            let text = Message::new("is missing").advise(format!(
                "set it to a .wasm file or a built-in sink ({}), or pass one as an argument",
                Builtin::names()
            ));
            self.config.wrong("component.file", text).into()
        })
    }

    /// How other processes can load this sink. `None` if a path cannot be made absolute.
    pub fn launch(&self) -> Option<Launch> {
        let component = match self.component.as_ref()? {
            ComponentPlace::Image(image) => image.to_string().into(),
            ComponentPlace::File(path) => match Builtin::resolve(path) {
                Some(builtin) => builtin.path(),
                None => std::path::absolute(path).ok()?,
            },
        };
        Some(Launch::Run {
            sink_id: self.config.sink_id.clone(),
            component,
            file: std::path::absolute(self.config.path()).ok()?,
            derived: self.derived.clone(),
        })
    }
}

/// The configuration file that an argument names, if it names one.
pub fn as_config_file(argument: &ComponentPlace) -> Option<&Path> {
    match argument {
        ComponentPlace::File(path) if path.extension()? == "toml" => Some(path),
        _ => None,
    }
}

/// The argument, unless it can only be a file or an image. It may still name a built-in sink.
pub fn as_name(argument: &ComponentPlace) -> Option<&str> {
    let ComponentPlace::File(path) = argument else {
        return None;
    };
    let name = path.to_str()?;
    let is_path = path.is_file()
        || name.starts_with(['.', '/'])
        || name.ends_with(".wasm")
        || name.ends_with(".toml");
    (!is_path).then_some(name)
}

/// Finds a sink by any form in the module's table.
///
/// # Errors
/// Returns an error if there is no such sink, there are several, or its configuration is invalid.
pub fn find(
    argument: Option<&ComponentPlace>,
    config: Option<&Path>,
) -> Result<LocatedSink, Failure> {
    let is_bare = argument.is_none() && config.is_none();
    if is_bare && !Path::new(CONFIG_FILE).exists() && !Launch::running().is_empty() {
        let text = format!("no sink is named, and there is no {CONFIG_FILE} here");
        return Err(Failure::usage("config", text)
            .advise("name one of the running sinks, which `sinks` lists, or pass --config"));
    }
    let name = if config.is_none() {
        argument.and_then(as_name)
    } else {
        None
    };
    match name {
        Some(name) if Builtin::named(name).is_none() => by_name(name, None),
        Some(name) if !Path::new(CONFIG_FILE).exists() && !candidates(name).is_empty() => {
            by_name(name, None)
        }
        _ => in_files(argument, config),
    }
}

/// The component that the arguments name, if any, and the configuration file.
pub fn component_and_file<'a>(
    argument: Option<&'a ComponentPlace>,
    config: Option<&Path>,
) -> (Option<&'a ComponentPlace>, PathBuf) {
    match (config, argument.and_then(as_config_file)) {
        (Some(file), _) => (argument, file.into()),
        (None, Some(file)) => (None, file.into()),
        (None, None) => (
            argument,
            argument.map_or(CONFIG_FILE.into(), load::config_of),
        ),
    }
}

/// Finds a sink without consulting running processes.
///
/// # Errors
/// Returns an error if the configuration is missing or invalid.
pub fn in_files(
    argument: Option<&ComponentPlace>,
    config: Option<&Path>,
) -> Result<LocatedSink, Failure> {
    let (component, file) = component_and_file(argument, config);
    let config = Config::load(&file, env)?;
    let Some(component) = component else {
        return Ok(LocatedSink::new(None, config));
    };
    let is_id = as_name(component)
        .is_some_and(|name| Builtin::named(name).is_none() && is_single(name, &config.sink_id));
    Ok(LocatedSink::new(
        (!is_id).then(|| component.clone()),
        config,
    ))
}

/// Finds a sink by name, only in the `serve` directory if one is given.
///
/// # Errors
/// As [`find`].
pub fn by_name(name: &str, directory: Option<&Path>) -> Result<LocatedSink, Failure> {
    let mut found = match directory {
        Some(directory) => in_directory(name, directory)?,
        None => candidates(name),
    };
    let shown = mz_sink_message::names::quoted_if_bare(name);
    if found.len() > 1 {
        let files: Vec<_> = found
            .iter()
            .map(|candidate| candidate.file.to_string_lossy())
            .collect();
        let text = format!("several sinks are named {shown} ({})", files.join(", "));
        return Err(Failure::usage("arguments", text)
            .advise("use TENANT/NAME, or pass --config or --config-dir"));
    }
    match found.pop() {
        Some(candidate) => candidate.sink,
        None if directory.is_some() => Err(Failure::usage(
            "arguments",
            format!("there is no sink {shown}"),
        )
        .advise("`plan` lists them as TENANT/NAME")),
        None => Err(Failure::usage(
            "unknown-sink",
            format!(
                "no sink {shown} is running on this machine, and it is neither a file nor a \
                 built-in sink ({})",
                Builtin::names()
            ),
        )
        .advise("for a stopped sink, pass --config or --config-dir")),
    }
}

struct Candidate {
    /// Identifies the sink, which several processes may run.
    file: PathBuf,
    sink: Result<LocatedSink, Failure>,
}

impl Candidate {
    fn new(file: PathBuf, sink: Result<LocatedSink, Failure>) -> Self {
        Self {
            file: file.canonicalize().unwrap_or(file),
            sink,
        }
    }
}

fn is_single(name: &str, sink_id: &str) -> bool {
    name == sink_id || name.split_once('/') == Some((TENANT, sink_id))
}

fn candidates(name: &str) -> Vec<Candidate> {
    let mut launches = Launch::running();
    if Path::new("tenants").is_dir() {
        launches.push(Launch::Serve(".".into()));
    }
    let mut found = Vec::new();
    for launch in launches {
        match launch {
            Launch::Serve(directory) => match in_directory(name, &directory) {
                Ok(sinks) => found.extend(sinks),
                Err(error) => tracing::warn!("not searching {}: {error}", directory.display()),
            },
            Launch::Run {
                sink_id,
                component,
                file,
                derived,
            } if is_single(name, &sink_id) => {
                let sink = reload(&sink_id, component, &file, derived.as_deref());
                found.push(Candidate::new(file, sink));
            }
            Launch::Run { .. } => {}
        }
    }
    if let Ok(local) = in_files(None, None)
        && is_single(name, &local.config.sink_id)
    {
        let local = Candidate::new(CONFIG_FILE.into(), Ok(local));
        // A process that runs this file may have changed it with flags.
        if found.iter().all(|candidate| candidate.file != local.file) {
            found.push(local);
        }
    }
    found.sort_by(|a, b| a.file.cmp(&b.file));
    // Derived configurations have no file that could tell them apart.
    let derived = |candidate: &Candidate| {
        candidate
            .sink
            .as_ref()
            .ok()
            .and_then(|sink| sink.derived.clone())
    };
    found.dedup_by(|a, b| a.file == b.file && derived(a) == derived(b));
    found
}

fn reload(
    sink_id: &str,
    component: PathBuf,
    file: &Path,
    derived: Option<&str>,
) -> Result<LocatedSink, Failure> {
    let config = match derived {
        Some(text) => Document::restore(text, file)?.config(file, env)?,
        None => Config::load(file, env)?,
    };
    if config.sink_id != sink_id {
        let text = Message::new(format!("has changed since {sink_id} was started"))
            .advise("restore it, or pass --config");
        return Err(config.wrong("sink_id", text).into());
    }
    let component = ComponentPlace::read(component.into())
        .map_err(|error| Failure::usage("component", error))?;
    Ok(LocatedSink {
        derived: derived.map(String::from),
        ..LocatedSink::new(Some(component), config)
    })
}

fn in_directory(wanted: &str, directory: &Path) -> Result<Vec<Candidate>, Failure> {
    let mut found = Vec::new();
    for (name, sink) in read_directory(directory, None)?.sinks {
        let parts = Some((name.tenant.as_str(), name.sink.as_str()));
        if wanted == name.sink || wanted.split_once(['/', '.']) == parts {
            let sink = sink
                .map(|sink| LocatedSink::new(Some(sink.component), sink.config))
                .map_err(|error| Failure::failed("config", error.message()));
            found.push(Candidate::new(
                directory.join(format!("sinks/{name}.toml")),
                sink,
            ));
        }
    }
    Ok(found)
}
