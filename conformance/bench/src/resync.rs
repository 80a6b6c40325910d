//! Measures a resync against a snapshot into the turbopuffer emulator, and the cost of the ledger.
//!
//! | what | against | goal |
//! | --- | --- | --- |
//! | a resync in which 1,000 rows differ | the first snapshot | 3 scans, 2% of its bytes, a fifth of its CPU time, 200 MiB |
//! | changes with a ledger | the same without one | 0.8 of the throughput |
//! | the ledger's file | | under 100 bytes for each key |

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use materialize_sim::{BenchOptions, Control, Options, Server};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::contender::configuration;
use crate::process::{Process, Usage};
use crate::{Built, median_of, mib, target};

const TABLE: &str = "bench";

/// In the steady state, each row changes once within this many seconds of source time.
const SECONDS: u64 = 5;

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns. Several sizes show whether the time is linear.
    #[arg(long, value_delimiter = ',', default_value = "1000000")]
    rows: Vec<u64>,
    /// Rows that differ after the gap.
    #[arg(long, default_value_t = 1000)]
    changed: u64,
    /// Rounds; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Do not measure the throughput of changes.
    #[arg(long)]
    skip_changes: bool,
    #[command(flatten)]
    built: Built,
}

/// New servers, and one sink's files.
struct Site<'a> {
    built: &'a Built,
    materialize: Server,
    control: Control,
    _turbopuffer: Process,
    url: String,
    client: reqwest::Client,
    folder: TempDir,
}

/// What one run of a worker has cost.
struct Cost {
    seconds: f64,
    usage: Usage,
    /// Statements that read the whole view.
    scans: usize,
    /// Of the rows that Materialize has sent.
    bytes: u64,
}

struct Resync {
    snapshot: Cost,
    resync: Cost,
    ledger_bytes: u64,
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    // Compiles the component, if it is not in the cache yet.
    resync(&arguments.built, 1, 1).await?;
    println!("      rows  read      seconds  scans  MiB read  own CPU s  peak MiB");
    for rows in &arguments.rows {
        let mut runs = Vec::new();
        for _ in 0..arguments.rounds {
            runs.push(resync(&arguments.built, *rows, arguments.changed.min(*rows)).await?);
        }
        let cpu = |run: &Resync| run.resync.usage.cpu_seconds / run.snapshot.usage.cpu_seconds;
        let run = median_of(runs, cpu);
        for (name, cost) in [("snapshot", &run.snapshot), ("resync", &run.resync)] {
            println!(
                "{rows:>10}  {name:<8} {:>8.2} {:>6} {:>9.1} {:>10.2} {:>9.0}",
                cost.seconds,
                cost.scans,
                mib(cost.bytes),
                cost.usage.cpu_seconds,
                mib(cost.usage.peak_bytes),
            );
        }
        println!(
            "{rows:>10}  {:.1}% of the bytes, {:.2} of the CPU time, a ledger of {:.0} bytes/key",
            100.0 * run.resync.bytes as f64 / run.snapshot.bytes as f64,
            cpu(&run),
            run.ledger_bytes as f64 / *rows as f64,
        );
    }
    if arguments.skip_changes {
        return Ok(());
    }
    let rows = *arguments.rows.first().context("no rows")?;
    let mut runs = Vec::new();
    for _ in 0..arguments.rounds {
        let with = changes(&arguments.built, rows, "resync").await?;
        runs.push((with, changes(&arguments.built, rows, "stop").await?.0));
    }
    let ((with, bytes), without) = median_of(runs, |((with, _), without)| with / without);
    println!(
        "\nchanges: {with:.0} rows/s with a ledger of {:.0} bytes/key, {without:.0} without: {:.2} (goal 0.8)",
        bytes as f64 / rows as f64,
        with / without
    );
    Ok(())
}

/// Takes a snapshot, and resyncs after the view was created again with some other rows.
async fn resync(built: &Built, rows: u64, changed: u64) -> Result<Resync> {
    let options = BenchOptions {
        rows,
        ..BenchOptions::default()
    };
    let site = Site::start(built, options).await?;
    let snapshot = site.run("on_history_loss = 'resync'", 1).await?;
    let before = site.committed().await?;

    site.control.drop_object(TABLE)?;
    site.control.create_changed_bench(TABLE, rows, changed)?;
    site.control.set_proved_key(TABLE, &[0])?;
    let resync = site.run("on_schema_change = 'follow'", before + 1).await?;
    let query = json!({
        "aggregate_by": { "n": ["Count"] },
        "filters": ["mz_timestamp", "Gte", before],
    });
    let namespace = site.control_document().await?["active"].take();
    let written = site
        .query(namespace.as_str().unwrap_or_default(), &query)
        .await?;
    let written = &written["aggregations"]["n"];
    ensure!(
        *written == changed,
        "{written} rows were written instead of {changed}"
    );
    target::check_count(&site.client, &site.url, rows, 1).await?;
    Ok(Resync {
        snapshot,
        resync,
        ledger_bytes: site.ledger_bytes(),
    })
}

