//! Runs the vectors natively and as WebAssembly.

mod native;
mod releases;
mod wasm;
