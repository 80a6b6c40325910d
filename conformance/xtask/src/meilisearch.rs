//! Tests the Meilisearch example with the server from conda-forge.

use anyhow::Result;

use crate::{cargo_test, conda, guests, process};

/// Runs the tests. If the server cannot be installed, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let Some(installed) = conda::install("meilisearch", &["meilisearch=1.5.1"])? else {
        return Ok(Some("it needs `micromamba` and conda-forge"));
    };
    guests::run(&["meilisearch".into(), "libraries-javascript".into()])?;
    cargo_test::build()?;
    let mut command = process::cargo(&[
        "test",
        "--workspace",
        "--test",
        "end_to_end",
        "--",
        "--ignored",
        "meilisearch::",
    ])?;
    process::run(command.env("MEILISEARCH", installed.join("bin/meilisearch"))).map(|()| None)
}