/// Returns the rows per second at which a backlog is written, and the size of the ledger after it.
async fn changes(built: &Built, rows: u64, on_history_loss: &str) -> Result<(f64, u64)> {
    let options = BenchOptions {
        rows,
        changes_per_second: rows / SECONDS,
        ..BenchOptions::default()
    };
    let site = Site::start(built, options).await?;
    let settings = format!("on_history_loss = '{on_history_loss}'");
    // The first run ends before the next changes, so that the backlog is the same in every round.
    let start = site
        .control
        .frontier(TABLE)?
        .context("the table has ended")?
        + 900;
    site.run(&format!("{settings}\nup_to = {start}"), start)
        .await?;
    let end = start + SECONDS * 1000;
    while site.control.frontier(TABLE)? < Some(end) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let Cost { seconds, .. } = site.run(&format!("{settings}\nup_to = {end}"), end).await?;
    Ok((rows as f64 / seconds, site.ledger_bytes()))
}

impl<'a> Site<'a> {
    async fn start(built: &'a Built, options: BenchOptions) -> Result<Self> {
        let mut emulator = Command::new(built.binaries.join("turbopuffer-sim"));
        let (turbopuffer, url) = Process::server(&mut emulator)?;
        let materialize = Server::start(Options::default()).await?;
        materialize.control().create_bench(TABLE, options)?;
        materialize.control().set_proved_key(TABLE, &[0])?;
        Ok(Self {
            built,
            control: materialize.control(),
            materialize,
            _turbopuffer: turbopuffer,
            url,
            client: reqwest::Client::new(),
            folder: tempfile::tempdir()?,
        })
    }

    fn ledger(&self) -> PathBuf {
        self.folder.path().join("ledger")
    }

    fn ledger_bytes(&self) -> u64 {
        self.ledger().metadata().map_or(0, |file| file.len())
    }

    /// Runs a worker with more source settings until it has committed `frontier`, and stops it. Returns
    /// the cost from its start to that commit.
    async fn run(&self, settings: &str, frontier: u64) -> Result<Cost> {
        let config = configuration(&self.materialize.url(), &self.url).replace(
            "[source]\n",
            &format!("[ledger]\nstore = 'file:ledger'\n[source]\n{settings}\n"),
        );
        let path = self.folder.path().join("bench.toml");
        std::fs::write(&path, config)?;
        let mut command = Command::new(self.built.binaries.join("mz-wasm-sink"));
        command
            .args(["run", "--progress", "none"])
            .arg(&self.built.component);
        command.arg("--config").arg(path).stdout(Stdio::null());
        command.env("API_KEY", "bench-key").env("RUST_LOG", "error");
        command.env("XDG_STATE_HOME", self.folder.path());

        let earlier = self.control.statements().len();
        let started = Instant::now();
        let mut process = Process::start(&mut command)?;
        let mut usage = process.usage()?;
        loop {
            usage = process.usage().unwrap_or(usage);
            let has_ended = process.has_succeeded()?;
            if self.committed().await? >= frontier {
                break;
            }
            ensure!(!has_ended, "the worker ended before {frontier}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let seconds = started.elapsed().as_secs_f64();
        process.stop().await?;
        // The rows of an open FETCH are counted when its session ends.
        while self.control.connections() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let is_scan = |sql: &&String| {
            let is_snapshot = sql.contains("FOR SUBSCRIBE") && !sql.contains("SNAPSHOT = false");
            sql.contains("[u") && (sql.starts_with("SELECT") || is_snapshot)
        };
        Ok(Cost {
            seconds,
            usage,
            scans: self.control.statements()[earlier..]
                .iter()
                .filter(is_scan)
                .count(),
            bytes: self.control.take_sent_row_bytes(),
        })
    }

    async fn query(&self, namespace: &str, query: &Value) -> Result<Value> {
        let url = format!("{}/v2/namespaces/{namespace}/query", self.url);
        Ok(self
            .client
            .post(url)
            .json(query)
            .send()
            .await?
            .json()
            .await?)
    }

    async fn control_document(&self) -> Result<Value> {
        let query = json!({ "rank_by": ["id", "asc"], "limit": 1, "include_attributes": true });
        Ok(self.query("bench-control", &query).await?["rows"][0].clone())
    }

    /// The committed frontier; 0 before the first commit.
    async fn committed(&self) -> Result<u64> {
        let document = self.control_document().await?;
        let checkpoint: Value =
            serde_json::from_str(document["checkpoint"].as_str().unwrap_or("{}"))?;
        Ok(checkpoint["frontier"].as_str().unwrap_or("0").parse()?)
    }
}
