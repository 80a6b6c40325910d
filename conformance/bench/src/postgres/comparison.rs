//! Measures the latency of commits into PostgreSQL while the worker compares a large, changing view.

use std::time::Instant;

use anyhow::{Result, ensure};
use materialize_sim::{BenchOptions, Options, Server};

use super::probe::{PAUSE, Probe};
use super::probe_target::ProbeTarget;
use crate::mib;
use crate::program::Program;

const CHANGES_PER_SECOND: u64 = 1000;

/// The number of commits without a comparison.
const COMMITS: usize = 300;

/// Measures and prints.
pub async fn measure(program: &Program, rows: u64) -> Result<()> {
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
    let target = ProbeTarget::start("postgres").await?;
    let mut probe = Probe::load(&materialize, target, program).await?;

    let mut worker = probe.start(program, "").await?;
    let mut quiet = Vec::new();
    while quiet.len() < COMMITS {
        quiet.push(probe.commit(&mut worker).await?);
    }
    let quiet_peak = worker.usage()?.peak_bytes;
    worker.stop().await?;

    let mut worker = probe.start(program, "verify.interval = '24h'").await?;
    let started = Instant::now();
    let mut busy = Vec::new();
    let result = loop {
        busy.push(probe.commit(&mut worker).await?);
        if let Some(result) = probe.verification()? {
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
