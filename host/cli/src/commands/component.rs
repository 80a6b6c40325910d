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
