//! Loads a view far above Materialize's result limit of 1 GiB with default settings, while it
//! changes. A tenth of the size is loaded first, to show whether time is linear and memory constant.

use std::time::Instant;

use anyhow::Context;
use materialize_sim::{BenchOptions, Options, Server};

use super::{TABLE, Target};
use crate::{Built, mib};

/// How much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// The size of the view. PostgreSQL needs about as much disk.
    #[arg(long, default_value_t = 10.0)]
    gigabytes: f64,
    /// The dimensions of each row's vector; 0 for rows of 8 plain columns.
    #[arg(long, default_value_t = 1536)]
    dimensions: usize,
    /// Rows that are updated each second.
    #[arg(long, default_value_t = 100)]
    changes: u64,
    #[command(flatten)]
    built: Built,
}

/// Measures both sizes and prints a table.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    println!("    GB       rows  slices  snapshot s  catch-up s    s/GB  own CPU s  peak MiB");
    let small = load(arguments, arguments.gigabytes / 10.0).await?;
    let large = load(arguments, arguments.gigabytes).await?;
    println!(
        "\ntime per GB, large over small: {:.2} (aim: 1, within 300 MiB)",
        large / small
    );
    Ok(())
}

/// Returns the seconds per gigabyte.
async fn load(arguments: &Arguments, gigabytes: f64) -> anyhow::Result<f64> {
    let target = Target::start().await?;
    let server = Server::start(Options::default()).await?;
    let control = server.control();
    let table = BenchOptions {
        rows: 0,
        changes_per_second: arguments.changes,
        dimensions: arguments.dimensions,
    };
    let rows = (gigabytes * 1e9) as u64 / table.row_size();
    control.create_bench(TABLE, BenchOptions { rows, ..table })?;
    control.set_proved_key(TABLE, &[0])?;

    let mut sink = arguments
        .built
        .program()
        .sink(&server.url(), &target.url(), "")?;
    // Compiling the component does not count.
    while control.connections() == 0 {
        sink.process.check_running()?;
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let started = Instant::now();
    target.committed(&mut sink.process, 1).await?;
    let snapshot = started.elapsed().as_secs_f64();
    let present = control.frontier(TABLE)?.context("the table has ended")?;
    target.committed(&mut sink.process, present).await?;
    let seconds = started.elapsed().as_secs_f64();
    let usage = sink.process.usage()?;
    target.check_count(TABLE, rows).await?;

    let slices = control
        .statements()
        .iter()
        .filter(|sql| sql.contains("crc32"))
        .count();
    println!(
        "{gigabytes:>6.2} {rows:>10} {slices:>7} {snapshot:>11.1} {:>11.1} {:>7.1} {:>10.1} {:>9.0}",
        seconds - snapshot,
        seconds / gigabytes,
        usage.cpu_seconds,
        mib(usage.peak_bytes),
    );
    Ok(seconds / gigabytes)
}
