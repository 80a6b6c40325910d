//! Kills real processes with `kill -9`. The real program runs the real turbopuffer component
//! between two servers. It is killed again and again while rows change and servers fail. After each
//! kill, the target is checked row by row.
//!
//! ```text
//!  plan (seed) ─> one life: start, perhaps faults, perhaps a rival, a moment, a kill
//!              ─> the next life: catch up, and prove: target == SELECT … AS OF frontier - 1
//! ```
//!
//! The commands `postgres` and `redis` do the same with those sinks and real servers, and `serve` with
//! many sinks in one process. The command `memory` writes many batches with one instance of a sink in
//! each language. `lifecycle` combines source events, operator commands and target events, and
//! `webhook` and `resync` are aliases for two of its modes.

mod cycle;
mod deployment;
mod history;
mod kubernetes;
mod lifecycle;
mod memory;
mod plan;
mod postgres;
mod redis;
mod report;
mod routing;
mod serve;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use report::Report;

/// What takes long.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Kill real processes again and again, against the simulated Materialize, and prove each time
    /// that nothing was lost or repeated.
    Sim(Options),
    /// Kill workers and servers of the PostgreSQL sink, and lose answers to COMMIT.
    Postgres(postgres::Options),
    /// Compare history tables with their view at every timestamp, under kills, takeovers and gaps.
    History(history::Options),
    /// Kill workers of the Redis sink, and flush its servers: one primary, then a cluster.
    Redis(redis::Options),
    /// Move rows between sets, streams, indices and message groups, under kills, takeovers, swaps and gaps.
    Routing(routing::Options),
    /// Kill a process with many sinks, and check all their targets each time.
    Serve(serve::Options),
    /// Kill, freeze and scale the pods of the Helm chart, and restart their API server.
    Kubernetes(kubernetes::Options),
    /// Upgrade the Helm chart under a real kubelet. `cargo xtask test --only kubelet` runs this
    /// inside its cluster.
    #[command(hide = true)]
    Kubelet,
    /// Kill workers of the webhook sink, and lose answers of the endpoint.
    Webhook(lifecycle::Cycles),
    /// Kill workers and restart Materialize without history, for an event sink and a convergent one.
    Resync(lifecycle::Cycles),
    /// Play random sequences of source events, operator commands and target events against every
    /// built-in sink.
    Lifecycle(lifecycle::Options),
    /// Write very many batches with one instance of each language, and see whether it goes on
    /// taking memory.
    Memory(memory::Options),
}

#[derive(clap::Args)]
struct Options {
    /// How often.
    #[arg(long, default_value_t = 20)]
    cycles: u32,
    /// Repeats the plan, not the moments: processes are as fast as the machine is.
    #[arg(long)]
    seed: Option<u64>,
    /// Print one JSON object as the last line.
    #[arg(long)]
    json: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    // If `cargo xtask` is killed, nobody reads the result, so this program ends, too.
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL) {
        eprintln!("this goes on when cargo xtask is killed: {error}");
    }
    match Arguments::parse().what {
        What::Sim(options) => sim(&options).await,
        What::Postgres(options) => finish(postgres::run(&options).await),
        What::History(options) => finish(history::run(&options).await),
        What::Redis(options) => finish(redis::run(&options).await),
        What::Routing(options) => finish(routing::run(&options).await),
        What::Serve(options) => finish(serve::run(&options).await),
        What::Kubernetes(options) => finish(kubernetes::run(&options).await),
        What::Kubelet => finish(kubernetes::kubelet::run().await),
        What::Webhook(options) => finish(lifecycle::webhook(options).await),
        What::Resync(options) => finish(lifecycle::resync(options).await),
        What::Lifecycle(options) => finish(lifecycle::run(&options).await),
        What::Memory(options) => finish(memory::run(&options).await),
    }
}

fn finish(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn sim(options: &Options) -> ExitCode {
    let seed = options
        .seed
        .unwrap_or_else(|| e2e::Random::new().below(1 << 32));
    let mut report = Report::new(seed, options.cycles);
    let outcome = cycle::run(seed, options.cycles, &mut report).await;
    let is_well = report.finish(options.json, outcome.as_ref().err());
    match is_well {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}
