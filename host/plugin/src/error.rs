//! Why a component cannot be used.

use std::path::PathBuf;

use mz_sink_message::{Message, quoted_setting, text};

/// Why the engine could not be made, or a component could not be loaded or inspected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The wasmtime engine or its epoch thread could not be set up.
    #[error("cannot set up the WebAssembly engine: {0}")]
    Engine(String),
    /// The cache directory cannot be trusted: whoever can write to it can run code in the host.
    #[error("{}", self.message())]
    CacheDirectory {
        /// The directory.
        path: PathBuf,
        /// What is wrong with it and what to do.
        reason: Message,
    },
    /// The file cannot be read.
    #[error("cannot read {path}: {source}", path = path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The file is not the one that the operator chose.
    #[error("{path} is not the pinned component: its digest is {found}, not {pinned}", path = path.display())]
    Digest {
        /// The file.
        path: PathBuf,
        /// The digest that it should have.
        pinned: String,
        /// The digest that it has.
        found: String,
    },
    /// The component exceeds a limit, before it has run.
    #[error("{}", self.message())]
    Limit {
        /// The file.
        path: PathBuf,
        /// How the component exceeds the limit, such as `has 9500 memories`.
        found: String,
        /// The name of the setting under `limits.component`.
        setting: &'static str,
        /// The setting's value, with its unit.
        allowed: String,
    },
    /// The component instantiates a module or component that is passed to it, so its instances
    /// cannot be counted in advance.
    #[error("{}", self.message())]
    HandedOn {
        /// The file.
        path: PathBuf,
    },
    /// The component is not in the cache, and the engine may not compile it.
    #[error("the component is not compiled yet")]
    NotCompiled,
    /// The compiler process could not be run, or ended without a usable result.
    #[error("the compiler failed on {path}: {reason}", path = path.display())]
    Compiler {
        /// The file.
        path: PathBuf,
        /// The process's exit status, or what else went wrong.
        reason: String,
    },
    /// The file is not WebAssembly at all.
    #[error("{path} is not a WebAssembly component: it does not begin with the magic bytes", path = path.display())]
    NotWasm {
        /// The file.
        path: PathBuf,
    },
    /// The file is a core module.
    #[error("{}", self.message())]
    CoreModule {
        /// The file.
        path: PathBuf,
    },
    /// The component uses a WebAssembly feature that the engine lacks.
    #[error("{}", self.message())]
    UnsupportedFeature {
        /// The file.
        path: PathBuf,
        /// What the validator says.
        reason: String,
    },
    /// The file is a component, but damaged, cut short or refused by the engine.
    #[error("{}", self.message())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What the validator says.
        reason: Message,
    },
    /// The component is valid, but does not export the sink interface.
    #[error("{path} is not a sink: it does not export `{missing}`", path = path.display())]
    NotASink {
        /// The file.
        path: PathBuf,
        /// The export that every sink has.
        missing: &'static str,
    },
    /// A sink for a version of the contract that this host does not know.
    #[error("{}", self.message())]
    ContractVersion {
        /// The file.
        path: PathBuf,
        /// The import or export, with its version.
        found: String,
        /// What this host supports.
        supported: &'static str,
    },
    /// The component has imports that the host does not provide.
    #[error("{}", self.message())]
    UnknownImports {
        /// The file.
        path: PathBuf,
        /// The names of the unknown imports, sorted.
        imports: Vec<String>,
    },
    /// The names match the contract, but the types do not.
    #[error("the component does not match the contract: {0}")]
    Shape(String),
    /// `describe` failed.
    #[error("the sink cannot describe itself: {0}")]
    Describe(String),
}

impl LoadError {
    /// What is wrong, and what to do.
    pub fn message(&self) -> Message {
        match self {
            Self::Limit {
                path,
                found,
                setting,
                allowed,
            } => {
                let setting = quoted_setting(&format!("limits.component.{setting}"));
                Message::with(
                    "{} {}, but {} allows {}",
                    [text(path.display()), text(found), setting, text(allowed)],
                )
                .advise("raise it if you trust the component")
            }
            Self::HandedOn { path } => Message::new(format!(
                "{} instantiates a module or component that is passed to it, which this host does \
                 not support",
                path.display()
            ))
            .advise("compose it so that each is instantiated where it is defined"),
            Self::CoreModule { path } => {
                Message::new(format!("{} is a core WebAssembly module", path.display()))
                    .advise("convert it to a component with `wasm-tools component new`")
            }
            Self::UnsupportedFeature { path, reason } => Message::new(format!(
                "{} uses a WebAssembly feature that this host lacks: {reason}",
                path.display()
            ))
            .advise(feature_remedy(reason)),
            Self::ContractVersion {
                path,
                found,
                supported,
            } => Message::new(format!(
                "{} uses `{found}`, but this host supports versions {supported} of the contract",
                path.display()
            ))
            .advise("rebuild the sink, or use a host that supports that version"),
            Self::UnknownImports { path, imports } => Message::new(format!(
                "{} has imports that this host does not provide: {}",
                path.display(),
                some(imports)
            ))
            .advise_after("; ", remedy(imports)),
            Self::CacheDirectory { path, reason } => reason.clone().after(format!(
                "cannot use the cache directory {}: ",
                path.display()
            )),
            Self::Invalid { path, reason } => reason
                .clone()
                .after(format!("{} is not a valid component: ", path.display())),
            other => Message::new(other),
        }
    }

    /// Returns the stable error code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Limit { .. } => "component-limit",
            Self::NotCompiled => "not-compiled",
            _ => "component",
        }
    }
}

/// Joins the first few `names` and counts the rest, because the list can have any length.
fn some(names: &[String]) -> String {
    const SHOWN: usize = 10;
    let shown = names[..names.len().min(SHOWN)].join(", ");
    match names.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn feature_remedy(reason: &str) -> &'static str {
    if reason.contains("async") {
        "build it without async features, which for `jco --backend quickjs` takes \
         `--backend-qjs-disable-async`"
    } else {
        "turn that feature off in the compiler, and rebuild it"
    }
}

/// What to do about imports that are not offered.
fn remedy(imports: &[String]) -> &'static str {
    if imports.iter().any(|name| crate::wasi::is_wasi_0_3(name)) {
        "WASI 0.3 is not supported: build it for WASI 0.2, for example with the target \
         `wasm32-wasip2`"
    } else {
        "import only `materialize:sink`, and the clocks, random, io, cli, filesystem, sockets and \
         outgoing http of WASI 0.2"
    }
}
