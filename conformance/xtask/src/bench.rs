//! Builds and runs the benchmarks.

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail};

use crate::{guests, packages, process, toolchain};

/// With this first argument, the sinks of each language are compared.
const LANGUAGES: &str = "languages";

/// With this one, the time from an edit to the first test result is measured.
const EDIT: &str = "edit";

/// With this one, the turbopuffer sink is compared with a loader in Python.
const TURBOPUFFER: &str = "turbopuffer";

/// With this one, the PostgreSQL sink is compared with psql and psycopg.
const POSTGRES: &str = "postgres";

/// With this one, the Redis sink is compared with redis-cli and redis-py.
const REDIS: &str = "redis";

/// With this one, the sink for OpenSearch is compared with the official client.
const OPENSEARCH: &str = "opensearch";

/// With this one, the webhook sink is compared with loops that only send requests.
const WEBHOOK: &str = "webhook";

/// With this one, the SQS and Pub/Sub sinks are compared with the vendors' clients.
const QUEUES: &str = "queues";

/// With this one, the PostgreSQL and Redis sinks run with network delay.
const DISTANCE: &str = "distance";

/// With this one, sinks run against services with quotas.
const QUOTAS: &str = "quotas";

/// With this one, subscriptions are compared with COPY and psycopg.
const SUBSCRIBE: &str = "subscribe";

/// With this one, a resync is compared with a snapshot.
const RESYNC: &str = "resync";

/// The benchmark of a leased sink in a shared target.
const LEASED: &str = "leased";

/// With this one, many sinks run in one process.
const TENANTS: &str = "tenants";

/// With this one, the search for secrets in answers is measured.
const SECRETS: &str = "secrets";

/// With this one, targets are compared with their views.
const VERIFY: &str = "verify";

/// With this one, a view far above the result limit is loaded into PostgreSQL.
const SCALE: &str = "scale";

/// With this one, a table is reloaded while the PostgreSQL sink watches its key.
const RELOAD: &str = "reload";

/// The benchmark of soft deletes in the PostgreSQL sink.
const ARCHIVE: &str = "archive";

/// The benchmark of a takeover from a busy worker.
const TAKEOVER: &str = "takeover";

/// The benchmark of the pause in delivery during a repair.
const REPAIR: &str = "repair";

/// The benchmark of a new process, with and without compiling its sink.
const START: &str = "start";

/// The benchmark of how costs grow with ten times the input.
const GROWTH: &str = "growth";

/// With this one, good sinks run beside components that compute without an end.
const NEIGHBOURS: &str = "neighbours";

/// With this first argument, the benchmark that the other arguments name runs under `perf`.
const PROFILE: &str = "profile";

/// The sinks that are compared in `languages`.
const SINKS: [&str; 9] = [
    "kv-columns",
    "kv-rust",
    "kv-javascript",
    "kv-typescript",
    "kv-python",
    "kv-c",
    "kv-cpp",
    "kv-zig",
    "kv-go",
];

