//! Selects the server's part of the source that it shares with `mz-wasm-sink`.
//!
//! A feature of `mz-wasm-sink` cannot do this, because `--no-default-features` keeps every command.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-cfg=server_only");
    println!("cargo::rustc-check-cfg=cfg(feature, values(\"opentelemetry\"))");
}
