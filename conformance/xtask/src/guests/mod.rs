//! Builds the components for tests into `target/guests`: sinks in every language.

mod rust;
mod scripts;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use wit_component::DecodedWasm;

use crate::{builtins, process, toolchain};

pub use rust::build;

/// A sink may import only from this package. The host offers nothing else.
const PACKAGE: &str = "materialize:sink/";

/// The package with which an engine reads its script.
const SCRIPT: &str = "materialize:script/";

/// The variable with which cargo's setting `strip` is overridden for components.
pub const STRIP_VARIABLE: &str = "CARGO_PROFILE_GUEST_STRIP";

/// Returns whether components are built with the names of their functions, for a profile.
pub fn keeps_symbols() -> bool {
    std::env::var_os(STRIP_VARIABLE).is_some_and(|value| value == "false")
}

/// Names of the components.
pub fn names() -> Vec<&'static str> {
    rust::names().chain(scripts::names()).collect()
}

/// Builds the named components, or all when none is named.
pub fn run(only: &[String]) -> Result<()> {
    if only.is_empty() {
        return all_except(&[]);
    }
    components(&|name| only.iter().any(|wanted| wanted == name))?
        .iter()
        .try_for_each(|component| report(component))
}

/// Builds everything that tests load, except these components.
pub fn all_except(unused: &[&str]) -> Result<()> {
    components(&|name| !unused.contains(&name))?;
    rust::build_vectors(&toolchain::ready()?, &process::target()?.join("guests"))
}

/// Compiles a built-in sink with the pinned compiler, even if the embedded one is current.
pub fn compile_builtin(name: &str) -> Result<Vec<u8>> {
    // Not `target/guests`, where a file may have been unpacked instead of compiled.
    let directory = process::target()?.join("builtins");
    fs::create_dir_all(&directory).with_context(|| format!("creating {}", directory.display()))?;
    rust::components(&toolchain::pinned()?, &directory, &|wanted| wanted == name)?;
    Ok(fs::read(file(&directory, name))?)
}

fn components(is_wanted: &dyn Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let directory = process::target()?.join("guests");
    fs::create_dir_all(&directory).with_context(|| format!("creating {}", directory.display()))?;
    let unpacked = builtins::unpack(&directory, &|name| is_wanted(name) && !keeps_symbols())?;
    let is_wanted = |name: &str| is_wanted(name) && unpacked.iter().all(|done| done != name);
    let mut components: Vec<_> = unpacked.iter().map(|name| file(&directory, name)).collect();
    if rust::names().any(is_wanted) {
        components.extend(rust::components(
            &toolchain::ready()?,
            &directory,
            &is_wanted,
        )?);
    }
    components.extend(scripts::components(&directory, &is_wanted)?);
    Ok(components)
}

/// The names of a component's imports and exports.
fn world(bytes: &[u8]) -> Result<(Vec<String>, Vec<String>)> {
    let DecodedWasm::Component(resolve, world) = wit_component::decode(bytes)? else {
        bail!("the result is a WIT package, not a component");
    };
    let world = &resolve.worlds[world];
    let names = |items: &mut dyn Iterator<Item = _>| -> Vec<String> {
        items.map(|key| resolve.name_world_key(key)).collect()
    };
    Ok((
        names(&mut world.imports.keys()),
        names(&mut world.exports.keys()),
    ))
}

fn check_world(bytes: &[u8]) -> Result<()> {
    let (imports, exports) = world(bytes)?;
    let is_offered = |name: &&String| {
        [PACKAGE, SCRIPT, "wasi:"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    if let Some(foreign) = imports.iter().find(|name| !is_offered(name)) {
        bail!("it imports {foreign}: a sink may import only {PACKAGE}* and WASI");
    }
    if !exports.iter().any(|name| name.starts_with(PACKAGE)) {
        bail!("it exports nothing of {PACKAGE}*: is the sink's export macro called?");
    }
    Ok(())
}

fn report(component: &Path) -> Result<()> {
    let bytes = fs::read(component).with_context(|| format!("reading {}", component.display()))?;
    let (imports, _) = world(&bytes)?;
    let mut imports: Vec<&str> = imports
        .iter()
        .filter(|name| !name.starts_with(SCRIPT))
        .map(|name| name.strip_prefix(PACKAGE).unwrap_or("WASI"))
        .collect();
    imports.dedup();
    println!(
        "{}: {} KiB, imports {}",
        component.file_name().unwrap_or_default().display(),
        bytes.len().div_ceil(1024),
        imports.join(", ")
    );
    Ok(())
}

/// The file of a component.
fn file(directory: &Path, name: &str) -> PathBuf {
    directory.join(name).with_extension("wasm")
}
