//! Measures the throughput of the whole path, and compares it with other programs in the same run.
//!
//! `languages` compares the same sink in each language. `path` compares the programs around the
//! sink: each contender moves the same generated table (8 columns, one snapshot, upserts) from the
//! simulated Materialize to the turbopuffer emulator. Servers and contenders are separate
//! processes, and are started again for each round. The measured time is from the start of the
//! contender to its commit of the snapshot.
//!
//! | contender | what it is |
//! | --- | --- |
//! | wasm | `mz-wasm-sink run turbopuffer.wasm` |
//! | native | the same host and the same sink code, the sink compiled into the process |
//! | python | psycopg and the official client in a straightforward loop, without a checkpoint |
//!
//! `bench turbopuffer` compares the first contender with an optimised Python loader, and measures
//! what the host adds to the time of a commit. `bench postgres` compares the PostgreSQL sink with psql
//! and psycopg, `bench opensearch` the sink for OpenSearch with the bulk helper of its official client,
//! and `bench webhook` the webhook sink with programs that only send requests.
//!
//! `bench verify` measures the comparison of a target with its view beside reading both.
//!
//! `bench growth` shows how the cost of each command and sink grows with its input.
//!
//! `bench secrets` measures what it costs to look for secrets in answers.
//!
//! `cargo xtask bench` builds what is necessary and runs this program.

mod blind_store;
mod catalog;
mod contender;
mod crowd;
mod delay;
mod distance;
mod drain;
mod embeddings;
mod first_commit;
mod growth;
mod languages;
mod latency;
mod leased;
mod native;
mod opensearch;
mod postgres;
mod process;
mod program;
mod queues;
mod quotas;
mod redis;
mod restart;
mod resync;
mod secrets;
mod spread;
mod start;
mod subscribe;
mod takeover;
mod target;
mod tenants;
mod turbopuffer;
mod verify;
mod webhook;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::contender::{Contender, Run};
use crate::process::Process;
use crate::program::Program;

#[derive(Parser)]
#[command(about = "Throughput of the whole path, beside native code and a Python loop")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Measure all contenders.
    Path(Path),
    /// Measure the turbopuffer sink beside a loader in Python, reading alone, and the delay.
    Turbopuffer(turbopuffer::Arguments),
    /// Measure the PostgreSQL sink beside psql and psycopg, with a real server.
    Postgres(postgres::Arguments),
    /// Measure the Redis sink beside redis-cli and redis-py, with a real server.
    Redis(redis::Arguments),
    /// Measure how the cost of each command and sink grows with ten times the input.
    Growth(growth::Arguments),
    /// Measure the PostgreSQL and Redis sinks with network delay.
    Distance(distance::Arguments),
    /// Measure how soon a successor and commands get the sink of a busy worker.
    Takeover(takeover::Arguments),
    /// Measure a resync beside a snapshot, and the cost of the ledger.
    Resync(resync::Arguments),
    /// Measure the snapshot of a leased sink, and its deletes in a shared target.
    Leased(leased::Arguments),
    /// Measure a view far above the result limit, into PostgreSQL while it changes.
    Scale(postgres::scale::Arguments),
    /// Measure a reload that duplicates every key, into PostgreSQL.
    Reload(postgres::reload::Arguments),
    /// Measure soft deletes in PostgreSQL beside many marked rows.
    Archive(postgres::archive::Arguments),
    /// Measure how long a repair pauses delivery into PostgreSQL or Redis while the catalog is slow.
    Repair(postgres::repair::Arguments),
    /// Measure the sink for OpenSearch beside the bulk helper of the official client.
    Opensearch(opensearch::Arguments),
    /// Measure the webhook sink beside a loop in Rust and one in Python.
    Webhook(webhook::Arguments),
    /// Measure the SQS and Pub/Sub sinks beside loops with the vendors' clients.
    Queues(queues::Arguments),
    /// Measure how much of a service's quota the sinks use.
    Quotas(quotas::Arguments),
    /// Measure the same sink in each language.
    Languages(languages::Arguments),
    /// Measure a new process up to its first commit, with and without compiling its sink.
    Start(first_commit::Arguments),
    /// Measure many idle sinks in one process.
    Tenants(tenants::Arguments),
    /// The statements that many idle sinks send to Materialize.
    Catalog(catalog::Arguments),
    /// Measure the latency of one sink among many busy ones.
    Crowd(crowd::Arguments),
    /// Measure a restart of `serve` with many sinks.
    Restart(restart::Arguments),
    /// Measure what it costs to look for secrets in answers.
    Secrets(secrets::Arguments),
    /// Measure the comparison of a target with its view.
    Verify(verify::Arguments),
    /// Measure the Rust library beside COPY, and the Python package beside psycopg.
    Subscribe(subscribe::Arguments),
    /// Be the native contender.
    #[command(hide = true)]
    Native(native::Arguments),
    /// Be the loop in Rust that only sends requests.
    #[command(hide = true)]
    Requests(webhook::Requests),
}

/// What `cargo xtask bench` builds first.
#[derive(Args)]
struct Built {
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
    /// The component of the sink.
    #[arg(long, hide = true)]
    component: PathBuf,
}

impl Built {
    fn program(&self) -> Program {
        Program::own(&self.binaries, &self.component)
    }
}

