//! Runs clippy, either by itself or as part of the build.
//!
//! `cargo clippy` checks every crate again, which takes minutes on a new machine. With [`IN_BUILD`] set,
//! clippy compiles the workspace's crates instead of rustc. That is not the default, because a plain
//! `cargo test` could not reuse such a build.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::process;

/// The variable that selects linting during the build.
const IN_BUILD: &str = "XTASK_LINT_IN_BUILD";

fn is_in_build() -> bool {
    std::env::var_os(IN_BUILD).is_some()
}

/// Makes a cargo command that builds the workspace lint it too, if that is selected.
pub fn configure(cargo: &mut Command, arguments: &[&str]) {
    if is_in_build()
        && matches!(
            arguments,
            ["build" | "test", "--workspace" | "--no-fail-fast", ..]
        )
    {
        cargo.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    }
}

/// Fails if there is any warning.
pub fn run() -> Result<()> {
    if !is_in_build() {
        let mut clippy = process::cargo(&["clippy", "--workspace", "--all-targets"])?;
        return process::run(clippy.args(["--", "-D", "warnings"]));
    }
    // cargo repeats the warnings of crates that it has built before.
    let mut build = process::cargo(crate::cargo_test::BUILD)?;
    let mut warnings = 0;
    let output = build.arg("--message-format=json");
    let output = output.stderr(std::process::Stdio::inherit()).output()?;
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let message: serde_json::Value = serde_json::from_str(line)?;
        if let Some(rendered) = message["message"]["rendered"].as_str() {
            print!("{rendered}");
            warnings += 1;
        }
    }
    ensure!(output.status.success(), "the build has failed");
    ensure!(warnings == 0, "there are {warnings} warnings");
    Ok(())
}
