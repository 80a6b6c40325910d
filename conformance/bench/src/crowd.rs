//! The time from a closed timestamp to its commit, for one sink among many busy ones in a process.
//!
//! The measured sink has a simulated Materialize of its own, because every write to a simulator wakes all
//! of its subscriptions. Its servers also have their own thread, so that a sample does not include their wait
//! behind the simulators of the other sinks.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use e2e::{Directory, Kv, World};
use tokio::runtime::Builder;

use crate::program::{Lineup, Program};
use crate::spread::Spread;
use crate::{mib, process};

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Other sinks in the process. Each commits once a second.
    #[arg(long, default_value_t = 1000)]
    sinks: usize,
    /// Changes whose latency is measured in each round.
    #[arg(long, default_value_t = 1000)]
    samples: usize,
    /// Let Materialize prove no keys, so that each sink has a second subscription to watch its key.
    #[arg(long)]
    watch_keys: bool,
    #[command(flatten)]
    lineup: Lineup,
}

const TABLES: usize = 20;

/// Not a divisor of a second, so that the samples meet every phase of the other sinks.
const PAUSE: Duration = Duration::from_millis(23);

/// How often the target is checked, which is the resolution of a sample.
const POLL: Duration = Duration::from_micros(200);

/// After their first commit, sinks still write their records and count their dead letters.
const SETTLE: Duration = Duration::from_secs(3);

const PATIENCE: Duration = Duration::from_secs(60);

struct Run {
    commits_per_second: f64,
    cores: f64,
    peak_bytes: u64,
    /// In milliseconds.
    latencies: Vec<f64>,
}

/// Measures, and prints the result.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let programs = arguments.lineup.servers()?;
    let runs = arguments
        .lineup
        .take_turns(&programs, async |program| run(arguments, program).await);
    let runs = runs.await?;
    println!(
        "beside {} sinks (aims: 0.6 ms of CPU time for each commit, and a p99 of 25 ms)",
        arguments.sinks
    );
    for (program, runs) in programs.iter().zip(runs) {
        let all = Vec::from_iter(runs.iter().flat_map(|run| run.latencies.clone()));
        println!(
            "{}: {} commits/s, {:.2} ms of CPU time for each, peak {} MiB\n  \
             p50 {:.1} ms, p99 {:.1} ms; p99 of all {} samples {:.1} ms",
            program.name,
            Spread::of(&runs, |run| run.commits_per_second),
            Spread::of(&runs, |run| 1e3 * run.cores / run.commits_per_second),
            Spread::of(&runs, |run| mib(run.peak_bytes)),
            Spread::of(&runs, |run| percentile(&run.latencies, 50)),
            Spread::of(&runs, |run| percentile(&run.latencies, 99)),
            all.len(),
            percentile(&all, 99),
        );
    }
    Ok(())
}

fn percentile(samples: &[f64], percent: usize) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() * percent / 100]
}

async fn run(arguments: &Arguments, program: &Program) -> anyhow::Result<Run> {
    let world = || {
        World::ticking(materialize_sim::Options {
            tick: Duration::from_secs(1),
            ..materialize_sim::Options::default()
        })
    };
    let kv = Kv::with(world().await?, "kv-rust").await?;
    let directory = Directory::with(kv, arguments.sinks.div_ceil(2), TABLES).await?;
    directory.commit_every("1s")?;
    let prove_key = |world: &World, table: &str| -> anyhow::Result<()> {
        if !arguments.watch_keys {
            world
                .control()
                .context("no simulator")?
                .set_proved_key(table, &[0])?;
        }
        Ok(())
    };
    for (name, table, _) in &directory.sinks {
        prove_key(&directory.kv.world, &table.name)?;
        let file = format!("sinks/{name}.toml");
        let settings = std::fs::read_to_string(directory.path(&file))?;
        directory.write(&file, &format!("version = 2\n{settings}"))?;
    }

    let servers = Builder::new_current_thread().enable_all().build()?;
    let probe = servers.spawn(async move { Kv::with(world().await?, "kv-rust").await });
    let (_running, ended) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || servers.block_on(ended));
    let probe = probe.await??;
    let table = probe.world.table(&[("k", "int"), ("v", "text")]).await?;
    prove_key(&probe.world, &table.name)?;
    let url = probe.world.url();
    let store = probe.server.url();
    let tenant = format!(
        "objects = ['materialize.public.*']\nmaterialize.url = '{url}'\ngrants.http = ['{store}']"
    );
    let sink = format!(
        "version = 2\nsource = {{ object = 'materialize.public.{}', key = ['k'] }}\n\
         sink = {{ url = '{store}', store = 'probe' }}",
        table.name
    );
    directory.write("tenants/probe.toml", &tenant)?;
    directory.write("sinks/probe/s.toml", &sink)?;
    std::fs::copy(probe.component(), directory.path("sinks/probe/s.wasm"))?;
    let probe = probe.other("probe");

    let mut host = program.serve(&directory.path(""))?;
    for kv in directory.sinks.iter().map(|sink| &sink.2).chain([&probe]) {
        kv.committed(0, &mut host).await?;
    }
    tokio::time::sleep(SETTLE).await;
    let control = probe.world.control().context("no simulator")?;
    let commits = || -> u64 {
        let stores = directory.kv.server.all();
        stores.values().map(|store| store.version).sum()
    };
    let before = (commits(), process::usage(host.id())?);
    let started = Instant::now();
    let mut latencies = Vec::new();
    for sample in 0..arguments.samples {
        tokio::time::sleep(PAUSE).await;
        let row = |n: usize| vec![Some("1".to_owned()), Some(n.to_string())];
        let old = sample.checked_sub(1).map(|n| (row(n), -1));
        let closed = Instant::now();
        let time = control.apply(
            &table.name,
            old.into_iter().chain([(row(sample), 1)]).collect(),
        )?;
        tokio::task::block_in_place(|| {
            while probe.stored()?.is_none_or(|stored| stored.frontier <= time) {
                ensure!(closed.elapsed() < PATIENCE, "{}", host.output());
                std::thread::sleep(POLL);
            }
            Ok(())
        })?;
        latencies.push(closed.elapsed().as_secs_f64() * 1e3);
    }
    let seconds = started.elapsed().as_secs_f64();
    let usage = process::usage(host.id())?;
    Ok(Run {
        commits_per_second: (commits() - before.0) as f64 / seconds,
        cores: (usage.cpu_seconds - before.1.cpu_seconds) / seconds,
        peak_bytes: usage.peak_bytes,
        latencies,
    })
}
