//! Keeps components of the current version of the contract in `conformance/fixtures/compat`, which every later
//! host must run.

use std::fs;

use anyhow::{Context, Result};

use crate::{guests, process};

/// The first version that is not released. The earlier ones are frozen.
const UNRELEASED: &str = "v0.1.4";

/// One sink for events, and one for each compiler whose output is small. The others take 35 MB.
const KEPT: [&str; 5] = ["events", "kv-c", "kv-cpp", "kv-rust", "kv-zig"];

/// Writes them anew. Do this before a release.
pub fn keep() -> Result<()> {
    let root = process::root()?;
    let built = process::target()?.join("guests");
    if !root.join("wit").join(UNRELEASED).exists() {
        println!("nothing to keep: every version of the contract is released");
        return Ok(());
    }
    guests::run(&KEPT.map(str::to_owned))?;
    let folder = root.join("conformance/fixtures/compat").join(UNRELEASED);
    fs::create_dir_all(&folder)?;
    for name in KEPT {
        let file = built.join(name).with_extension("wasm");
        let out = folder.join(name).with_extension("wasm");
        let bytes = fs::copy(&file, &out);
        let bytes = bytes.with_context(|| format!("copying {}", file.display()))?;
        println!("{}: {} KiB", out.display(), bytes.div_ceil(1024));
    }
    Ok(())
}
