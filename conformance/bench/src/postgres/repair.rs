//! Measures how long delivery pauses while a worker repairs a few rows of a large table, and every
//! catalog query is slow.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use materialize_sim::{Options, Server};

use super::probe::{PAUSE, Probe};
use super::probe_target::ProbeTarget;
use super::source::create_table;
use crate::median_of;
use crate::program::{Lineup, Program};

const DAMAGED_ROWS: u64 = 10;

/// A repair that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(600);

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the table.
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,
    /// The delay of each catalog query, in milliseconds.
    #[arg(long, default_value_t = 2000)]
    catalog_delay: u64,
    #[command(flatten)]
    lineup: Lineup,
    /// The built-in sink.
    #[arg(long, default_value = "postgres", value_parser = ["postgres", "redis"])]
    sink: String,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
}

struct Repair {
    /// The longest gap between two commits, during the comparisons and the repair.
    pause_ms: f64,
    /// From the worker's first commit until delivery has resumed.
    seconds: f64,
}

/// Measures and prints.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let own = Program::own(&arguments.binaries, arguments.sink.as_ref());
    let programs = arguments.lineup.programs(own, &arguments.sink);
    let rounds = arguments
        .lineup
        .take_turns(&programs, async |program| repair(arguments, program).await);
    let rounds = rounds.await?;
    println!(
        "repair of {DAMAGED_ROWS} of {} rows, with {} ms for each catalog query (aim: a pause below 1000 ms)",
        arguments.rows, arguments.catalog_delay
    );
    println!("{:<40} pause ms  found and repaired after s", "");
    for (program, rounds) in programs.iter().zip(rounds) {
        let Repair { pause_ms, seconds } = median_of(rounds, |repair| repair.pause_ms);
        println!("{:<40} {pause_ms:>8.0} {seconds:>27.1}", program.name);
    }
    Ok(())
}

async fn repair(arguments: &Arguments, program: &Program) -> Result<Repair> {
    // A commit of the probe also waits for the frontier of the large table.
    let options = Options {
        tick: PAUSE,
        ..Options::default()
    };
    let materialize = Server::start(options).await?;
    let control = materialize.control();
    create_table(&control, arguments.rows)?;
    let target = ProbeTarget::start(&arguments.sink).await?;
    let mut probe = Probe::load(&materialize, target, program).await?;
    let ids = Vec::from_iter((0..DAMAGED_ROWS).map(|at| at * arguments.rows / DAMAGED_ROWS));
    for id in &ids {
        probe.target.damage(*id).await?;
    }

    let settings = "verify = { interval = '24h', repair = true }";
    let mut worker = probe.start(program, settings).await?;
    control.delay_catalog(Duration::from_millis(arguments.catalog_delay));
    let started = Instant::now();
    let mut committed_at = started;
    let mut longest_gap = Duration::ZERO;
    let mut is_repaired = false;
    loop {
        probe.commit(&mut worker).await?;
        let gap = std::mem::replace(&mut committed_at, Instant::now()).elapsed();
        longest_gap = longest_gap.max(gap);
        // Stop one commit after the repair is seen, because that commit waits for the resume.
        if is_repaired {
            break;
        }
        is_repaired = !probe.target.is_damaged(ids[0]).await?;
        ensure!(
            started.elapsed() < TIMEOUT,
            "the rows were not repaired: {:?}",
            probe.verification()?
        );
    }
    for id in ids {
        ensure!(
            !probe.target.is_damaged(id).await?,
            "row {id} is still damaged"
        );
    }
    Ok(Repair {
        pause_ms: longest_gap.as_secs_f64() * 1000.0,
        seconds: started.elapsed().as_secs_f64(),
    })
}
