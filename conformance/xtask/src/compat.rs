//! Keeps components of the current version of the contract in `conformance/fixtures/compat`, which every later
//! host must run.

use std::fs;

use anyhow::{Context, Result};

use crate::{guests, process};

/// The folder of the current version.
const FOLDER: &str = "conformance/fixtures/compat/v0.1.2";

/// One sink for each compiler and engine, and one for events.
const KEPT: [&str; 8] = [
    "events",
    "kv-c",
    "kv-cpp",
    "kv-go",
    "kv-javascript",
    "kv-python",
    "kv-rust",
    "kv-zig",
];

/// Writes them anew. Do this before a release, and never for a version that was released.
pub fn keep() -> Result<()> {
    guests::run(&KEPT.map(str::to_owned))?;
    let (root, built) = (process::root()?, process::target()?.join("guests"));
    fs::create_dir_all(root.join(FOLDER))?;
    for name in KEPT {
        let file = built.join(name).with_extension("wasm");
        let out = root.join(FOLDER).join(name).with_extension("wasm");
        let bytes = fs::copy(&file, &out);
        let bytes = bytes.with_context(|| format!("copying {}", file.display()))?;
        println!("{}: {} KiB", out.display(), bytes.div_ceil(1024));
    }
    Ok(())
}
