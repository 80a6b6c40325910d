//! Runs components that attack the host.

use std::process::Command;

use anyhow::Result;

use crate::{guests, process};

/// Runs the components that were written to attack it.
pub fn guests() -> Result<()> {
    process::run(program()?.arg("guests"))
}

/// Gives randomly generated components to the program.
pub fn anything() -> Result<()> {
    process::run(program()?.arg("anything"))
}

fn program() -> Result<Command> {
    guests::run(&["turbopuffer", "probe", "thief", "kv-rust"].map(String::from))?;
    let folder = process::programs(&["mz-wasm-sink", "hostile"])?;
    Ok(Command::new(folder.join("hostile")))
}
