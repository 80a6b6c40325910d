//! Kills real processes again and again, and writes very many batches with one instance of each
//! sink.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::{guests, process, setup, share};

/// Runs the soak program with the caller's arguments.
pub fn run(arguments: &[String]) -> Result<ExitCode> {
    setup::servers()?;
    let status = program()?.args(arguments).status();
    let status = status.context("the soak could not be started")?;
    Ok(match status.code() {
        Some(0) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// Runs the part of every test run.
pub fn test(share: &share::Share) -> Result<()> {
    let program = program()?;
    let soak =
        |arguments: &[&str]| process::run(Command::new(program.get_program()).args(arguments));
    for target in ["sim", "postgres", "webhook"] {
        soak(&[target, "--cycles", share.soak_cycles])?;
    }
    soak(&["redis", "--cycles", "20"])?;
    soak(&["serve", "--cycles", share.serve_cycles, "--sinks", "20"])?;
    soak(&["memory", "--batches", share.batches, "--longest", "5000"])
}

/// Builds the soak program and everything that it starts, and returns its command.
fn program() -> Result<Command> {
    let sinks = [
        "turbopuffer",
        "postgres",
        "webhook",
        "kv-rust",
        "kv-javascript",
        "kv-python",
        "kv-c",
        "kv-go",
    ];
    guests::run(&sinks.map(str::to_owned))?;
    let folder = process::programs(&["mz-wasm-sink", "soak"], &[])?;
    Ok(Command::new(folder.join("soak")))
}
