//! Checks the names of a component's imports and exports against the contract.

use std::path::Path;

use crate::error::LoadError;
use crate::registry::CapabilityRegistry;
use crate::structure::Structure;
use crate::wasi::describe_wasi;

/// The export that makes a component a sink.
const SINK: &str = "materialize:sink/sink@0.1.0";
/// The package of the contract.
const PACKAGE: &str = "materialize:sink/";
/// The versions of the contract that this host runs.
const SUPPORTED: &str = "0.1.x";
/// The interfaces of the contract that need no capability.
const OFFERED: [&str; 5] = ["types", "changes", "log", "clock", "random"];

/// Checks the component's imports and exports, and returns its version of the contract.
pub(crate) fn check(
    path: &Path,
    structure: &Structure,
    capabilities: CapabilityRegistry,
) -> Result<String, LoadError> {
    let path = path.to_owned();
    let Structure { imports, exports } = structure;
    for name in imports.iter().chain(exports) {
        if parse(name).is_some_and(|(_, version)| !supported(version)) {
            return Err(LoadError::ContractVersion {
                path,
                found: name.clone(),
                supported: SUPPORTED,
            });
        }
    }
    let Some((_, version)) = exports
        .iter()
        .filter_map(|name| parse(name))
        .find(|(interface, _)| *interface == "sink")
    else {
        return Err(LoadError::NotASink {
            path,
            missing: SINK,
        });
    };
    let version = version.to_owned();
    let interface = |name: &str| parse(name).map(|(interface, _)| interface.to_owned());
    let unknown: Vec<String> = imports
        .iter()
        .filter(|name| !interface(name).is_some_and(|i| OFFERED.contains(&i.as_str())))
        .filter(|name| describe_wasi(name).is_none() && capabilities.describe(name).is_none())
        .cloned()
        .collect();
    if unknown.is_empty() {
        Ok(version)
    } else {
        Err(LoadError::UnknownImports {
            path,
            imports: unknown,
        })
    }
}

/// Whether `exports` contains the contract's `interface`, in any version.
pub(crate) fn has(exports: &[String], interface: &str) -> bool {
    let mut interfaces = exports.iter().filter_map(|name| parse(name));
    interfaces.any(|(found, _)| found == interface)
}

/// Interface and version of a name that belongs to the contract.
fn parse(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(PACKAGE)?.split_once('@')
}

/// Whether `version` is 0.1 with any patch number. These versions are compatible.
fn supported(version: &str) -> bool {
    version
        .strip_prefix("0.1.")
        .is_some_and(|patch| !patch.is_empty() && patch.bytes().all(|b| b.is_ascii_digit()))
}
