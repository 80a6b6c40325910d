//! `mz-wasm-sink apply`: puts planned files into the directory of `serve`.

use std::path::PathBuf;

use clap::Args;
use mz_sink_message::plural::counted;
use mz_sink_runtime::Failure;
use mz_sink_supervisor::plan::{Applied, Plan, apply};

use crate::output;

/// Arguments of `apply`.
#[derive(Args)]
pub struct Arguments {
    /// The plan file written by `plan --out`.
    plan: PathBuf,
}

/// Applies the plan and prints what changed.
///
/// # Errors
/// Returns an error if the plan is unreadable, outdated or cannot be applied.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Applied { written, removed } = apply(&Plan::read(&arguments.plan)?)?;
    output::print(&format!(
        "{} written, {removed} removed; `serve` applies the changes within seconds\n",
        counted(written, "file", "files")
    ))
}
