//! Compares the turbopuffer sink with a loader in Python, and measures reading alone and the
//! latency of a commit.
//!
//! | what | beside | aim |
//! | --- | --- | --- |
//! | rows per second, 8 columns | `python/loader.py`: one process, unconditional upserts | 3 times it |
//! | the same with 2 texts and a vector of 768 numbers | the same | 7 times it |
//! | both with typed values | the same | the same |
//! | with `--distant`, only those, with network delay and slow writes | the same, as distant | twice it |
//! | with `--distant`, also [rows with embeddings](crate::embeddings) | | |
//! | reading a snapshot through the host | the bytes of a bare COPY | 0.8 of it |
//! | from a commit in Materialize to the commit in the target | | below 20 ms |
//! | with `--namespaces`, only this: interleaved rows of so many tenants | one namespace | 0.5 of it |

use std::path::PathBuf;

use crate::contender::{Contender, Run, Table};
use crate::embeddings::{self, Workload};
use crate::program::Lineup;
use crate::spread::Spread;
use crate::{Built, drain, latency, median_of, mib};

/// Where things are, and how much to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rows of 8 columns.
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,
    /// Rows with a vector.
    #[arg(long, default_value_t = 50_000)]
    vector_rows: u64,
    /// Only compare a namespace for each of so many tenants with one for all.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    namespaces: Option<u64>,
    /// Add 20 ms of round trip to both servers, and 200 ms to each write. Also measure embeddings at the
    /// services' published latency.
    #[arg(long, conflicts_with = "namespaces")]
    distant: bool,
    /// Measure only these parts.
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["plain", "vectors", "reading", "latency"])]
    only: Vec<Part>,
    #[command(flatten)]
    embeddings: embeddings::Arguments,
    #[command(flatten)]
    lineup: Lineup,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg and turbopuffer.
    #[arg(long, hide = true)]
    python: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Plain,
    Vectors,
    Reading,
    Latency,
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let built = &arguments.built;
    let lineup = &arguments.lineup;
    let programs = lineup.programs(built.program(), "turbopuffer");
    for program in &programs {
        // Compiles the component, if it is not in the cache yet.
        Contender::wasm(program).run(&built.binaries, 1).await?;
    }
    if let Some(count) = arguments.namespaces {
        return measure_tenants(arguments, &Contender::wasm(&programs[0]), count).await;
    }
    if arguments.distant {
        embeddings::measure(&arguments.embeddings, &arguments.built, &arguments.python).await?;
        if !arguments.embeddings.workloads.contains(&Workload::Rows) {
            return Ok(());
        }
    }
    let mut typed = Contender::wasm(&programs[0]);
    typed.is_typed = true;
    let builds = programs.iter();
    let builds = builds.map(|program| (&*program.name, Contender::wasm(program)));
    let others = [
        ("this build, typed values", typed),
        ("the loader in Python", Contender::loader(&arguments.python)),
    ];
    let mut contenders = Vec::from_iter(builds.chain(others));
    for (_, contender) in &mut contenders {
        contender.is_distant = arguments.distant;
    }
    for (part, table, rows, aim) in [
        (Part::Plain, Table::Plain, arguments.rows, 3.0),
        (Part::Vectors, Table::Vectors, arguments.vector_rows, 7.0),
    ] {
        if arguments.only.contains(&part) {
            let runs = lineup.take_turns(&contenders, async |(_, contender)| {
                contender.run_table(&built.binaries, rows, table).await
            });
            let aim = if arguments.distant { 2.0 } else { aim };
            let title = format!("{table:?}, {rows} rows (aim {aim})");
            print(&title, &contenders, &runs.await?);
        }
    }
    if arguments.distant {
        return Ok(());
    }
    if arguments.only.contains(&Part::Reading) {
        drain::measure(built, lineup, arguments.rows).await?;
    }
    if !arguments.only.contains(&Part::Latency) {
        return Ok(());
    }
    let latency = latency::measure(&arguments.built.binaries, &arguments.built.component).await?;
    let ms = |time: std::time::Duration| time.as_secs_f64() * 1000.0;
    println!(
        "\nfrom commit to commit: p50 {:.1} ms, p99 {:.1} ms (aim 20 ms)",
        ms(latency.p50),
        ms(latency.p99),
    );
    Ok(())
}

async fn measure_tenants(
    arguments: &Arguments,
    wasm: &Contender,
    count: u64,
) -> anyhow::Result<()> {
    let tables = [false, true].map(|is_routed| Table::Tenants { count, is_routed });
    let runs = arguments.lineup.take_turns(&tables, async |table| {
        wasm.run_table(&arguments.built.binaries, arguments.rows, *table)
            .await
    });
    let runs = runs.await?;
    let [single, routed] = [0, 1].map(|at| median_of(runs[at].clone(), |run| run.seconds));
    println!(
        "{count} namespaces: {:.0} rows/s, {:.2} of one namespace (aim 0.5)\n\
         {:.1} writes for each namespace (aim: below 10), peak {:.0} MiB (aim 400)",
        routed.rows_per_second(),
        routed.rows_per_second() / single.rows_per_second(),
        routed.written.requests as f64 / count as f64,
        mib(routed.peak_bytes),
    );
    Ok(())
}

/// Prints a table. The last contender is the baseline.
fn print(title: &str, contenders: &[(&str, Contender)], runs: &[Vec<Run>]) {
    println!(
        "\n{title:<32} {:>24} {:>18} {:>18} {:>9} {:>9} {:>9} {:>15}",
        "rows/s", "ratio", "own CPU s", "requests", "MiB each", "peak MiB", "servers' CPU s"
    );
    for ((name, _), own) in contenders.iter().zip(runs) {
        let median = median_of(own.clone(), |run| run.seconds);
        let written = median.written;
        println!(
            "{name:<32} {:24} {:18.2} {:18.2} {:>9} {:>9.2} {:>9.0} {:>15}",
            Spread::of(own, Run::rows_per_second),
            Spread::of_ratio(own, &runs[runs.len() - 1], Run::rows_per_second),
            Spread::of(own, |run| run.cpu_seconds),
            written.requests,
            mib(written.bytes) / written.requests.max(1) as f64,
            mib(median.peak_bytes),
            format!(
                "{:.2} + {:.2}",
                median.materialize_cpu, median.turbopuffer_cpu
            ),
        );
    }
}
