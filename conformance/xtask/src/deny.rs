//! Checks dependencies with cargo-deny.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::{conda, process};

/// The rules in `.cargo/deny.toml` and the arguments below were written for this version.
const VERSION: &str = "0.19.0";

/// Runs the named checks.
pub fn check(checks: &[&str]) -> Result<()> {
    process::run(command("check")?.args(checks))
}

/// Downloads the advisory database, and returns whether that worked.
pub fn fetch_advisories() -> Result<bool> {
    Ok(process::succeeds(command("fetch")?.arg("db")))
}

fn command(subcommand: &str) -> Result<Command> {
    let mut command = Command::new(install()?.join("bin/cargo-deny"));
    command.args([subcommand, "--config", ".cargo/deny.toml"]);
    command.current_dir(process::root()?);
    Ok(command)
}

/// Prefers the build from conda-forge, because compiling it takes minutes.
fn install() -> Result<PathBuf> {
    if let Some(folder) = conda::install("cargo-deny", &[&format!("cargo-deny={VERSION}")])? {
        return Ok(folder);
    }
    let folder = process::target()?.join("cargo-deny-source");
    let package = format!("cargo-deny@{VERSION}");
    let mut install = process::cargo(&["install", "--quiet", "--debug", "--locked", &package])?;
    process::run(install.arg("--root").arg(&folder))?;
    Ok(folder)
}
