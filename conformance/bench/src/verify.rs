//! Measures `mz-wasm-sink verify` beside what it costs to read both sides alone: COPY in psql, piped
//! into md5sum, first of the table in PostgreSQL and then of the object in the simulated Materialize.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use postgres_server::{Cluster, Options};
use serde_json::json;

use crate::process::{Process, Usage};
use crate::{contender, mib, start, target};

/// How much to measure, and where things are.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns.
    #[arg(long, default_value_t = 5_000_000)]
    rows: u64,
    /// Rows of the view that a running worker compares while it changes.
    #[arg(long, default_value_t = 1_000_000)]
    changing_rows: u64,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
    /// Folder with the components.
    #[arg(long, hide = true)]
    guests: PathBuf,
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let rows = arguments.rows;
    let mut server = Command::new(arguments.binaries.join("materialize-sim"));
    let (_materialize, url) = Process::server(server.args(["--bench", &rows.to_string()]))?;
    println!(
        "{:<38} {:>11} {:>9} {:>5} {:>9}",
        format!("{rows} rows"),
        "rows/s",
        "of it",
        "aim",
        "peak MiB"
    );
    postgres(arguments, &url).await?;
    turbopuffer(arguments, &url).await?;
    let component = arguments.guests.join("postgres.wasm");
    crate::postgres::comparison::measure(&arguments.binaries, &component, arguments.changing_rows)
        .await
}

async fn postgres(arguments: &Arguments, materialize: &str) -> anyhow::Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let database = cluster.database().await?;
    let config = format!(
        "sink_id = \"bench\"\n[materialize]\nurl = {}\n[source]\nobject = \"bench\"\nkey = [\"id\"]\n\
         [postgres.main]\nurl = {}\n[sink]\n",
        json!(materialize),
        json!(database.url()),
    );
    let client = database.connect().await?;
    let is_committed = async || {
        let found = client
            .query("SELECT FROM mz_wasm_sink WHERE frontier > 0", &[])
            .await;
        Ok(found.is_ok_and(|rows| !rows.is_empty()))
    };
    let (verified, usage) = verified(arguments, "postgres", &config, is_committed).await?;

    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    let psql = cluster.program("psql");
    let started = Instant::now();
    for (url, sql) in [
        (database.url(), "COPY bench TO STDOUT".to_owned()),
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
    let copied = started.elapsed().as_secs_f64();
    let per_second = |seconds: f64| arguments.rows as f64 / seconds;
    println!(
        "{:<38} {:>11.0} {:>9.2} {:>5} {:>9.0}",
        "verify, PostgreSQL",
        per_second(verified),
        copied / verified,
        0.4,
        mib(usage.peak_bytes)
    );
    println!(
        "{:<38} {:>11.0}",
        "psql COPY | md5sum of both sides",
        per_second(copied)
    );
    Ok(())
}

async fn turbopuffer(arguments: &Arguments, materialize: &str) -> anyhow::Result<()> {
    let mut server = Command::new(arguments.binaries.join("turbopuffer-sim"));
    let (_turbopuffer, url) = Process::server(&mut server)?;
    let config = contender::configuration(materialize, &url);
    let client = reqwest::Client::new();
    let is_committed = async || target::is_committed(&client, &url).await;
    let (verified, usage) = verified(arguments, "turbopuffer", &config, is_committed).await?;
    println!(
        "{:<38} {:>11.0} {:>9} {:>5} {:>9.0}",
        "verify, turbopuffer emulator",
        arguments.rows as f64 / verified,
        "",
        "",
        mib(usage.peak_bytes)
    );
    Ok(())
}

/// Writes the rows with the sink, and then compares them. Returns the seconds of the comparison.
async fn verified(
    arguments: &Arguments,
    sink: &str,
    config: &str,
    is_committed: impl AsyncFn() -> anyhow::Result<bool>,
) -> anyhow::Result<(f64, Usage)> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("bench.toml");
    std::fs::write(&file, config)?;
    let component = arguments.guests.join(format!("{sink}.wasm"));
    let mut writing = start::program(&arguments.binaries, &component, &file)?;
    while !is_committed().await? {
        writing.check_running()?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    drop(writing);
    let started = Instant::now();
    let usage = program(&arguments.binaries, &component, &file)?
        .finished()
        .await?;
    Ok((started.elapsed().as_secs_f64(), usage))
}

/// Starts `mz-wasm-sink verify`. It fails if one row differs.
fn program(binaries: &Path, component: &Path, config: &Path) -> anyhow::Result<Process> {
    Process::start(
        Command::new(binaries.join("mz-wasm-sink"))
            .arg("verify")
            .arg(component)
            .arg("--config")
            .arg(config)
            .env("API_KEY", "bench-key")
            .env("RUST_LOG", "warn")
            .stdout(Stdio::null()),
    )
}
