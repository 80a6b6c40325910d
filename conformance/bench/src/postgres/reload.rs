//! Measures a reload that duplicates every key: new rows are inserted, and then the old ones deleted.
//!
//! Each time starts once the simulator has applied the change, so it leaves out the server's dataflow.
//! In a profile of the delete, the JSON of the dead letters, allocation, the key watch's hash tables and
//! the kernel each take less than a tenth of the time.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use materialize_sim::{Options, Server};

use super::source::{COLUMNS, create_table, row};
use super::{Run, TABLE, Target, Watch};
use crate::process::own_cpu_seconds;
use crate::program::{Lineup, Program};
use crate::spread::Spread;
use crate::{Built, median_of, mib};

/// The name of each step, with the version and the multiplicity of the rows that it changes.
const STEPS: [(&str, Option<(u64, i64)>); 3] = [
    ("snapshot", None),
    ("insert the new rows", Some((1, 1))),
    ("delete the old rows", Some((0, -1))),
];

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the table.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
}

#[derive(Clone, Copy)]
struct Step {
    run: Run,
    simulator_cpu_seconds: f64,
    scans: usize,
    peak_bytes: u64,
}

/// Measures a snapshot and both steps of a reload, and prints a table for each build.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let target = Target::start().await?;
    let rows = arguments.rows;
    let programs = arguments.built.programs(&arguments.lineup);
    let rounds = arguments.lineup.take_turns(&programs, async |program| {
        reload(program, &target, rows).await
    });
    let rounds = rounds.await?;
    let baselines = arguments
        .lineup
        .take_turns(&[()], async |()| copy_and_update(&target, rows).await);
    let baseline = median_of(baselines.await?.remove(0), |run| run.seconds);
    println!("reload of {rows} rows with 8 columns and an integer key");
    println!(
        "baseline, COPY into a temporary table and UPDATE ... FROM: {:.2} s, {:.2} server CPU s",
        baseline.seconds, baseline.server_cpu_seconds
    );
    for (program, rounds) in programs.iter().zip(rounds) {
        println!("\n{}", program.name);
        println!(
            "{:<20}            seconds  own CPU s  server CPU s  simulator CPU s  scans  peak MiB",
            ""
        );
        let median = |at: usize| {
            let steps = rounds.iter().map(|steps| steps[at]);
            median_of(steps.collect(), |step| step.run.seconds)
        };
        for (at, (name, _)) in STEPS.iter().enumerate() {
            let step = median(at);
            println!(
                "{name:<20} {:18.2} {:>10.2} {:>13.2} {:>16.2} {:>6} {:>9.0}",
                Spread::of(&rounds, |steps| steps[at].run.seconds),
                step.run.cpu_seconds,
                step.run.server_cpu_seconds,
                step.simulator_cpu_seconds,
                step.scans,
                mib(step.peak_bytes),
            );
        }
        // The simulator partly runs beside the others, so the first ratio is a lower bound.
        let last = median(STEPS.len() - 1);
        println!(
            "the delete over the baseline (aim 1.5): {:.2} less the simulator's CPU time, {:.2} as \
             the CPU time of host and server",
            (last.run.seconds - last.simulator_cpu_seconds) / baseline.seconds,
            (last.run.cpu_seconds + last.run.server_cpu_seconds) / baseline.seconds,
        );
    }
    Ok(())
}

async fn reload(program: &Program, target: &Target, rows: u64) -> Result<Vec<Step>> {
    target.drop_tables().await?;
    target.settle().await?;
    let server = Server::start(Options::default()).await?;
    let control = server.control();
    let mut time = create_table(&control, rows)?;
    let mut sink = program.sink(&server.url(), &target.url(), "")?;
    // Neither compiling the component nor hydrating the key watch counts.
    let is_snapshot = |sql: &String| sql.contains("ENVELOPE UPSERT");
    while !control.statements().iter().any(is_snapshot) {
        sink.process.check_running()?;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let scans = || {
        let statements = control.statements().into_iter();
        statements
            .filter(|sql| sql.starts_with("SELECT * "))
            .count()
    };
    let mut steps = Vec::new();
    for (_, change) in STEPS {
        if let Some((version, diff)) = change {
            target.settle().await?;
            let changes = (0..rows).map(|id| (row(id, version), diff));
            time = control.apply(TABLE, changes.collect())?;
        }
        let before = sink.process.usage()?;
        let simulator = own_cpu_seconds()?;
        let earlier_scans = scans();
        let watch = Watch::start(target)?;
        target.committed(&mut sink.process, time + 1).await?;
        let after = sink.process.usage()?;
        steps.push(Step {
            run: watch.stop(after.cpu_seconds - before.cpu_seconds)?,
            simulator_cpu_seconds: own_cpu_seconds()? - simulator,
            scans: scans() - earlier_scans,
            peak_bytes: after.peak_bytes,
        });
    }
    check_reloaded(target, rows).await?;
    Ok(steps)
}

/// Measures how a script would replace all rows, if it had them in the text format of COPY.
async fn copy_and_update(target: &Target, rows: u64) -> Result<Run> {
    let text = |version| {
        let line = |id| Vec::from_iter(row(id, version).into_iter().flatten()).join("\t") + "\n";
        Bytes::from((0..rows).map(line).collect::<String>())
    };
    target.restore(TABLE, &text(0)).await?;
    let new_rows = text(1);
    let set = COLUMNS.map(|(name, _)| format!("{name} = n.{name}"))[1..].join(", ");
    let watch = Watch::start(target)?;
    let create = format!("BEGIN; CREATE TEMPORARY TABLE n (LIKE {TABLE}) ON COMMIT DROP");
    target.run(&create).await?;
    target.copy_in("COPY n FROM STDIN", &new_rows).await?;
    let update = format!("UPDATE {TABLE} AS t SET {set} FROM n WHERE t.id = n.id; COMMIT");
    target.run(&update).await?;
    let run = watch.stop(0.0)?;
    check_reloaded(target, rows).await?;
    Ok(run)
}

async fn check_reloaded(target: &Target, rows: u64) -> Result<()> {
    target.check_count(TABLE, rows).await?;
    let old = format!("COPY (SELECT id FROM {TABLE} WHERE note NOT LIKE '%v1') TO STDOUT");
    ensure!(target.copy_out(&old).await?.is_empty(), "old rows are left");
    Ok(())
}
