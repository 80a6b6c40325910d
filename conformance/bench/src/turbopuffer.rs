//! Compares the turbopuffer sink with a loader in Python, and measures reading alone and the
//! latency of a commit.
//!
//! | what | beside | aim |
//! | --- | --- | --- |
//! | rows per second, 8 columns | `python/loader.py`: one process, unconditional upserts | 3 times it |
//! | the same with 2 texts and a vector of 768 numbers | the same | 8 times it |
//! | both with typed values | the same | the same |
//! | with `--distant`, only those, with network delay and slow writes | the same, as distant | twice it |
//! | with `--distant`, also [rows with embeddings](crate::embeddings) | | |
//! | reading a snapshot through the host | the bytes of a bare COPY | 0.7 of it |
//! | from a commit in Materialize to the commit in the target | | below 20 ms |
//! | with `--namespaces`, only this: interleaved rows of so many tenants | one namespace | 0.5 of it |

use std::path::PathBuf;

use crate::contender::{Contender, Run, Table};
use crate::embeddings::{self, Workload};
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
    #[command(flatten)]
    embeddings: embeddings::Arguments,
    /// Rounds, in which all take turns; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    #[command(flatten)]
    built: Built,
    /// A Python with psycopg and turbopuffer.
    #[arg(long, hide = true)]
    python: PathBuf,
}

/// Measures everything and prints it.
pub async fn measure(arguments: &Arguments) -> anyhow::Result<()> {
    let sink = || Contender::wasm(&arguments.built.binaries, &arguments.built.component);
    // Compiles the component, if it is not in the cache yet.
    sink().run(&arguments.built.binaries, 1).await?;
    if let Some(count) = arguments.namespaces {
        return measure_tenants(arguments, &sink(), count).await;
    }
    if arguments.distant {
        embeddings::measure(&arguments.embeddings, &arguments.built, &arguments.python).await?;
        if !arguments.embeddings.workloads.contains(&Workload::Rows) {
            return Ok(());
        }
    }
    let mut typed = sink();
    typed.is_typed = true;
    let mut contenders = [sink(), typed, Contender::loader(&arguments.python)];
    for contender in &mut contenders {
        contender.is_distant = arguments.distant;
    }
    for (table, rows, aim) in [
        (Table::Plain, arguments.rows, 3.0),
        (Table::Vectors, arguments.vector_rows, 8.0),
    ] {
        let mut runs = [Vec::new(), Vec::new(), Vec::new()];
        for round in 1..=arguments.rounds {
            eprintln!("round {round}/{}: {table:?}, {rows} rows", arguments.rounds);
            for (contender, runs) in contenders.iter().zip(&mut runs) {
                let run = contender.run_table(&arguments.built.binaries, rows, table);
                runs.push(run.await?);
            }
        }
        let medians = runs.map(|runs| median_of(runs, |run| run.seconds));
        print(table, medians, if arguments.distant { 2.0 } else { aim });
    }
    if arguments.distant {
        return Ok(());
    }
    let mut rounds = Vec::new();
    for _ in 0..arguments.rounds {
        rounds.push(drain::measure(&arguments.built.binaries, arguments.rows).await?);
    }
    let drained = median_of(rounds, |drained| drained.host / drained.copy);
    let ratio = drained.host / drained.copy;
    println!(
        "\nreading alone: {:.0} rows/s through the host, {:.0} rows/s as a bare COPY: {ratio:.2} (aim 0.7)",
        drained.host, drained.copy,
    );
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
    let mut runs = [Vec::new(), Vec::new()];
    for _ in 0..arguments.rounds {
        for (is_routed, runs) in [false, true].into_iter().zip(&mut runs) {
            let table = Table::Tenants { count, is_routed };
            runs.push(
                wasm.run_table(&arguments.built.binaries, arguments.rows, table)
                    .await?,
            );
        }
    }
    let [single, routed] = runs.map(|runs| median_of(runs, |run| run.seconds));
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

fn print(table: Table, [text, typed, python]: [Run; 3], aim: f64) {
    let ratio = |run: Run| run.rows_per_second() / python.rows_per_second();
    println!(
        "\n{table:?}: {:.2} times the loader in Python, {:.2} with typed values (aim {aim})",
        ratio(text),
        ratio(typed)
    );
    println!(
        "{:<8} {:>10} {:>10} {:>9} {:>12} {:>11} {:>9} {:>15}",
        "", "rows", "rows/s", "requests", "MiB each", "own CPU s", "peak MiB", "servers' CPU s"
    );
    for (name, run) in [("text", text), ("typed", typed), ("python", python)] {
        let written = run.written;
        println!(
            "{name:<8} {:>10} {:>10.0} {:>9} {:>12.2} {:>11.2} {:>9.0} {:>15}",
            run.rows,
            run.rows_per_second(),
            written.requests,
            mib(written.bytes) / written.requests.max(1) as f64,
            run.cpu_seconds,
            mib(run.peak_bytes),
            format!("{:.2} + {:.2}", run.materialize_cpu, run.turbopuffer_cpu),
        );
    }
}
