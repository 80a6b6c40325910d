//! Measures how fast the Rust library and the Python package deliver a snapshot, beside a bare
//! `COPY (SUBSCRIBE)` and a psycopg `FETCH` loop.

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, ensure};
use futures::TryStreamExt;
use mz_sink_subscribe::Subscribe;

use crate::process::{self, Process};
use crate::{drain, mib};

/// How much to measure, and where things are.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns.
    #[arg(long, default_value_t = 10_000_000)]
    rows: u64,
    /// Subscribe with a key. Otherwise slices are by the hash of whole rows.
    #[arg(long)]
    keyed: bool,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
    /// A Python with psycopg; without it, Python is left out.
    #[arg(long, hide = true)]
    python: Option<PathBuf>,
}

/// All columns of the table.
type Row<'a> = (
    i64,
    i32,
    i64,
    &'a str,
    &'a str,
    Option<&'a str>,
    bool,
    String,
);

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let rows = arguments.rows;
    println!(
        "{:<34} {:>10} {:>6} {:>9}",
        format!("{rows} rows"),
        "rows/s",
        "ratio",
        "peak MiB"
    );
    let report = |name: &str, (seconds, peak): (f64, u64), baseline: f64| {
        let rate = rows as f64 / seconds;
        let ratio = baseline / seconds;
        println!("{name:<34} {rate:>10.0} {ratio:>6.2} {:>9.0}", mib(peak));
    };
    // Python goes first, because a child inherits the peak memory of this process.
    if let Some(interpreter) = &arguments.python {
        let (_server, url) = start_server(arguments).await?;
        let run = |contender| python(interpreter, contender, &url, arguments);
        let psycopg = run("psycopg")?;
        report("psycopg FETCH loop", psycopg, psycopg.0);
        report(
            "Python subscribe(), with its child",
            run("subscribe")?,
            psycopg.0,
        );
    }
    let (_server, url) = start_server(arguments).await?;
    let copy = timed(drain::copy_snapshot(&url, rows)).await?;
    report("COPY (SUBSCRIBE), bytes discarded", copy, copy.0);
    // The simulator hashes the rows during the first sliced read, and keeps the hashes.
    for (name, deserializes) in [
        ("Rust, counted, server hashing", false),
        ("Rust, counted, hashes cached", false),
        ("Rust, deserialized, hashes cached", true),
    ] {
        report(
            name,
            timed(rust(&url, arguments, deserializes)).await?,
            copy.0,
        );
    }
    println!("\ngoals: Rust 0.7 of COPY, Python 1.0 of psycopg, each under 200 MiB");
    Ok(())
}

async fn start_server(arguments: &Arguments) -> anyhow::Result<(Process, String)> {
    let mut server = Command::new(arguments.binaries.join("materialize-sim"));
    let (server, url) = Process::server(server.args(["--bench", &arguments.rows.to_string()]))?;
    // The baselines cannot read in slices.
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    client
        .batch_execute("ALTER SYSTEM SET max_result_size = '100GB'")
        .await?;
    Ok((server, url))
}

/// Returns the seconds, and the peak memory of this process so far.
async fn timed(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<(f64, u64)> {
    let started = Instant::now();
    work.await?;
    Ok((
        started.elapsed().as_secs_f64(),
        process::usage(std::process::id())?.peak_bytes,
    ))
}

async fn rust(url: &str, arguments: &Arguments, deserializes: bool) -> anyhow::Result<()> {
    let key = arguments.keyed.then_some("id");
    let mut batches = Subscribe::views(["bench"]).key(key).start(url)?;
    let mut count = 0;
    while let Some(batch) = batches.try_next().await? {
        for change in batch.changes() {
            count += change.diff();
            if deserializes {
                black_box(change.row::<Row<'_>>()?);
            }
        }
        if batch.token().is_some() {
            break;
        }
    }
    ensure!(
        count == arguments.rows as i64,
        "the snapshot had {count} rows"
    );
    Ok(())
}

fn python(
    interpreter: &Path,
    contender: &str,
    url: &str,
    arguments: &Arguments,
) -> anyhow::Result<(f64, u64)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(interpreter)
        .arg(folder.join("python/subscribe.py"))
        .args([contender, "bench", &arguments.rows.to_string()])
        .args(arguments.keyed.then_some("id"))
        .env("MATERIALIZE_URL", url)
        .env(
            "MZ_WASM_SINK_PROGRAM",
            arguments.binaries.join("mz-wasm-sink"),
        )
        .env("PYTHONPATH", folder.join("../../host/packages/python"))
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "{contender} failed");
    let result: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    ensure!(
        result["rows"] == arguments.rows,
        "{contender} reported {result}"
    );
    let measured = result["seconds"]
        .as_f64()
        .zip(result["peak_rss_bytes"].as_u64());
    measured.with_context(|| format!("{contender} reported {result}"))
}
