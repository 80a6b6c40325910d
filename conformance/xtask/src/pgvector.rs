//! Tests the PostgreSQL sink with pgvector and PostGIS, on the PostgreSQL that conda-forge has built
//! them for.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::{conda, process, soak};

const PACKAGES: [&str; 3] = ["postgresql=18", "pgvector=0.8.1", "postgis=3.6"];

/// Root runs the server as another user, who may have no access to the target folder.
const FOR_ALL_USERS: &str = "/var/cache/mz-wasm-sink/pgvector";

/// Runs the tests. If the server cannot be installed, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let is_root = process::output(Command::new("id").arg("-u"))?.trim() == "0";
    let is_private = |folder: &Path| {
        folder
            .metadata()
            .is_ok_and(|found| found.mode() & 0o001 == 0)
    };
    let folder = if is_root && process::target()?.ancestors().any(is_private) {
        FOR_ALL_USERS
    } else {
        "pgvector"
    };
    let Some(installed) = conda::install(folder, &PACKAGES)? else {
        return Ok(Some("it needs `micromamba` and conda-forge"));
    };
    // The tests start the first PostgreSQL on PATH.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = [installed.join("bin")]
        .into_iter()
        .chain(std::env::split_paths(&path));
    let mut command = process::cargo(&["test", "--workspace", "--test", "postgres"])?;
    command.args([
        "--test",
        "psql",
        "--",
        "--include-ignored",
        "pgvector",
        "postgis",
        "postgresql_18",
        "foreign_keys::",
        "drift::",
        "histories::",
        "scram_works",
    ]);
    let path = std::env::join_paths(folders)?;
    process::run(command.env("PATH", &path))?;
    let mut soak = soak::program(&["postgres"])?;
    soak.args(["history", "--cycles=4"]).env("PATH", path);
    process::run(&mut soak).map(|()| None)
}
