//! Measures a leased sink: its first snapshot, and the deletes in a shared target, each of which is
//! looked up in the ledger.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Result;
use materialize_sim::{Options, Server};

use crate::blind_store::BlindStore;
use crate::postgres::TABLE;
use crate::postgres::source::{create_table, row};
use crate::process::Process;
use crate::program::{Lineup, Program};
use crate::{Built, median_of};

/// The number of deletes in one batch, and the number of such batches.
const DELETES: u64 = 100;
const BATCHES: u64 = 50;

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns, at least 5,000. Several sizes show whether deletes get slower.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000")]
    rows: Vec<u64>,
    /// The value of target.other_rows.
    #[arg(long, default_value = "keep", value_parser = ["keep", "replace"])]
    other_rows: String,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
}

struct Run {
    snapshot_seconds: f64,
    snapshot_cpu_seconds: f64,
    /// The host's CPU time for one batch of deletes.
    deletes_cpu_ms: f64,
}

/// Measures and prints.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let Built {
        binaries,
        component,
    } = &arguments.built;
    let own = Program::own(binaries, component);
    let programs = arguments.lineup.programs(own, component);
    for program in &programs {
        // Compiles the component, if it is not in the cache yet.
        run(arguments, program, DELETES * BATCHES).await?;
    }
    println!(
        "{:<40}      rows  snapshot s  its CPU s  CPU ms for {DELETES} deletes",
        ""
    );
    for rows in &arguments.rows {
        let measure = async |program: &Program| run(arguments, program, *rows).await;
        let rounds = arguments.lineup.take_turns(&programs, measure).await?;
        for (program, rounds) in programs.iter().zip(rounds) {
            let run = median_of(rounds, |run| run.snapshot_seconds);
            println!(
                "{:<40} {rows:>9} {:>11.2} {:>10.2} {:>23.1}",
                program.name, run.snapshot_seconds, run.snapshot_cpu_seconds, run.deletes_cpu_ms
            );
        }
    }
    Ok(())
}

async fn run(arguments: &Arguments, program: &Program, rows: u64) -> Result<Run> {
    let options = Options {
        tick: Duration::from_millis(50),
        ..Options::default()
    };
    let materialize = Server::start(options).await?;
    let control = materialize.control();
    create_table(&control, rows)?;
    control.set_proved_key(TABLE, &[0])?;
    let store = BlindStore::start().await?;
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("mz-wasm-sink.toml");
    let settings = format!(
        "version = 2\nsink_id = 'bench'\nmaterialize.url = '{}'\nsource.object = '{TABLE}'
checkpoint.store = 'file:checkpoint'\ncommit.interval = '0s'\ntarget.other_rows = '{}'
grants.http = ['{url}']\nsink.url = '{url}'\n",
        materialize.url(),
        arguments.other_rows,
        url = store.url(),
    );
    std::fs::write(&config, settings)?;

    let started = Instant::now();
    let mut once = program.command(&["run", "--once", "--progress", "none"], &config);
    let snapshot = Process::start(once.stdout(Stdio::null()))?
        .finished()
        .await?;
    let snapshot_seconds = started.elapsed().as_secs_f64();

    let mut worker = Process::start(&mut program.run(&config))?;
    let mut before = 0.0;
    for batch in 0..BATCHES {
        let requests = store.events();
        let ids = (0..DELETES).map(|index| index * (rows / DELETES) + batch);
        control.apply(TABLE, ids.map(|id| (row(id, 0), -1)).collect())?;
        while store.events() == requests {
            worker.check_running()?;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        // The first batch includes the worker's start.
        if batch == 0 {
            before = worker.usage()?.cpu_seconds;
        }
    }
    Ok(Run {
        snapshot_seconds,
        snapshot_cpu_seconds: snapshot.cpu_seconds,
        deletes_cpu_ms: (worker.usage()?.cpu_seconds - before) * 1000.0 / (BATCHES - 1) as f64,
    })
}
