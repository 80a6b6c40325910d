//! Runs hostile components one after another and shows what each has used, or gives randomly
//! generated components to the program.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand};
use futures::{StreamExt, stream};
use hostile::{Arena, Latency, Percentiles, anything, busy, cases, neighbours};

/// Attacks the real program with components.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run the hostile components, and check the expected result of each.
    Guests {
        /// Only these, by file name.
        only: Vec<String>,
    },
    /// Run the hostile components beside good sinks in one process, and compare how long these need
    /// for a commit.
    Neighbours {
        /// Good sinks of each of two tenants.
        #[arg(long, default_value_t = 5)]
        sinks: usize,
        /// Commits of each sink, alone and beside the others.
        #[arg(long, default_value_t = 20)]
        rounds: usize,
    },
    /// Compare how long many good sinks need for a commit, alone and beside components that compute
    /// without an end.
    Busy {
        /// Good sinks of two tenants.
        #[arg(long, default_value_t = 100)]
        sinks: usize,
        /// The others, each of a tenant of its own.
        #[arg(long, default_value_t = 5)]
        hostile: usize,
        /// Changes of all tables, alone and beside the others.
        #[arg(long, default_value_t = 30)]
        rounds: usize,
    },
    /// Give randomly generated components to `inspect`, `check` and `run`.
    Anything {
        /// The number of sinks with a few random changes.
        #[arg(long, default_value_t = 10_000)]
        changed: u64,
        /// The number of sinks with randomly generated code.
        #[arg(long, default_value_t = 1_000)]
        made_up: u64,
        /// The first seed for both kinds.
        #[arg(long, default_value_t = 0)]
        first: u64,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let result = match Arguments::parse().task {
        Task::Guests { only } => guests(&only).await,
        Task::Neighbours { sinks, rounds } => beside(sinks, rounds).await,
        Task::Busy {
            sinks,
            hostile,
            rounds,
        } => shared(sinks, hostile, rounds).await,
        Task::Anything {
            changed,
            made_up,
            first,
        } => feed(first, changed, made_up).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn beside(sinks: usize, rounds: usize) -> Result<()> {
    let latencies = neighbours(&cases()?, sinks, rounds).await?;
    for (when, Latency { median, longest }) in ["alone", "beside"].into_iter().zip(latencies) {
        println!("{when:<8} median {median:>9.1?}  longest {longest:>9.1?}");
    }
    Ok(())
}

async fn shared(sinks: usize, hostile: usize, rounds: usize) -> Result<()> {
    let [alone, beside] = busy(&cases()?, sinks, hostile, rounds).await?;
    for (when, Percentiles { p50, p99 }) in [("alone", alone), ("beside", beside)] {
        println!("{when:<8} median {p50:>9.1?}  p99 {p99:>9.1?}");
    }
    let times = beside.p99.as_secs_f64() / alone.p99.as_secs_f64();
    println!(
        "p99 beside {hostile} hostile components: {times:.2} times that of {sinks} sinks alone"
    );
    Ok(())
}

async fn guests(only: &[String]) -> Result<()> {
    let mut cases = cases()?;
    cases.retain(|case| only.is_empty() || only.contains(&case.name));
    ensure!(!cases.is_empty(), "there is none of this name");
    let arena = Arena::open().await?;
    let mut failed = 0;
    for case in &cases {
        let shows = &case.expected.shows;
        match arena.run(case).await {
            Ok(report) => println!(
                "ok      {:<24} {:>5.1} s {:>4} MiB  {shows}",
                case.name,
                report.took.as_secs_f64(),
                report.memory >> 20
            ),
            Err(error) => {
                failed += 1;
                println!("FAILED  {:<24} {shows}\n{error:#}\n", case.name);
            }
        }
    }
    ensure!(failed == 0, "{failed} of {} failed", cases.len());
    println!(
        "{} hostile components, and the host decided each time",
        cases.len()
    );
    Ok(())
}

async fn feed(first: u64, changed: u64, made_up: u64) -> Result<()> {
    let arena = Arena::open().await?;
    let numbers = |kind: &'static str, count| (first..first + count).map(move |n| (kind, n));
    let all = numbers("changed", changed).chain(numbers("made-up", made_up));
    let at_once = std::thread::available_parallelism()?.get();
    let fed = stream::iter(all).map(|(kind, n)| {
        let arena = &arena;
        async move {
            let component = match kind {
                "changed" => anything::changed(n),
                _ => anything::made_up(n),
            }?;
            let name = format!("{kind}-{n}");
            let fed = arena.feed(&name, &component).await;
            if let Err(error) = &fed {
                let kept = std::env::temp_dir().join(name).with_extension("wasm");
                std::fs::write(&kept, &component)?;
                println!("FAILED  {}: {error:#}\n", kept.display());
            }
            anyhow::Ok(fed.ok())
        }
    });
    let mut fed = fed.buffer_unordered(at_once);
    let mut count = 0;
    let mut failed = 0;
    let mut ends = BTreeMap::new();
    while let Some(ended) = fed.next().await {
        count += 1;
        match ended? {
            Some(all) => all
                .into_iter()
                .for_each(|end| *ends.entry(end).or_insert(0) += 1),
            None => failed += 1,
        }
        if count % 500 == 0 {
            println!("{count} components");
        }
    }
    for (end, times) in ends {
        println!("{times:>6}  {end}");
    }
    ensure!(failed == 0, "{failed} of {count} failed");
    println!("{count} components, and no panic, no hang and no flood of memory");
    Ok(())
}
