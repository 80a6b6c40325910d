//! Runs the tests of the Redis sinks with Valkey from conda-forge.

use anyhow::Result;

use crate::{cargo_test, conda, process, setup};

/// Runs the tests. If the server cannot be installed, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let Some(installed) = conda::install("valkey", &["valkey-server=9.1.0"])? else {
        return Ok(Some("it needs `micromamba` and conda-forge"));
    };
    setup::servers()?;
    cargo_test::build()?;
    let mut command = process::cargo(&[
        "test",
        "--workspace",
        "--test",
        "end_to_end",
        "--",
        "--include-ignored",
        "redis::",
        "--skip",
        "languages::",
    ])?;
    command.env("E2E_FULL", "1");
    process::run(command.env("REDIS_SERVER", installed.join("bin/valkey-server"))).map(|()| None)
}
