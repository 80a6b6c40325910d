//! Compares the sink for OpenSearch with the bulk helper of the official client. Both read the same rows
//! from the simulated Materialize and write them to the emulator.
//!
//! | beside | aim |
//! | --- | --- |
//! | `async_streaming_bulk` of opensearch-py | 3 times it |
//! | itself with one index, when it writes 100 | 0.7 times it |

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};

use crate::contender::OBJECT;
use crate::process::{Process, Usage};
use crate::{Built, median_of, mib, start};

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    /// Rounds, in which the contenders take turns; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg and opensearch-py.
    #[arg(long, hide = true)]
    python: PathBuf,
}

#[derive(Clone, Copy)]
enum Contender {
    Sink,
    /// The sink with an index for each of 100 values.
    Routed,
    Python,
}

struct Run {
    seconds: f64,
    usage: Usage,
    server: Usage,
    requests: u64,
    bytes: u64,
}

/// Measures the contenders and prints a table.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let contenders = [
        (Contender::Sink, "mz-wasm-sink run"),
        (Contender::Routed, "the same, 100 indices"),
        (Contender::Python, "async_streaming_bulk"),
    ];
    // Compiles the component, if it is not in the cache yet.
    arguments.run(Contender::Sink, 1).await?;
    let mut runs = contenders.map(|_| Vec::new());
    for round in 1..=arguments.rounds {
        for ((contender, name), runs) in contenders.iter().zip(&mut runs) {
            eprintln!("round {round}/{}: {name}", arguments.rounds);
            runs.push(arguments.run(*contender, arguments.rows).await?);
        }
    }
    println!(
        "{:<22} {:>10} {:>9} {:>9} {:>10} {:>11} {:>9} {:>13}",
        "", "rows/s", "sink / it", "requests", "MiB each", "own CPU s", "peak MiB", "server CPU s"
    );
    let mut sink = None;
    for ((_, name), runs) in contenders.iter().zip(runs) {
        let run = median_of(runs, |run| run.seconds);
        println!(
            "{name:<22} {:>10.0} {:>9.2} {:>9} {:>10.2} {:>11.2} {:>9.0} {:>13.2}",
            arguments.rows as f64 / run.seconds,
            run.seconds / *sink.get_or_insert(run.seconds),
            run.requests,
            mib(run.bytes) / run.requests.max(1) as f64,
            run.usage.cpu_seconds,
            mib(run.usage.peak_bytes),
            run.server.cpu_seconds,
        );
    }
    println!(
        "\naim: the sink is 3 times as fast as Python, and at most 1.43 times as fast as with 100 indices"
    );
    Ok(())
}

impl Arguments {
    async fn run(&self, contender: Contender, rows: u64) -> anyhow::Result<Run> {
        let binaries = &self.built.binaries;
        let mut materialize = Command::new(binaries.join("materialize-sim"));
        materialize.args(["--bench", &rows.to_string()]);
        if matches!(contender, Contender::Routed) {
            materialize.args(["--bench-tenants", "100"]);
        }
        let materialize = Process::server(&mut materialize)?;
        let (server, url) = Process::server(&mut Command::new(binaries.join("opensearch-sim")))?;
        let folder = tempfile::tempdir()?;
        let started = Instant::now();
        let mut process = match contender {
            Contender::Sink | Contender::Routed => {
                let config = folder.path().join("bench.toml");
                let mut text = configuration(&materialize.1, &url);
                if matches!(contender, Contender::Routed) {
                    text = text.replace("index = \"bench", "index = \"bench-{a}");
                }
                std::fs::write(&config, text)?;
                start::program(binaries, &self.built.component, &config)?
            }
            Contender::Python => {
                let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/opensearch.py");
                Process::start(
                    Command::new(&self.python)
                        .arg(script)
                        .env("MATERIALIZE_URL", &materialize.1)
                        .env("OPENSEARCH_URL", &url)
                        .env("ROWS", rows.to_string())
                        .stdout(Stdio::null()),
                )?
            }
        };
        let client = reqwest::Client::new();
        let mut usage = process.usage()?;
        loop {
            // The usage of a process that has ended cannot be read, so keep the last one.
            usage = process.usage().unwrap_or(usage);
            let is_done = match contender {
                Contender::Sink | Contender::Routed => {
                    process.check_running()?;
                    // Readers get their alias right after the first commit.
                    let control = ask(&client, &url, "/bench-control/_doc/bench").await?;
                    control["_source"]["frontier"].is_u64()
                        && ask(&client, &url, "/bench/_count").await?["count"].is_u64()
                }
                Contender::Python => process.has_succeeded()?,
            };
            if is_done {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let seconds = started.elapsed().as_secs_f64();
        usage = process.usage().unwrap_or(usage);
        let server = server.usage()?;
        let count = &ask(&client, &url, "/bench/_count").await?["count"];
        ensure!(*count == rows, "{count} documents instead of {rows}");
        let log = ask(&client, &url, "/_sim/requests").await?;
        let counts = log["counts"].as_array().into_iter().flatten();
        let bulk: Vec<_> = counts
            .filter(|count| count["route"] == "POST /{index}/_bulk")
            .collect();
        let sum = |name: &str| bulk.iter().filter_map(|count| count[name].as_u64()).sum();
        Ok(Run {
            seconds,
            usage,
            server,
            requests: sum("count"),
            bytes: sum("body_bytes"),
        })
    }
}

async fn ask(client: &reqwest::Client, url: &str, path: &str) -> anyhow::Result<Value> {
    Ok(client
        .get(format!("{url}{path}"))
        .send()
        .await?
        .json()
        .await?)
}

/// The configuration of a run.
pub fn configuration(materialize_url: &str, url: &str) -> String {
    format!(
        "version = 2\nsink_id = \"bench\"\n[materialize]\nurl = {source}\n[source]\nobject = \"{OBJECT}\"\n\
         key = [\"id\"]\n[grants]\nhttp = [{url}]\n[sink]\nurl = {url}\nindex = \"bench\"\n",
        source = json!(materialize_url),
        url = json!(url),
    )
}
