//! Compares the PostgreSQL sink with psql and with programs in Python. All write the same rows of 8
//! columns to the same real server.
//!
//! | what | beside | aim |
//! | --- | --- | --- |
//! | a snapshot into an empty table | `\copy` in psql, from a file | as fast |
//! | | COPY in psycopg 3, from objects | 2 times it |
//! | commits of updates, inserts and deletes | `executemany` in psycopg 3, from objects | 5 times it |
//! | from a commit in Materialize to the commit in PostgreSQL | | |
//!
//! The sink also reads the rows from the simulated Materialize in the measured time. The others have
//! them already. What the server can do at most is measured with data that is ready to be sent.

pub mod archive;
mod changes;
pub mod comparison;
mod latency;
mod probe;
mod probe_target;
pub mod reload;
pub mod repair;
pub mod scale;
mod snapshot;
pub mod source;
pub mod target;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::ensure;
use serde_json::json;
use tempfile::TempDir;

use crate::Built;
use crate::process::Process;
use crate::program::{Lineup, Program};
use crate::spread::Spread;
use target::Target;

/// The name of the table, in Materialize and in PostgreSQL.
pub const TABLE: &str = "bench";

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the snapshot.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    /// Commits after the snapshot.
    #[arg(long, default_value_t = 200)]
    commits: u64,
    /// Changed rows in each of them.
    #[arg(long, default_value_t = 1000)]
    changes: u64,
    /// Measure only these commits in both kinds of history, beside a table of current rows.
    #[arg(long)]
    histories: bool,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg.
    #[arg(long, hide = true)]
    python: PathBuf,
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let target = Target::start().await?;
    if arguments.histories {
        return changes::measure_histories(arguments, &target).await;
    }
    snapshot::measure(arguments, &target).await?;
    changes::measure(arguments, &target).await?;
    latency::measure(arguments, &target).await
}

impl Built {
    fn programs(&self, lineup: &Lineup) -> Vec<Program> {
        lineup.programs(self.program(), "postgres")
    }
}

impl Program {
    /// Starts the sink for the table. `settings` are lines for its configuration.
    fn sink(&self, materialize: &str, postgres: &str, settings: &str) -> anyhow::Result<Sink> {
        self.sink_with(materialize, postgres, settings, "")
    }

    /// Like [`Self::sink`], with `own` as the lines of the section `[sink]`.
    fn sink_with(
        &self,
        materialize: &str,
        postgres: &str,
        settings: &str,
        own: &str,
    ) -> anyhow::Result<Sink> {
        let folder = tempfile::tempdir()?;
        let config = folder.path().join("bench.toml");
        let text = format!(
            "version = 2\nsink_id = \"bench\"\n{settings}\n[materialize]\nurl = {}\n[source]\n\
             object = \"{TABLE}\"\nkey = [\"id\"]\n[postgres.main]\nurl = {}\n[sink]\n{own}\n",
            json!(materialize),
            json!(postgres),
        );
        std::fs::write(&config, text)?;
        Ok(Sink {
            process: Process::start(&mut self.run(&config))?,
            _folder: folder,
        })
    }
}

impl Arguments {
    /// Runs `python/postgres.py`, which writes what a SUBSCRIBE returns. Changes are committed up to
    /// each of the frontiers. The first measurement is
    /// about writing alone, and the second one also about reading.
    fn psycopg(
        &self,
        what: &str,
        materialize: &str,
        subscribe: &str,
        frontiers: &[u64],
        target: &Target,
    ) -> anyhow::Result<[Run; 2]> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/postgres.py");
        let mut command = Command::new(&self.python);
        command.arg(&script).arg(what).stderr(Stdio::inherit());
        command.env("MATERIALIZE_URL", materialize);
        command.env("POSTGRES_URL", target.url());
        command.env("SUBSCRIBE", subscribe);
        command.env("FRONTIERS", json!(frontiers).to_string());
        let watch = Watch::start(target)?;
        let output = tokio::task::block_in_place(|| command.output())?;
        ensure!(output.status.success(), "{} has failed", script.display());
        let [read, read_cpu, write, write_cpu]: [f64; 4] = serde_json::from_slice(&output.stdout)?;
        let all = watch.stop(read_cpu + write_cpu)?;
        let run = |seconds, cpu_seconds| Run {
            seconds,
            cpu_seconds,
            ..all
        };
        Ok([run(write, write_cpu), run(read + write, all.cpu_seconds)])
    }
}

/// A running sink with its configuration.
struct Sink {
    process: Process,
    _folder: TempDir,
}

/// What one contender took in one round, in seconds.
#[derive(Clone, Copy, Debug)]
struct Run {
    seconds: f64,
    /// CPU time of the contender.
    cpu_seconds: f64,
    /// CPU time of the PostgreSQL server.
    server_cpu_seconds: f64,
}

/// Measures a [`Run`].
struct Watch<'t> {
    target: &'t Target,
    started: Instant,
    server_cpu_seconds: f64,
}

impl<'t> Watch<'t> {
    fn start(target: &'t Target) -> anyhow::Result<Self> {
        Ok(Self {
            target,
            server_cpu_seconds: target.cpu_seconds()?,
            started: Instant::now(),
        })
    }

    /// The caller knows the CPU time of the contender.
    fn stop(self, cpu_seconds: f64) -> anyhow::Result<Run> {
        Ok(Run {
            seconds: self.started.elapsed().as_secs_f64(),
            cpu_seconds,
            server_cpu_seconds: self.target.cpu_seconds()? - self.server_cpu_seconds,
        })
    }
}

/// A contender with all its rounds.
struct Contender {
    name: String,
    /// How many times as fast the sink should be.
    aim: Option<f64>,
    runs: Vec<Run>,
}

impl Contender {
    fn new(name: &str, aim: Option<f64>) -> Self {
        Self {
            name: name.into(),
            aim,
            runs: Vec::new(),
        }
    }
}

/// Prints a table. The first contender is the sink.
fn print(contenders: impl IntoIterator<Item = Contender>, rows: u64) {
    println!(
        "{:<40} {:>24} {:>18} {:>5} {:>18} {:>18}",
        "", "rows/s", "sink / it", "aim", "own CPU s", "server CPU s"
    );
    let mut sink = None;
    for Contender { name, aim, runs } in contenders {
        let sink = sink.get_or_insert_with(|| runs.clone());
        println!(
            "{name:<40} {:24} {:18.2} {:>5} {:18.2} {:18.2}",
            Spread::of(&runs, |run| rows as f64 / run.seconds),
            Spread::of_ratio(&runs, sink, |run| run.seconds),
            aim.map(|aim| aim.to_string()).unwrap_or_default(),
            Spread::of(&runs, |run| run.cpu_seconds),
            Spread::of(&runs, |run| run.server_cpu_seconds),
        );
    }
}
