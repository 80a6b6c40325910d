//! What many idle sinks in one process take, and how fast one of them is replaced.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use e2e::{Directory, Host, Kv, World};

use crate::process;
use crate::spread::Spread;

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Sinks in the process, half of them for each of two tenants.
    #[arg(long, default_value_t = 200)]
    sinks: usize,
    /// Tables that they read. The simulated Materialize is slow with many.
    #[arg(long, default_value_t = 20)]
    tables: usize,
    /// How long they are watched while nothing changes.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
}

/// How often a component is replaced.
const REPLACED: usize = 5;

/// All sinks must have committed within this time.
const PATIENCE: Duration = Duration::from_secs(600);

/// Measures, and prints the result.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let sinks = arguments.sinks;
    // As a real Materialize, which closes a timestamp once a second.
    let world = World::ticking(materialize_sim::Options {
        tick: Duration::from_secs(1),
        ..materialize_sim::Options::default()
    });
    let kv = Kv::with(world.await?, "kv-rust").await?;
    let directory = Directory::with(kv, sinks.div_ceil(2), arguments.tables).await?;
    directory.commit_rarely()?;
    // The first start fills the cache of compiled components.
    for run in ["cold", "warm"] {
        let started = Instant::now();
        let mut host = directory.serve(&[])?;
        ready(&directory, run, &mut host).await?;
        println!(
            "{run} start: {sinks} sinks have committed after {:.1?}",
            started.elapsed()
        );
        if run == "warm" {
            let alone = idle(&host, arguments).await?;
            watched(&directory, &host, arguments, alone).await?;
            replace(&directory, &mut host).await?;
        }
        host.terminate()?;
        let stopping = Instant::now();
        let ended = host.end(PATIENCE).await?;
        ensure!(ended.code == Some(0), "{}", ended.output);
        println!("stopped after {:.1?}", stopping.elapsed());
    }
    Ok(())
}

/// Waits until every sink has an epoch of this start.
async fn ready(directory: &Directory, run: &str, host: &mut Host) -> anyhow::Result<()> {
    let epoch = if run == "cold" { 1 } else { 2 };
    let started = Instant::now();
    for (name, _, kv) in &directory.sinks {
        while kv.stored()?.is_none_or(|stored| stored.epoch < epoch) {
            ensure!(host.runs()?, "{}", host.output());
            ensure!(started.elapsed() < PATIENCE, "{name} has committed nothing");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(())
}

/// Memory so far, and processor time while nothing changes. Returns the share of one core.
async fn idle(host: &Host, arguments: &Arguments) -> anyhow::Result<f64> {
    let before = process::usage(host.id())?;
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    let after = process::usage(host.id())?;
    let cores = (after.cpu_seconds - before.cpu_seconds) / arguments.seconds as f64;
    println!(
        "idle: {:.0} MiB, {} KiB for each sink; {:.0} % of one core",
        crate::mib(after.peak_bytes),
        after.peak_bytes / 1024 / arguments.sinks as u64,
        100.0 * cores,
    );
    Ok(cores)
}

/// The same while Prometheus reads the metrics every second and a person has the page open. `alone` is
/// the share of one core without them.
async fn watched(
    directory: &Directory,
    host: &Host,
    arguments: &Arguments,
    alone: f64,
) -> anyhow::Result<()> {
    let root = directory.path("");
    let folder = root.parent().context("no folder")?.join("mz-wasm-sink");
    let socket = folder.join(format!("{}.sock", host.id()));
    let client = reqwest::Client::builder().unix_socket(socket).build()?;
    let mut page = client.get("http://localhost/api/v1/events").send().await?;
    let reading = tokio::spawn(async move { while let Ok(Some(_)) = page.chunk().await {} });
    let before = process::usage(host.id())?;
    let mut longest = Duration::ZERO;
    let mut size = 0;
    for _ in 0..arguments.seconds {
        let started = Instant::now();
        let answer = client.get("http://localhost/metrics").send().await?;
        size = answer.bytes().await?.len();
        longest = longest.max(started.elapsed());
        tokio::time::sleep(Duration::from_secs(1).saturating_sub(started.elapsed())).await;
    }
    reading.abort();
    let after = process::usage(host.id())?;
    let cores = (after.cpu_seconds - before.cpu_seconds) / arguments.seconds as f64;
    println!(
        "watched: /metrics has {:.1} MB and takes {longest:.0?} at most; {:.1} % of one core more",
        size as f64 / 1e6,
        100.0 * (cores - alone),
    );
    Ok(())
}

/// Replaces a component again and again, from the change of its file to the first commit of the new
/// worker.
async fn replace(directory: &Directory, host: &mut Host) -> anyhow::Result<()> {
    let (name, _, kv) = &directory.sinks[0];
    let component = directory.path(&format!("sinks/{name}.wasm"));
    let mut seconds = Vec::new();
    for _ in 0..REPLACED {
        let epoch = kv.stored()?.context("nothing is committed")?.epoch;
        std::fs::copy(directory.kv.component(), &component)?;
        let replaced = Instant::now();
        while kv.stored()?.is_none_or(|stored| stored.epoch == epoch) {
            ensure!(
                replaced.elapsed() < PATIENCE && host.runs()?,
                "{}",
                host.output()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        seconds.push(replaced.elapsed().as_secs_f64());
    }
    let seconds = Spread::of(&seconds, |seconds| *seconds);
    println!("replacing a component: {seconds:.1} s");
    Ok(())
}