/// Runs a benchmark. The arguments are passed to the benchmark program.
pub fn run(arguments: &[String]) -> Result<ExitCode> {
    if let Some((first, others)) = arguments.split_first()
        && first == PROFILE
    {
        return with_symbols(others);
    }
    toolchain::ready()?;
    if matches!(
        arguments.first().map(String::as_str),
        Some(
            POSTGRES
                | REDIS
                | VERIFY
                | SCALE
                | RELOAD
                | ARCHIVE
                | REPAIR
                | DISTANCE
                | QUOTAS
                | TAKEOVER
                | START
                | GROWTH
        )
    ) {
        crate::setup::servers()?;
    }
    let mut command = match arguments.split_first() {
        Some((first, others)) if first == LANGUAGES => languages(others)?,
        Some((first, others)) if first == TURBOPUFFER => {
            guests::run(&["probe".into()])?;
            of_sink(TURBOPUFFER, TURBOPUFFER, others)?
        }
        Some((first, others)) if first == POSTGRES => of_sink(POSTGRES, POSTGRES, others)?,
        Some((first, others)) if first == REDIS => of_sink(REDIS, REDIS, others)?,
        Some((first, others)) if first == OPENSEARCH => of_sink(OPENSEARCH, OPENSEARCH, others)?,
        Some((first, others)) if first == WEBHOOK => of_sink(WEBHOOK, WEBHOOK, others)?,
        Some((first, _)) if [TENANTS, "catalog", "crowd", "restart"].contains(&&**first) => {
            tenants(arguments)?
        }
        Some((first, others)) if first == SECRETS => {
            let mut command = Command::new(build()?.join("bench"));
            command.arg(SECRETS).args(others);
            command
        }
        Some((first, others)) if first == EDIT => {
            let mut command = Command::new("python3");
            command.arg(process::root()?.join("conformance/bench/python/edit_loop.py"));
            command.arg(build()?.join("mz-wasm-sink")).args(others);
            command.env("PATH", packages::compilers()?);
            command
        }
        Some((first, _)) if [DISTANCE, QUOTAS, REPAIR, GROWTH].contains(&first.as_str()) => {
            let folder = build()?;
            let mut command = Command::new(folder.join("bench"));
            command.args(arguments).arg("--binaries").arg(folder);
            command
        }
        Some((first, others)) if first == QUEUES || first == SUBSCRIBE => {
            with_python(first, others)?
        }
        Some((first, others)) if [SCALE, RELOAD, ARCHIVE].contains(&first.as_str()) => {
            alone(first, POSTGRES, others)?
        }
        Some((first, others)) if first == RESYNC => alone(RESYNC, TURBOPUFFER, others)?,
        Some((first, others)) if first == TAKEOVER => alone(TAKEOVER, "minimal-rust", others)?,
        Some((first, others)) if first == START => alone(START, "kv-typescript", others)?,
        Some((first, others)) if first == LEASED => alone(LEASED, "minimal-rust", others)?,
        Some((first, others)) if first == VERIFY => verify(others)?,
        Some((first, others)) if first == NEIGHBOURS => neighbours(others)?,
        _ => of_sink("path", TURBOPUFFER, arguments)?,
    };
    if guests::keeps_symbols() {
        return profile(&command);
    }
    let status = command
        .status()
        .context("the benchmark could not be started")?;
    if !status.success() {
        bail!("the benchmark failed");
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs this task again, in an environment in which the program and the components keep their symbols.
fn with_symbols(arguments: &[String]) -> Result<ExitCode> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("bench").args(arguments);
    command.env("CARGO_PROFILE_RELEASE_STRIP", "false");
    process::run(command.env(guests::STRIP_VARIABLE, "false"))?;
    Ok(ExitCode::SUCCESS)
}

/// Records all processes of a benchmark in `target/perf.data`, and prints the functions that took the most
/// time.
fn profile(benchmark: &Command) -> Result<ExitCode> {
    let data = process::target()?.join("perf.data");
    let mut record = Command::new("perf");
    record
        .args(["record", "--freq", "999", "--output"])
        .arg(&data);
    record
        .arg(benchmark.get_program())
        .args(benchmark.get_args());
    record.env("MZ_WASM_SINK_PERF_MAP", "1");
    process::run(&mut record).context("the profile needs Linux and `perf`")?;
    let mut report = Command::new("perf");
    report.args(["report", "--stdio", "--sort", "dso,symbol"]);
    process::run(
        report
            .args(["--percent-limit", "0.3", "--input"])
            .arg(&data),
    )?;
    Ok(ExitCode::SUCCESS)
}

fn languages(arguments: &[String]) -> Result<Command> {
    guests::run(&SINKS.map(str::to_owned))?;
    let folder = build()?;
    let mut command = Command::new(folder.join("bench"));
    command
        .arg(LANGUAGES)
        .arg("--binaries")
        .arg(&folder)
        .arg("--guests")
        .arg(process::target()?.join("guests"))
        .args(arguments);
    Ok(command)
}

fn verify(arguments: &[String]) -> Result<Command> {
    guests::run(&["postgres".into(), "turbopuffer".into()])?;
    let folder = build()?;
    let mut command = Command::new(folder.join("bench"));
    command
        .arg(VERIFY)
        .arg("--binaries")
        .arg(&folder)
        .arg("--guests")
        .arg(process::target()?.join("guests"))
        .args(arguments);
    Ok(command)
}

/// Prepares a benchmark of one sink that needs no Python.
fn alone(what: &str, sink: &str, arguments: &[String]) -> Result<Command> {
    guests::run(&[sink.into()])?;
    let folder = build()?;
    let mut command = Command::new(folder.join("bench"));
    command
        .arg(what)
        .arg("--binaries")
        .arg(&folder)
        .arg("--component")
        .arg(process::target()?.join(format!("guests/{sink}.wasm")))
        .args(arguments);
    Ok(command)
}

/// Prepares a benchmark that needs Python, and no component that is not embedded.
fn with_python(what: &str, arguments: &[String]) -> Result<Command> {
    let folder = build()?;
    let mut command = Command::new(folder.join("bench"));
    command.arg(what).arg("--binaries").arg(&folder);
    command.arg("--python").arg(packages::bench_python()?);
    command.args(arguments);
    Ok(command)
}

fn tenants(arguments: &[String]) -> Result<Command> {
    guests::run(&["kv-rust".into()])?;
    let mut command = Command::new(build()?.join("bench"));
    command.args(arguments);
    Ok(command)
}

fn neighbours(arguments: &[String]) -> Result<Command> {
    guests::run(&["kv-rust".into()])?;
    // Its features would make every other benchmark compile wasmtime a second time.
    process::run(&mut process::cargo(&[
        "build",
        "--release",
        "-p",
        "hostile",
    ])?)?;
    let mut command = Command::new(build()?.join("hostile"));
    command.arg("busy").args(arguments);
    Ok(command)
}

/// Prepares a benchmark that compares one sink with programs in Python.
fn of_sink(what: &str, sink: &str, arguments: &[String]) -> Result<Command> {
    guests::run(&[sink.into()])?;
    let folder = build()?;
    let mut command = Command::new(folder.join("bench"));
    command
        .arg(what)
        .arg("--binaries")
        .arg(&folder)
        .arg("--component")
        .arg(process::target()?.join(format!("guests/{sink}.wasm")))
        .arg("--python")
        .arg(packages::bench_python()?)
        .args(arguments);
    Ok(command)
}

/// The packages for all benchmarks. A different selection for each would compile the dependencies
/// again.
const PACKAGES: [&str; 5] = [
    "mz-wasm-sink",
    "bench",
    "materialize-sim",
    "opensearch-sim",
    "turbopuffer-sim",
];

/// Builds optimised programs, and returns their folder.
fn build() -> Result<PathBuf> {
    let mut arguments = vec!["build", "--release"];
    for package in PACKAGES {
        arguments.extend(["-p", package]);
    }
    println!(
        "building {} (the first time takes some minutes)",
        PACKAGES.join(", ")
    );
    process::run(&mut process::cargo(&arguments)?)?;
    Ok(process::target()?.join("release"))
}
