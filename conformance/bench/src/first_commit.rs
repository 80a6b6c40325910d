//! Measures a new process of each built-in sink and a script, with an empty cache of compiled components
//! and with a full one.
//!
//! Each process is a `run --once` of one row into a new target, so it ends right after its first commit.

use std::any::Any;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use materialize_sim::{BenchOptions, Options, Server};
use queue_sim::Service;

use crate::blind_store::BlindStore;
use crate::process::{self, Process};
use crate::program::{Lineup, Program};
use crate::spread::Spread;
use crate::{Built, contender, languages, mib, opensearch, webhook};

/// What to measure, and how often.
#[derive(clap::Args)]
pub struct Arguments {
    /// The sinks to measure.
    #[arg(long, value_delimiter = ',', value_parser = SINKS, default_values = SINKS)]
    only: Vec<String>,
    #[command(flatten)]
    lineup: Lineup,
    /// Its component is the script.
    #[command(flatten)]
    built: Built,
}

const SINKS: [&str; 9] = [
    "postgres",
    "redis",
    "redis-streams",
    "opensearch",
    "turbopuffer",
    "webhook",
    "sqs",
    "pubsub",
    SCRIPT,
];

const SCRIPT: &str = "typescript";

/// The cost of one process. Its CPU time includes the compiler, which is a child process.
#[derive(Default)]
struct Run {
    seconds: f64,
    cpu_seconds: f64,
    peak_bytes: u64,
    compiler_peak_bytes: u64,
}

/// Measures all sinks and prints a table.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let Arguments { lineup, built, .. } = arguments;
    let mut table = format!(
        "{:<19} {:>21} {:>21} {:>16} {:>16}\n",
        "", "s", "CPU s", "peak MiB", "compiler's MiB"
    );
    for sink in &arguments.only {
        let component = if sink == SCRIPT {
            built.component.clone()
        } else {
            format!("builtin:{sink}").into()
        };
        let programs = lineup.programs(Program::own(&built.binaries, &component), &component);
        let runs = lineup.take_turns(&programs, async |program| {
            let cache = tempfile::tempdir()?;
            let start = || run(program, sink, &built.binaries, cache.path());
            Ok([start().await?, start().await?])
        });
        let runs = runs.await?;
        for (at, cache) in ["cold", "warm"].into_iter().enumerate() {
            for (program, runs) in programs.iter().zip(&runs) {
                table += &format!(
                    "{sink:<14} {cache} {:21.2} {:21.2} {:16} {:16}  {}\n",
                    Spread::of(runs, |runs| runs[at].seconds),
                    Spread::of(runs, |runs| runs[at].cpu_seconds),
                    Spread::of(runs, |runs| mib(runs[at].peak_bytes)),
                    Spread::of(runs, |runs| mib(runs[at].compiler_peak_bytes)),
                    program.name,
                );
            }
        }
    }
    print!("{table}");
    Ok(())
}

async fn run(program: &Program, sink: &str, binaries: &Path, cache: &Path) -> Result<Run> {
    // With the default tick, `--once` would wait up to a second for the current timestamp to close.
    let materialize = Server::start(Options {
        tick: Duration::from_millis(10),
        ..Options::default()
    });
    let materialize = materialize.await?;
    let one_row = BenchOptions {
        rows: 1,
        ..BenchOptions::default()
    };
    materialize.control().create_bench("bench", one_row)?;
    materialize.control().set_proved_key("bench", &[0])?;
    let (_target, text) = start_target(sink, binaries, &materialize.url()).await?;
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("bench.toml");
    std::fs::write(&config, text)?;

    let mut command = program.run(&config);
    command.arg("--once").env("XDG_CACHE_HOME", cache);
    let started = Instant::now();
    let cpu_before = process::reaped_cpu_seconds()?;
    let mut process = Process::start(&mut command)?;
    let mut run = Run::default();
    while !process.has_succeeded()? {
        // The usage of a process that has ended cannot be read, so keep the last one.
        run.peak_bytes = process.usage().map_or(run.peak_bytes, |now| now.peak_bytes);
        run.compiler_peak_bytes = process.child_peak().unwrap_or(run.compiler_peak_bytes);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    run.seconds = started.elapsed().as_secs_f64();
    run.cpu_seconds = process::reaped_cpu_seconds()? - cpu_before;
    Ok(run)
}

/// Starts an empty target. Returns a guard that keeps it running, and the sink's configuration.
async fn start_target(sink: &str, binaries: &Path, source: &str) -> Result<(Box<dyn Any>, String)> {
    let config = |settings: String| {
        format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = '{source}'\n\
             source = {{ object = 'bench', key = ['id'] }}\n{settings}"
        )
    };
    let simulator = || Process::server(&mut Command::new(binaries.join(format!("{sink}-sim"))));
    Ok(match sink {
        "postgres" => {
            let database = postgres_server::database().await?;
            let text = config(format!("postgres.main.url = '{}'", database.url()));
            (Box::new(database), text)
        }
        "redis" | "redis-streams" => {
            let server = redis_server::Server::start(&[]).await?;
            let text = config(format!("capabilities.redis.main.url = '{}'", server.url()));
            (Box::new(server), text)
        }
        "opensearch" => {
            let (server, url) = simulator()?;
            (Box::new(server), opensearch::configuration(source, &url))
        }
        "turbopuffer" => {
            let (server, url) = simulator()?;
            (Box::new(server), contender::configuration(source, &url))
        }
        "sqs" | "pubsub" => {
            let service = if sink == "sqs" {
                Service::Sqs
            } else {
                Service::PubSub
            };
            let server = queue_sim::Server::start(service).await?;
            server.create("bench.fifo");
            let queue = service.config(&server.url(), "bench.fifo", "API_KEY");
            let text = config(format!("checkpoint.store = 'file:checkpoint'\n{queue}"));
            (Box::new(server), text)
        }
        "webhook" => {
            let endpoint = BlindStore::start().await?;
            let text = webhook::configuration(source, endpoint.url(), 1);
            (Box::new(endpoint), text)
        }
        _ => {
            let store = BlindStore::start().await?;
            let text = languages::configuration(source, store.url());
            (Box::new(store), text)
        }
    })
}
