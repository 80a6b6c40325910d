//! Tests the recipes of the manual, with Debian's ClickHouse and conda-forge's Chroma.

use std::path::Path;

use anyhow::Result;

use crate::{cargo_test, conda, debian, packages, process};

/// Selects the tests of this step.
pub const FILTER: &str = "recipes::";

/// Runs the tests. If a server cannot be installed, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let Some(chroma) = conda::install("chroma", &["chromadb=1.5.5"])? else {
        return Ok(Some("it needs `micromamba` and conda-forge"));
    };
    if !Path::new("/usr/sbin/clickhouse-server").exists() {
        debian::install(&["clickhouse-server"], "ClickHouse")?;
    }
    packages::python()?;
    cargo_test::build()?;
    let mut command = process::cargo(&["test", "--workspace", "--test", "end_to_end"])?;
    command.env("CHROMA", chroma.join("bin/chroma"));
    process::run(command.args(["--", "--ignored", FILTER])).map(|()| None)
}
