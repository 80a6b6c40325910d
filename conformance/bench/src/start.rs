//! Measures how long a start takes: from the start of the process to the first FETCH that it sends.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use materialize_sim::{BenchOptions, Options, Server};

use crate::process::Process;

/// The number of measured starts. One more start fills the cache of compiled components first.
const STARTS: usize = 9;

/// The median of several starts with a warm cache, in seconds.
pub async fn median(mut start: impl AsyncFnMut() -> anyhow::Result<f64>) -> anyhow::Result<f64> {
    start().await?;
    let mut seconds = Vec::new();
    for _ in 0..STARTS {
        seconds.push(start().await?);
    }
    Ok(crate::median_of(seconds, |seconds| *seconds))
}

/// Returns the time of one start, in seconds. `config` makes the configuration for the URL of a
/// Materialize.
pub async fn first_fetch(
    binaries: &Path,
    component: &Path,
    configuration: impl Fn(&str) -> String,
) -> anyhow::Result<f64> {
    let materialize = Server::start(Options::default()).await?;
    let control = materialize.control();
    control.create_bench(
        "bench",
        BenchOptions {
            rows: 1,
            ..BenchOptions::default()
        },
    )?;
    control.set_proved_key("bench", &[0])?;
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("bench.toml");
    std::fs::write(&config, configuration(&materialize.url()))?;
    let started = Instant::now();
    let mut process = program(binaries, component, &config)?;
    loop {
        if control
            .statements()
            .iter()
            .any(|sql| sql.starts_with("FETCH"))
        {
            return Ok(started.elapsed().as_secs_f64());
        }
        process.check_running()?;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Starts `mz-wasm-sink run`.
pub fn program(binaries: &Path, component: &Path, config: &Path) -> anyhow::Result<Process> {
    Process::start(&mut command(binaries, component, config))
}

/// Prepares `mz-wasm-sink run`.
pub fn command(binaries: &Path, component: &Path, config: &Path) -> Command {
    let mut command = Command::new(binaries.join("mz-wasm-sink"));
    command
        .args(["run", "--progress", "none"])
        .arg(component)
        .arg("--config")
        .arg(config)
        .env("API_KEY", "bench-key")
        .env("RUST_LOG", "warn");
    command
}
