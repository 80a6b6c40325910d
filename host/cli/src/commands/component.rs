//! The command-line argument that names a component.

use clap::builder::{OsStringValueParser, TypedValueParser};

use crate::config::ComponentPlace;

/// The help of an argument that names a sink.
pub const HELP: &str = "The sink: TENANT/NAME, a sink id, a .toml file, or its component (a built-in \
    sink, a .wasm file or oci://REGISTRY/NAME@sha256:DIGEST). Default: ./mz-wasm-sink.toml";

/// Reads the argument that names a component.
pub fn argument() -> impl TypedValueParser<Value = ComponentPlace> {
    OsStringValueParser::new().try_map(ComponentPlace::read)
}

/// The name of a component that is not loaded: a built-in sink's name, or else its location.
pub fn name(component: &ComponentPlace) -> String {
    let builtin = match component {
        ComponentPlace::File(path) => mz_sink_runtime::Builtin::resolve(path),
        ComponentPlace::Image(_) => None,
    };
    builtin.map_or_else(|| component.to_string(), |builtin| builtin.name.into())
}
