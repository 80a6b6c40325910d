//! Builds the sinks that are written in Rust, first as a core module and then as a component.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use wit_component::ComponentEncoder;

use super::{check_world, file, keeps_symbols};
use crate::process;
use crate::toolchain::{TARGET, Toolchain};

/// A sink: the names of its crate and its component.
struct Guest {
    package: &'static str,
    component: &'static str,
}

const GUESTS: [Guest; 26] = [
    Guest {
        package: "declared-sink",
        component: "declared",
    },
    Guest {
        package: "kv-sink",
        component: "kv-rust",
    },
    Guest {
        package: "columns-sink",
        component: "kv-columns",
    },
    Guest {
        package: "opensearch-sink",
        component: "opensearch",
    },
    Guest {
        package: "postgres-sink",
        component: "postgres",
    },
    Guest {
        package: "redis-sink",
        component: "redis",
    },
    Guest {
        package: "redis-streams-sink",
        component: "redis-streams",
    },
    Guest {
        package: "sqs-sink",
        component: "sqs",
    },
    Guest {
        package: "pubsub-sink",
        component: "pubsub",
    },
    Guest {
        package: "turbopuffer-sink",
        component: "turbopuffer",
    },
    Guest {
        package: "webhook-sink",
        component: "webhook",
    },
    Guest {
        package: "meilisearch-sink",
        component: "meilisearch",
    },
    Guest {
        package: "minimal-sink",
        component: "minimal-rust",
    },
    Guest {
        package: "probe-sink",
        component: "probe",
    },
    Guest {
        package: "broken-sink",
        component: "broken",
    },
    Guest {
        package: "broken-events-sink",
        component: "broken-events",
    },
    Guest {
        package: "events-sink",
        component: "events",
    },
    Guest {
        package: "lossy-convergent-sink",
        component: "lossy-convergent",
    },
    Guest {
        package: "lossy-events-sink",
        component: "lossy-events",
    },
    Guest {
        package: "lossy-leased-sink",
        component: "lossy-leased",
    },
    Guest {
        package: "lossy-transactional-sink",
        component: "lossy-transactional",
    },
    Guest {
        package: "relay-sink",
        component: "relay",
    },
    Guest {
        package: "statements-sink",
        component: "statements",
    },
    Guest {
        package: "thief-sink",
        component: "thief",
    },
    Guest {
        package: "transactional-sink",
        component: "transactional",
    },
    Guest {
        package: "wasi-sink",
        component: "wasi",
    },
];

/// A module without imports that contains the vectors and the protocol core.
const VECTORS: &str = "core-vectors";

/// No sink contains these, and optimising them takes longer than all that tests do with them.
const UNOPTIMISED: [&str; 6] = [
    "mz-sink-compare",
    "mz-sink-message",
    "mz-sink-core",
    "mz-sink-replay",
    "core-purity",
    VECTORS,
];

/// No benchmark runs these sinks. Less optimisation of the final link shortens their build, and they still
/// share the compiled dependencies of the others.
const FIXTURES: [&str; 13] = [
    "broken-events-sink",
    "broken-sink",
    "declared-sink",
    "events-sink",
    "lossy-convergent-sink",
    "lossy-events-sink",
    "lossy-leased-sink",
    "lossy-transactional-sink",
    "relay-sink",
    "statements-sink",
    "thief-sink",
    "transactional-sink",
    "wasi-sink",
];

/// Names of the components.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    GUESTS.iter().map(|guest| guest.component)
}

/// Builds the components with these names.
pub(super) fn components(
    toolchain: &Toolchain,
    directory: &Path,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<PathBuf>> {
    let guests = GUESTS.iter().filter(|guest| is_wanted(guest.component));
    let (guests, packages): (Vec<_>, Vec<_>) = guests.map(|guest| (guest, guest.package)).unzip();
    let modules = build(toolchain, &packages)?;
    let mut components = Vec::new();
    for (guest, module) in guests.iter().zip(modules) {
        let component = file(directory, guest.component);
        if keeps_symbols() || !newer(&component, &[&module, &std::env::current_exe()?]) {
            encode(&module, &component)
                .with_context(|| format!("making a component of {}", guest.package))?;
        }
        components.push(component);
    }
    Ok(components)
}

/// Builds a module that is not a sink. A test runs it to check that the core does the same as
/// WebAssembly.
pub(super) fn build_vectors(toolchain: &Toolchain, directory: &Path) -> Result<()> {
    for module in build(toolchain, &[VECTORS])? {
        let made = directory.join(VECTORS).with_extension("wasm");
        if !newer(&made, &[&module]) {
            fs::copy(&module, &made).with_context(|| format!("writing {}", made.display()))?;
        }
        let bytes = fs::metadata(&made)?.len();
        println!("{VECTORS}.wasm: {} KiB", bytes.div_ceil(1024));
    }
    Ok(())
}

/// Compiles crates for guests, and returns the core modules in the same order. The target directory
/// is separate, so that no other build locks it.
///
/// The crate type is given here and not in the crates. If a crate were also a Rust library, it
/// would get no link-time optimisation, and native tests need no dynamic library.
pub fn build(toolchain: &Toolchain, packages: &[&str]) -> Result<Vec<PathBuf>> {
    let target = process::target()?.join("guest-build");
    let built = target.join(TARGET);
    let mut modules = Vec::with_capacity(packages.len());
    for package in packages {
        let mut command = toolchain.cargo(&["rustc", "--lib", "--package", package])?;
        command.args(["--crate-type", "cdylib", "--profile", "guest"]);
        for name in UNOPTIMISED {
            command.arg(format!("--config=profile.guest.package.{name}.opt-level=0"));
        }
        command
            .args(["--target", TARGET, "--target-dir"])
            .arg(&target);
        if FIXTURES.contains(package) {
            command.args(["--", "-Copt-level=1"]);
        }
        process::run(&mut command)?;
        let name = package.replace('-', "_");
        let module = built.join("guest").join(name).with_extension("wasm");
        if !module.exists() {
            bail!("{package} built no module at {}", module.display());
        }
        modules.push(module);
    }
    Ok(modules)
}

/// Whether a file is newer than all files that it was made from.
fn newer(made: &Path, from: &[&Path]) -> bool {
    let changed = |path: &Path| -> Option<SystemTime> { path.metadata().ok()?.modified().ok() };
    let Some(made) = changed(made) else {
        return false;
    };
    from.iter()
        .all(|path| changed(path).is_some_and(|changed| changed < made))
}

/// Converts a core module to a component. If this fails, no file is left behind.
fn encode(module: &Path, component: &Path) -> Result<()> {
    let core = fs::read(module).with_context(|| format!("reading {}", module.display()))?;
    let bytes = ComponentEncoder::default()
        .validate(true)
        .module(&core)?
        .encode()?;
    check_world(&bytes)?;
    let partial = component.with_extension("partial");
    fs::write(&partial, bytes).with_context(|| format!("writing {}", partial.display()))?;
    fs::rename(&partial, component).with_context(|| format!("writing {}", component.display()))
}