/// Where things are, and how much to measure.
#[derive(Args)]
struct Path {
    /// Rows for the compiled contenders.
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,
    /// Rows for Python, which is slower by far.
    #[arg(long, default_value_t = 100_000)]
    python_rows: u64,
    /// Rounds for each contender, taking turns; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg and turbopuffer; without it the loop is left out.
    #[arg(long, hide = true)]
    python: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // This sets the provider for the whole process. It fails only if there is one already.
    let _ = mz_sink_connect::tls::crypto_provider().install_default();
    match Arguments::parse().command {
        Command::Redis(arguments) => redis::measure(&arguments).await,
        Command::Growth(arguments) => growth::measure(&arguments).await,
        Command::Distance(arguments) => distance::measure(&arguments).await,
        Command::Takeover(arguments) => takeover::measure(&arguments).await,
        Command::Resync(arguments) => resync::measure(&arguments).await,
        Command::Leased(arguments) => leased::measure(&arguments).await,
        Command::Native(arguments) => native::run(arguments).await,
        Command::Path(path) => measure(&path).await,
        Command::Turbopuffer(arguments) => turbopuffer::measure(&arguments).await,
        Command::Postgres(arguments) => postgres::measure(&arguments).await,
        Command::Scale(arguments) => postgres::scale::measure(&arguments).await,
        Command::Reload(arguments) => postgres::reload::measure(&arguments).await,
        Command::Archive(arguments) => postgres::archive::measure(&arguments).await,
        Command::Repair(arguments) => postgres::repair::measure(&arguments).await,
        Command::Opensearch(arguments) => opensearch::measure(&arguments).await,
        Command::Webhook(arguments) => webhook::measure(&arguments).await,
        Command::Queues(arguments) => queues::measure(&arguments).await,
        Command::Quotas(arguments) => quotas::measure(&arguments).await,
        Command::Requests(requests) => webhook::send(requests).await,
        Command::Languages(arguments) => languages::measure(&arguments).await,
        Command::Start(arguments) => first_commit::measure(&arguments).await,
        Command::Secrets(arguments) => secrets::measure(&arguments).await,
        Command::Subscribe(arguments) => subscribe::measure(&arguments).await,
        Command::Verify(arguments) => verify::measure(&arguments).await,
        Command::Catalog(arguments) => catalog::measure(&arguments).await,
        Command::Crowd(arguments) => crowd::measure(&arguments).await,
        Command::Restart(arguments) => restart::measure(&arguments).await,
        Command::Tenants(arguments) => tenants::measure(&arguments).await,
    }
}

async fn measure(path: &Path) -> anyhow::Result<()> {
    let mut contenders = vec![
        Contender::wasm(&path.built.program()),
        Contender::native(&path.built.binaries),
    ];
    contenders.extend(path.python.as_deref().map(Contender::python));
    let mut runs: Vec<Vec<Run>> = contenders.iter().map(|_| Vec::new()).collect();
    for round in 1..=path.rounds {
        for (contender, runs) in contenders.iter().zip(&mut runs) {
            let rows = match contender.name {
                "python" => path.python_rows,
                _ => path.rows,
            };
            eprintln!(
                "round {round}/{}: {} with {rows} rows",
                path.rounds, contender.name
            );
            runs.push(contender.run(&path.built.binaries, rows).await?);
        }
    }
    let medians = runs
        .into_iter()
        .map(|runs| median_of(runs, |run| run.seconds));
    let medians: Vec<Run> = medians.collect();
    println!(
        "{:<8} {:>10} {:>12} {:>9} {:>14} {:>12} {:>14}",
        "", "rows", "rows/s", "ratio", "own CPU s", "peak MiB", "servers' CPU s"
    );
    for (contender, run) in contenders.iter().zip(&medians) {
        println!(
            "{:<8} {:>10} {:>12.0} {:>9.2} {:>14.2} {:>12.0} {:>14}",
            contender.name,
            run.rows,
            run.rows_per_second(),
            medians[0].rows_per_second() / run.rows_per_second(),
            run.cpu_seconds,
            mib(run.peak_bytes),
            format!("{:.2} + {:.2}", run.materialize_cpu, run.turbopuffer_cpu),
        );
    }
    println!(
        "\nratio: rows/s of wasm over rows/s of this line; own CPU and peak memory of the contender's process"
    );
    let wasm = &contenders[0];
    let twice = wasm.run(&path.built.binaries, path.rows * 2).await?;
    println!(
        "\npeak memory of wasm: {:.0} MiB with {} rows, {:.0} MiB with {} (buffer.memory = 64 MiB)",
        mib(medians[0].peak_bytes),
        medians[0].rows,
        mib(twice.peak_bytes),
        twice.rows,
    );
    let start = start::median(async || {
        let mut command = std::process::Command::new(path.built.binaries.join("turbopuffer-sim"));
        let (_turbopuffer, url) = Process::server(&mut command)?;
        let config = |materialize: &str| contender::configuration(materialize, &url);
        start::first_fetch(&path.built.binaries, &path.built.component, config).await
    });
    let start = start.await?;
    println!(
        "start with a warm cache to the first FETCH: {:.0} ms",
        start * 1000.0
    );
    Ok(())
}

/// Converts bytes to MiB.
fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// The median of all by a number.
fn median_of<T>(mut all: Vec<T>, number: impl Fn(&T) -> f64) -> T {
    all.sort_by(|a, b| number(a).total_cmp(&number(b)));
    all.swap_remove(all.len() / 2)
}
