//! Builds and runs the demo.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::process;

/// Runs `mz-wasm-sink demo` with these arguments.
///
/// It uses the same builds as the tests, because optimised ones would take minutes more to compile.
pub fn demo(arguments: &[String]) -> Result<ExitCode> {
    println!("building mz-wasm-sink (the first time takes some minutes)");
    let folder = process::programs(&["mz-wasm-sink"])?;
    let mut command = Command::new(folder.join("mz-wasm-sink"));
    command.arg("demo").args(arguments);
    let status = command.status().context("the demo could not be started")?;
    Ok(match status.code() {
        Some(0) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}
