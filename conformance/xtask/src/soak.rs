//! Kills real processes again and again, and writes very many batches with one instance of each
//! sink.

use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use crate::{guests, kubernetes, process, setup, share};

const SINKS: [&str; 7] = [
    "turbopuffer",
    "postgres",
    "kv-rust",
    "kv-javascript",
    "kv-python",
    "kv-c",
    "kv-go",
];

/// Seeds with steps that have found faults: a replay and an edited table, a duplicate key, a retired
/// predecessor, and a second tenant beside a finished view. The last seed duplicates a watched key, and
/// then imports an older checkpoint.
const LIFECYCLE_SEEDS: &str = "122,193,223,229,22";

/// Runs the soak program with the caller's arguments.
pub fn run(arguments: &[String]) -> Result<ExitCode> {
    setup::servers()?;
    let mut soak = if arguments.first().is_some_and(|name| name == "kubernetes") {
        let programs = kubernetes::install()?.context(kubernetes::MISSING)?;
        let mut soak = program(&[])?;
        soak.env(kubernetes::VARIABLE, programs);
        soak
    } else if arguments.first().is_some_and(|name| name == "lifecycle") {
        // Its other sinks are embedded in the program.
        program(&["meilisearch", "minimal-rust"])?
    } else {
        program(&SINKS)?
    };
    let status = soak.args(arguments).status();
    let status = status.context("the soak could not be started")?;
    Ok(match status.code() {
        Some(0) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

/// Runs the part of every test run.
pub fn test(share: &share::Share) -> Result<()> {
    let program = program(&SINKS)?;
    let soak = |arguments: &[&str]| {
        let mut command = Command::new(program.get_program());
        // Only a full run tries new plans, so that a default run can be repeated.
        if !share.is_full && std::env::var_os("E2E_SEED").is_none() {
            command.env("E2E_SEED", "1");
        }
        command.envs(share.is_full.then_some(("E2E_FULL", "1")));
        process::run(command.args(arguments))
    };
    for target in ["sim", "postgres", "history", "webhook", "resync"] {
        soak(&[target, "--cycles", share.soak_cycles])?;
    }
    soak(&["redis", "--cycles", "20"])?;
    soak(&["routing", "--cycles", share.soak_cycles])?;
    let seeds = if share.is_full { "20" } else { "1" };
    soak(&[
        "lifecycle",
        "--sink=webhook-by-key",
        "--handovers=2",
        "--seeds",
        seeds,
    ])?;
    soak(&["lifecycle", "--seed", LIFECYCLE_SEEDS, "--shrink", "0"])?;
    for bug in ["--bug=lost-row", "--bug=crashed-repair"] {
        soak(&["lifecycle", "--sink=turbopuffer", "--seeds=1", bug])?;
    }
    let seeds = if share.is_full { "200" } else { "4" };
    soak(&["lifecycle", "--second-address", "--seeds", seeds])?;
    let seeds = if share.is_full { "200" } else { "2" };
    soak(&[
        "lifecycle",
        "--sink=leased-shared",
        "--length=3",
        "--seeds",
        seeds,
    ])?;
    if share.is_full {
        soak(&["lifecycle", "--sink=postgres-archive", "--seed=0,11"])?;
        for sink in ["sqs", "pubsub", "turbopuffer-tenants"] {
            soak(&["lifecycle", "--sink", sink, "--seed", LIFECYCLE_SEEDS])?;
        }
    }
    soak(&["serve", "--cycles", share.serve_cycles, "--sinks", "20"])?;
    soak(&["memory", "--batches", share.batches, "--longest", "5000"])
}

/// Builds the soak program and everything that it starts, and returns its command.
pub fn program(sinks: &[&str]) -> Result<Command> {
    // No names would mean all of them.
    if !sinks.is_empty() {
        guests::run(
            &sinks
                .iter()
                .map(|name| name.to_string())
                .collect::<Vec<_>>(),
        )?;
    }
    let folder = process::programs(&["mz-wasm-sink", "soak"])?;
    Ok(Command::new(folder.join("soak")))
}
