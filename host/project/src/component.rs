//! Makes components of core modules, whatever compiler they come from.

use std::fmt::Display;
use std::fs;
use std::path::Path;

use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::{PackageId, Resolve, SourceMap};

use crate::error::Error;
use crate::template;

/// The system interface that most compilers expect, answered with what every sink may use.
/// It is assembled from `preview1.wat` in advance, so that the program needs no assembler.
const PREVIEW1: &[u8] = include_bytes!("preview1.wasm");

/// What [`PREVIEW1`] imports.
const PREVIEW1_WORLD: &str = "package local:preview1;
    world preview1 {
        import materialize:sink/clock@0.1.0;
        import materialize:sink/log@0.1.0;
        import materialize:sink/random@0.1.0;
    }";

/// Makes a component of a module that `wit/world.wit` in the project describes. A module that already
/// is a component stays as it is.
pub(crate) fn write(project: &Path, module: &[u8], component: &Path) -> Result<(), Error> {
    if wasmparser::Parser::is_component(module) {
        return put(component, module);
    }
    if !wasmparser::Parser::is_core_wasm(module) {
        return Err(Error::Encode("the compiler produced no WebAssembly".into()));
    }
    put(component, &encode(project, module).map_err(Error::Encode)?)
}

/// Makes a component of a module that describes itself, as `wit-bindgen` for Rust arranges it.
pub(crate) fn write_described(module: &[u8], component: &Path) -> Result<(), Error> {
    let encoded = ComponentEncoder::default()
        .validate(true)
        .module(module)
        .and_then(|mut encoder| encoder.encode());
    put(component, &encoded.map_err(text).map_err(Error::Encode)?)
}

fn put(component: &Path, bytes: &[u8]) -> Result<(), Error> {
    fs::write(component, bytes).map_err(Error::file(component))
}

fn encode(project: &Path, module: &[u8]) -> Result<Vec<u8>, String> {
    let mut resolve = Resolve::default();
    let wit = project.join("wit");
    // The sinks of this repository have no copy of the contract.
    if !wit.join("deps").exists() {
        for files in template::contracts() {
            let mut contract = SourceMap::default();
            for (name, text) in files {
                contract.push_str(name, text);
            }
            let contract = contract.parse().map_err(|(_, error)| text(error))?;
            resolve.push_group(contract).map_err(text)?;
        }
    }
    let (package, _) = resolve.push_dir(&wit).map_err(text)?;
    let module = described(module.to_owned(), &resolve, package)?;
    let package = resolve.push_str("preview1.wit", PREVIEW1_WORLD);
    let system = described(PREVIEW1.into(), &resolve, package.map_err(text)?)?;
    ComponentEncoder::default()
        .validate(true)
        .module(&module)
        .and_then(|encoder| encoder.adapter("wasi_snapshot_preview1", &system))
        .and_then(|mut encoder| encoder.encode())
        .map_err(text)
}

/// Adds the only world of a package to a module.
fn described(
    mut module: Vec<u8>,
    resolve: &Resolve,
    package: PackageId,
) -> Result<Vec<u8>, String> {
    let world = resolve.select_world(&[package], None).map_err(text)?;
    let encoding = StringEncoding::UTF8;
    embed_component_metadata(&mut module, resolve, world, encoding).map_err(text)?;
    Ok(module)
}

fn text(error: impl Display) -> String {
    format!("{error:#}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_adapter_matches_its_source() -> Result<(), Box<dyn std::error::Error>> {
        let assembled = wat::parse_str(include_str!("preview1.wat"))?;
        if std::env::var_os("UPDATE_ADAPTER").is_some() {
            std::fs::write("src/preview1.wasm", &assembled)?;
        }
        let is_current = std::fs::read("src/preview1.wasm")? == assembled;
        assert!(is_current, "run this test with UPDATE_ADAPTER=1");
        Ok(())
    }
}
