//! Compares the same sink in each language. It sends rows from Materialize in HTTP requests to a
//! target that needs no time.
//!
//! ```text
//!  materialize-sim ──> mz-wasm-sink run kv-LANGUAGE.wasm ──> BlindStore
//!                      decode, host, guest, encode
//! ```

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::json;

use crate::blind_store::BlindStore;
use crate::contender::OBJECT;
use crate::process::Process;
use crate::{median_of, mib, start};

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows for each run.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    /// Rounds for each language, taking turns; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Only these, by component name.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
    /// Folder with the components.
    #[arg(long, hide = true)]
    guests: PathBuf,
}

/// The languages with their components. All others are compared with the first one.
const LANGUAGES: [(&str, &str); 9] = [
    ("Rust, columns", "kv-columns"),
    ("Rust, JSON", "kv-rust"),
    ("JavaScript", "kv-javascript"),
    ("TypeScript", "kv-typescript"),
    ("Python", "kv-python"),
    ("C", "kv-c"),
    ("C++", "kv-cpp"),
    ("Zig", "kv-zig"),
    ("Go", "kv-go"),
];

#[derive(Clone, Copy)]
struct Run {
    seconds: f64,
    cpu_seconds: f64,
    peak_bytes: u64,
}

/// Measures all languages and prints a table.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let is_wanted = |(_, component): &&(&str, &str)| {
        let mut wanted = arguments.only.iter();
        arguments.only.is_empty() || wanted.any(|name| name == component)
    };
    let languages: Vec<_> = LANGUAGES.iter().filter(is_wanted).collect();
    ensure!(!languages.is_empty(), "--only names no component");
    // This comes first, because it also compiles the components.
    let mut starts = Vec::new();
    for (_, component) in &languages {
        let component = arguments.component(component);
        let start = start::median(async || {
            let store = BlindStore::start().await?;
            let config = |materialize: &str| configuration(materialize, store.url());
            start::first_fetch(&arguments.binaries, &component, config).await
        });
        starts.push(start.await?);
    }
    let mut runs: Vec<Vec<Run>> = languages.iter().map(|_| Vec::new()).collect();
    for round in 1..=arguments.rounds {
        for ((name, component), runs) in languages.iter().zip(&mut runs) {
            eprintln!("round {round}/{}: {name}", arguments.rounds);
            let component = arguments.component(component);
            runs.push(run(&arguments.binaries, &component, arguments.rows).await?);
        }
    }
    println!(
        "{:<14} {:>12} {:>9} {:>10} {:>10} {:>12}",
        "", "rows/s", "ratio", "CPU s", "peak MiB", "warm start"
    );
    let mut first = None;
    for (((name, _), runs), start) in languages.iter().zip(runs).zip(starts) {
        let median = median_of(runs, |run| run.seconds);
        println!(
            "{name:<14} {:>12.0} {:>9.2} {:>10.2} {:>10.0} {:>9.0} ms",
            arguments.rows as f64 / median.seconds,
            median.seconds / *first.get_or_insert(median.seconds),
            median.cpu_seconds,
            mib(median.peak_bytes),
            start * 1000.0,
        );
    }
    println!(
        "\nrows/s: {} rows of 8 columns, from the start of the program to its commit; ratio: time \
         over that of the first line; CPU and memory of the program; warm start: with a compiled \
         component in the cache, to the first FETCH, when the sink is open and has its epoch",
        arguments.rows
    );
    Ok(())
}

impl Arguments {
    fn component(&self, name: &str) -> PathBuf {
        self.guests.join(name).with_extension("wasm")
    }
}

/// Moves `rows` rows.
async fn run(binaries: &Path, component: &Path, rows: u64) -> anyhow::Result<Run> {
    let (_materialize, url) = Process::server(
        Command::new(binaries.join("materialize-sim")).args(["--bench", &rows.to_string()]),
    )?;
    let store = BlindStore::start().await?;
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("bench.toml");
    std::fs::write(&config, configuration(&url, store.url()))?;
    let started = Instant::now();
    let mut process = start::program(binaries, component, &config)?;
    let written = loop {
        if let Some(written) = store.committed() {
            break written;
        }
        process.check_running()?;
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    let seconds = started.elapsed().as_secs_f64();
    let usage = process.usage().context("it ended at once")?;
    ensure!(written == rows, "{written} rows came instead of {rows}");
    Ok(Run {
        seconds,
        cpu_seconds: usage.cpu_seconds,
        peak_bytes: usage.peak_bytes,
    })
}

/// The configuration of a run.
pub fn configuration(materialize_url: &str, target_url: &str) -> String {
    format!(
        "version = 2\nsink_id = \"bench\"\n[materialize]\nurl = {url}\n[source]\nobject = \"{OBJECT}\"\nkey = [\"id\"]\n\
         [grants]\nhttp = [{target}]\n[sink]\nurl = {target}\nstore = \"bench\"\n",
        url = json!(materialize_url),
        target = json!(target_url),
    )
}
