//! Measures the latency of commits into PostgreSQL while the worker compares a large, changing view.
//!
//! A second view of the same sink gets one row after another, and each is timed from its commit in
//! Materialize until a reader sees it.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use materialize_sim::{BenchOptions, Column, Control, Options, Server};
use postgres_server::Cluster;
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::mib;
use crate::process::Process;

const CHANGES_PER_SECOND: u64 = 1000;

/// The number of commits without a comparison.
const COMMITS: usize = 300;

const PAUSE: Duration = Duration::from_millis(10);

/// How often the target is read. This is the error of a measurement.
const POLL: Duration = Duration::from_millis(1);

/// Measures and prints.
pub async fn measure(binaries: &Path, component: &Path, rows: u64) -> Result<()> {
    let options = Options {
        tick: PAUSE,
        ..Options::default()
    };
    let materialize = Server::start(options).await?;
    let control = materialize.control();
    let table = BenchOptions {
        rows,
        changes_per_second: CHANGES_PER_SECOND,
        ..BenchOptions::default()
    };
    control.create_bench("bench", table)?;
    control.create_table("probe", vec![Column::new("id", "bigint")?], Some(3_600_000))?;
    let cluster = Cluster::start(postgres_server::Options::default()).await?;
    let database = cluster.database().await?;
    let folder = tempfile::tempdir()?;
    let start = |settings: &str| {
        let config = folder.path().join("bench.toml");
        let text = format!(
            "sink_id = 'bench'\nmaterialize.url = {}\npostgres.main.url = {}\n{settings}\n\
             source.views = [{{ object = 'bench', key = ['id'] }}, {{ object = 'probe', key = ['id'] }}]",
            json!(materialize.url()),
            json!(database.url()),
        );
        std::fs::write(&config, text)?;
        let mut command = Command::new(binaries.join("mz-wasm-sink"));
        command.args(["run", "--progress", "none"]).arg(component);
        command.arg("--config").arg(config);
        command.env("XDG_STATE_HOME", folder.path());
        Process::start(command.env("RUST_LOG", "error"))
    };
    let mut probe = Probe {
        control,
        client: database.connect().await?,
        next: 0,
    };

    let mut loading = start("")?;
    probe.commit(&mut loading).await?;
    loading.stop().await?;

    let mut worker = start("")?;
    probe.commit(&mut worker).await?;
    let mut quiet = Vec::new();
    while quiet.len() < COMMITS {
        quiet.push(probe.commit(&mut worker).await?);
    }
    let quiet_peak = worker.usage()?.peak_bytes;
    worker.stop().await?;

    let mut worker = start("verify.interval = '24h'")?;
    probe.commit(&mut worker).await?;
    let (started, mut busy) = (Instant::now(), Vec::new());
    let result = loop {
        busy.push(probe.commit(&mut worker).await?);
        if let Some(result) = stored_result(folder.path())? {
            break result;
        }
    };
    ensure!(
        result["verdict"] == "matches",
        "the comparison found {result}"
    );
    println!(
        "\ncommit latency with {rows} rows and {CHANGES_PER_SECOND} changes a second; the comparison \
         took {:.1} s (aim: at most double, within 128 MiB more)",
        started.elapsed().as_secs_f64()
    );
    println!(
        "{:<22} {:>8} {:>8} {:>8} {:>9}",
        "", "commits", "p50 ms", "p99 ms", "peak MiB"
    );
    print("without a comparison", quiet, quiet_peak);
    print("during a comparison", busy, worker.usage()?.peak_bytes);
    Ok(())
}

struct Probe {
    control: Control,
    client: Client,
    next: i64,
}

impl Probe {
    /// Inserts a row, and returns the milliseconds until the target has it.
    async fn commit(&mut self, worker: &mut Process) -> Result<f64> {
        tokio::time::sleep(PAUSE).await;
        self.next += 1;
        let select = format!("SELECT FROM probe WHERE id = {}", self.next);
        let started = Instant::now();
        let row = vec![Some(self.next.to_string())];
        self.control.apply("probe", vec![(row, 1)])?;
        // The table does not exist before the first commit.
        while !matches!(self.client.query_typed(&select, &[]).await, Ok(rows) if !rows.is_empty()) {
            worker.check_running()?;
            tokio::time::sleep(POLL).await;
        }
        Ok(started.elapsed().as_secs_f64() * 1000.0)
    }
}

fn stored_result(state: &Path) -> Result<Option<Value>> {
    for file in std::fs::read_dir(state.join("mz-wasm-sink/bench.sink")).context("no state")? {
        let path = file?.path();
        if path.extension().is_some_and(|it| it == "verified") {
            return Ok(Some(serde_json::from_slice(&std::fs::read(path)?)?));
        }
    }
    Ok(None)
}

fn print(name: &str, mut times: Vec<f64>, peak_bytes: u64) {
    times.sort_by(f64::total_cmp);
    let at = |percent: usize| times[times.len() * percent / 100];
    println!(
        "{name:<22} {:>8} {:>8.1} {:>8.1} {:>9.0}",
        times.len(),
        at(50),
        at(99),
        mib(peak_bytes)
    );
}
