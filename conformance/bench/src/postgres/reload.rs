//! Measures a reload that duplicates every key: new rows are inserted, and then the old ones deleted.
//!
//! Each time starts once the simulator has applied the change, so it leaves out the server's dataflow.

use std::time::{Duration, Instant};

use anyhow::ensure;
use materialize_sim::{Column, Options, Server};

use super::source::{COLUMNS, row};
use super::{TABLE, Target};
use crate::{Built, mib};

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of the table.
    #[arg(long, default_value_t = 500_000)]
    rows: u64,
    #[command(flatten)]
    built: Built,
}

/// Measures a snapshot and both steps of a reload, and prints a table.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let target = Target::start().await?;
    let server = Server::start(Options::default()).await?;
    let (control, rows) = (server.control(), arguments.rows);
    let columns = COLUMNS.map(|(name, sql_type)| Column::new(name, sql_type));
    let columns = columns.into_iter().collect::<Result<_, _>>()?;
    control.create_table(TABLE, columns, Some(3_600_000))?;
    let apply = |version, diff| {
        let changes = (0..rows).map(|id| (row(id, version), diff));
        control.apply(TABLE, changes.collect())
    };
    let loaded = apply(0, 1)?;

    let mut sink = arguments
        .built
        .sink(&server.url(), &target.url(), "version = 2")?;
    // Neither compiling the component nor hydrating the key watch counts.
    let is_snapshot = |sql: &String| sql.contains("ENVELOPE UPSERT");
    while !control.statements().iter().any(is_snapshot) {
        sink.process.check_running()?;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    println!("reload of {rows} rows with 8 columns and an integer key");
    println!(
        "{:<20} {:>9} {:>11} {:>10} {:>6}",
        "", "seconds", "/ snapshot", "own CPU s", "scans"
    );
    let (mut snapshot, mut cpu_seconds, mut scans) = (None, sink.process.usage()?.cpu_seconds, 0);
    for (step, change) in [
        ("snapshot", None),
        ("insert the new rows", Some((1, 1))),
        ("delete the old rows", Some((0, -1))),
    ] {
        let time = change.map_or(Ok(loaded), |(version, diff)| apply(version, diff))?;
        let started = Instant::now();
        target.committed(&mut sink.process, time + 1).await?;
        let seconds = started.elapsed().as_secs_f64();
        let used = sink.process.usage()?.cpu_seconds;
        let statements = control.statements();
        let all_scans = statements
            .iter()
            .filter(|sql| sql.starts_with("SELECT * "))
            .count();
        println!(
            "{step:<20} {seconds:>9.2} {:>11.2} {:>10.2} {:>6}",
            seconds / *snapshot.get_or_insert(seconds),
            used - std::mem::replace(&mut cpu_seconds, used),
            all_scans - std::mem::replace(&mut scans, all_scans),
        );
    }
    target.check_count(TABLE, rows).await?;
    let old = format!("COPY (SELECT id FROM {TABLE} WHERE note NOT LIKE '%v1') TO STDOUT");
    ensure!(target.copy_out(&old).await?.is_empty(), "old rows are left");
    println!(
        "\naim: the delete takes at most 3 times the snapshot; peak memory: {:.0} MiB",
        mib(sink.process.usage()?.peak_bytes)
    );
    Ok(())
}
