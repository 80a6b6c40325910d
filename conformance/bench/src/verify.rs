//! Measures `mz-wasm-sink verify` beside what it costs to read both sides alone: COPY in psql, piped
//! into md5sum, first of the table in PostgreSQL and then of the object in the simulated Materialize.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use postgres_server::{Cluster, Options};
use serde_json::json;
use tempfile::TempDir;

use crate::process::{Process, Usage};
use crate::program::{Lineup, Program};
use crate::spread::Spread;
use crate::{contender, mib, target};

const CONFIG: &str = "bench.toml";

/// How much to measure, and where things are.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns.
    #[arg(long, default_value_t = 5_000_000)]
    rows: u64,
    /// Rows of the view that a running worker compares while it changes.
    #[arg(long, default_value_t = 1_000_000)]
    changing_rows: u64,
    /// Measure only the `verify` command with PostgreSQL.
    #[arg(long)]
    only_postgres: bool,
    #[command(flatten)]
    lineup: Lineup,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
    /// Folder with the components.
    #[arg(long, hide = true)]
    guests: PathBuf,
}

impl Arguments {
    fn programs(&self, sink: &str) -> Vec<Program> {
        let own = Program::own(&self.binaries, &self.guests.join(format!("{sink}.wasm")));
        self.lineup.programs(own, sink)
    }

    /// Prints a line for each sink. A further list in `runs` is that of the baseline.
    fn print(&self, title: &str, sinks: &[Loaded], runs: &[Vec<(f64, Usage)>]) {
        println!(
            "\n{title:<36} {:>24} {:>18} {:>16} {:>18}",
            "rows/s", "own CPU s", "peak MiB", "ratio"
        );
        let rate = |run: &(f64, Usage)| self.rows as f64 / run.0;
        let baseline = runs.get(sinks.len());
        for (sink, own) in sinks.iter().zip(runs) {
            let ratio = baseline.map(|baseline| Spread::of_ratio(own, baseline, rate));
            println!(
                "{:<36} {:24} {:18.2} {:16} {}",
                sink.program.name,
                Spread::of(own, rate),
                Spread::of(own, |run| run.1.cpu_seconds),
                Spread::of(own, |run| mib(run.1.peak_bytes)),
                ratio.map_or(String::new(), |ratio| format!("{ratio:18.2}")),
            );
        }
        if let Some(baseline) = baseline {
            let rate = Spread::of(baseline, rate);
            println!("{:<36} {rate:24}", "psql COPY | md5sum of both sides");
        }
    }
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let rows = arguments.rows;
    let mut server = Command::new(arguments.binaries.join("materialize-sim"));
    let (_materialize, url) = Process::server(server.args(["--bench", &rows.to_string()]))?;
    println!("verify of {rows} rows");
    postgres(arguments, &url).await?;
    if arguments.only_postgres {
        return Ok(());
    }
    turbopuffer(arguments, &url).await?;
    let own = &arguments.programs("postgres")[0];
    crate::postgres::comparison::measure(own, arguments.changing_rows).await
}

async fn postgres(arguments: &Arguments, materialize: &str) -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let mut sinks = Vec::new();
    let mut url = String::new();
    for program in arguments.programs("postgres") {
        let database = cluster.database().await?;
        url = database.url();
        let config = format!(
            "version = 2\nsink_id = 'bench'\nmaterialize.url = {}\npostgres.main.url = {}\n\
             source = {{ object = 'bench', key = ['id'] }}",
            json!(materialize),
            json!(url),
        );
        let client = database.connect().await?;
        let is_committed = async || {
            let found = client
                .query("SELECT FROM mz_wasm_sink WHERE frontier > 0", &[])
                .await;
            Ok(found.is_ok_and(|rows| !rows.is_empty()))
        };
        sinks.push(Loaded::new(program, &config, is_committed).await?);
        // Otherwise the first reader would have to set the hint bits of all rows.
        client.batch_execute("VACUUM ANALYZE bench").await?;
    }
    let entrants = Vec::from_iter(sinks.iter().map(Some).chain([None]));
    let runs = arguments
        .lineup
        .take_turns(&entrants, async |entrant| match entrant {
            Some(sink) => sink.verify().await,
            None => Ok((copy_both(&cluster, &url, materialize)?, Usage::default())),
        });
    arguments.print("PostgreSQL (aim: a ratio of 0.6)", &sinks, &runs.await?);
    Ok(())
}

/// Returns the seconds that the baseline takes.
fn copy_both(cluster: &Cluster, postgres: &str, materialize: &str) -> Result<f64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    let psql = cluster.program("psql");
    let started = Instant::now();
    for (url, sql) in [
        (postgres.to_owned(), "COPY bench TO STDOUT".to_owned()),
        (
            materialize.to_owned(),
            format!("COPY (SUBSCRIBE bench UP TO {}) TO STDOUT", now + 1),
        ),
    ] {
        let mut copy = Command::new(&psql)
            .args([
                "--no-psqlrc",
                "--quiet",
                "--dbname",
                &url,
                "--command",
                &sql,
            ])
            .stdout(Stdio::piped())
            // Materialize greets everybody there.
            .stderr(Stdio::null())
            .spawn()?;
        let mut hash = Command::new("md5sum");
        hash.stdout(Stdio::null());
        if let Some(output) = copy.stdout.take() {
            hash.stdin(output);
        }
        ensure!(
            hash.status()?.success() && copy.wait()?.success(),
            "{sql} has failed"
        );
    }
    Ok(started.elapsed().as_secs_f64())
}

async fn turbopuffer(arguments: &Arguments, materialize: &str) -> Result<()> {
    let client = reqwest::Client::new();
    let mut sinks = Vec::new();
    let mut emulators = Vec::new();
    for program in arguments.programs("turbopuffer") {
        let mut server = Command::new(arguments.binaries.join("turbopuffer-sim"));
        let (emulator, url) = Process::server(&mut server)?;
        emulators.push(emulator);
        let config = contender::configuration(materialize, &url);
        let is_committed = async || target::is_committed(&client, &url).await;
        sinks.push(Loaded::new(program, &config, is_committed).await?);
    }
    let runs = arguments
        .lineup
        .take_turns(&sinks, async |sink| sink.verify().await)
        .await?;
    arguments.print("the turbopuffer emulator", &sinks, &runs);
    Ok(())
}

/// A stopped sink that has written all rows.
struct Loaded {
    program: Program,
    folder: TempDir,
}

impl Loaded {
    async fn new(
        program: Program,
        config: &str,
        is_committed: impl AsyncFn() -> Result<bool>,
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join(CONFIG);
        std::fs::write(&file, config)?;
        let mut writing = Process::start(&mut program.run(&file))?;
        while !is_committed().await? {
            writing.check_running()?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(Self { program, folder })
    }

    /// Runs `mz-wasm-sink verify`, which fails if one row differs. Returns its seconds and its usage.
    async fn verify(&self) -> Result<(f64, Usage)> {
        let mut command = self
            .program
            .command(&["verify"], &self.folder.path().join(CONFIG));
        let started = Instant::now();
        let usage = Process::start(command.stdout(Stdio::null()))?
            .finished()
            .await?;
        Ok((started.elapsed().as_secs_f64(), usage))
    }
}
