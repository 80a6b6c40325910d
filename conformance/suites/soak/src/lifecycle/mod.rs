//! Plays random sequences of source events, operator commands and target events against the real
//! program, because most faults lie where two features meet.
//!
//! ```text
//!  seed ─> plan ─> for each step: steps (act) ─> operator (wait, follow advice) ─> checks
//!                                   │                                               │
//!                     source ─> sink (mz-wasm-sink) ─> gate ─> target <── read directly
//! ```
//!
//! A seed also decides how the sink is deployed: with `run` or as a tenant of `serve`, with a file or
//! with flags, with one view or two, with a watched or a trusted key, and with default or explicit
//! paths for its state. Some steps run it with `--once`, on a second machine, or beside a staging copy.
//! Every sequence ends with a resync.
//!
//! To add a sink, implement [`targets::Target`] and list it in [`targets::SINKS`]. To add a command
//! or an event, add a variant to [`plan::Action`], with its weight there and its arm in [`steps`].

mod advice;
mod bugs;
mod checks;
mod crashes;
mod damage;
mod deployments;
mod edits;
mod flags;
mod gaps;
mod gate;
mod operator;
mod ownership;
mod plan;
mod row;
mod scenario;
mod second_address;
mod serve;
mod shared;
mod sink;
mod source;
mod staging;
mod steps;
mod targets;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Parser;
use e2e::Random;
use futures::{StreamExt, stream};

use bugs::Bug;
use plan::{Action, Plan};
use scenario::{Failure, RunOptions};
use targets::SinkKind;

/// Which seeds to run, and how.
#[derive(Parser)]
pub struct Options {
    /// The number of seeds.
    #[arg(long, default_value_t = 24)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run only these seeds, separated by commas.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["seeds", "first"])]
    seed: Vec<u64>,
    /// The number of random steps before the final resync, besides up to two that deploy the sink in
    /// another way.
    #[arg(long, default_value_t = 5)]
    length: usize,
    /// Run only these steps of the seed, as a failure prints them.
    #[arg(long, value_delimiter = ',', requires = "seed")]
    steps: Option<Vec<usize>>,
    /// Play every seed against this sink, instead of each against its own.
    #[arg(long, value_name = "NAME", value_parser = SinkKind::named)]
    sink: Option<&'static SinkKind>,
    /// Make every step damage the target of a sink that verifies itself.
    #[arg(long, group = "mode")]
    damage: bool,
    /// Instead of the steps, let each worker compare an undamaged target this often, under constant
    /// changes, swaps and restarts.
    #[arg(long, value_name = "NUMBER", group = "mode")]
    comparisons: Option<usize>,
    /// Instead of the steps, run commands through a second, slower address of a webhook's state, during
    /// traffic and with stores that sometimes fail.
    #[arg(long, group = "mode", conflicts_with_all = ["sink", "steps", "list"])]
    second_address: bool,
    /// Instead of the steps, kill this many workers of `--sink webhook` during traffic, and compare
    /// the events with the changes of the view.
    #[arg(long, value_name = "NUMBER", group = "mode", requires = "sink")]
    crashes: Option<usize>,
    /// Instead of the steps, replace this many workers of `--sink webhook-by-key` during a write that
    /// hangs, at an endpoint where the last request wins.
    #[arg(long, value_name = "NUMBER", group = "mode", requires = "sink")]
    handovers: Option<usize>,
    /// Instead of the steps, kill the worker or restart Materialize this often during traffic, on a
    /// server that keeps no history.
    #[arg(long, value_name = "NUMBER", group = "mode")]
    gaps: Option<usize>,
    /// Instead of the steps, imitate this fault of the product, and fail unless a check finds it.
    #[arg(long, group = "mode", requires = "sink")]
    bug: Option<Bug>,
    /// Seeds that run at the same time.
    #[arg(long, default_value_t = 8)]
    jobs: usize,
    /// The most runs that are spent on shortening each failure; 0 turns that off.
    #[arg(long, default_value_t = 12)]
    shrink: usize,
    /// Seconds after which a sink that neither catches up nor stops has failed.
    #[arg(long, default_value_t = e2e::PATIENCE.as_secs())]
    timeout: u64,
    /// Print the sequences, and run nothing.
    #[arg(long)]
    list: bool,
    /// Print each step, command and piece of advice.
    #[arg(long)]
    verbose: bool,
}

/// The size of `soak webhook` and `soak resync`, which are aliases.
#[derive(clap::Args)]
pub struct Cycles {
    /// How often workers are interrupted.
    #[arg(long, default_value_t = 200)]
    cycles: usize,
}

/// Runs `--crashes` with up to ten kills for each seed, so that first snapshots are tested often.
pub async fn webhook(Cycles { cycles }: Cycles) -> Result<()> {
    let seeds = cycles.div_ceil(10);
    let crashes = cycles.min(10);
    let flags = format!("--sink webhook --seeds {seeds} --crashes {crashes}");
    run_alias(flags, Random::new().below(1 << 32)).await
}

/// Runs `--gaps` with an event sink and a convergent one.
pub async fn resync(Cycles { cycles }: Cycles) -> Result<()> {
    let first = Random::new().below(1 << 32);
    let play = |sink| run_alias(format!("--sink {sink} --seeds 1 --gaps {cycles}"), first);
    tokio::try_join!(play("webhook"), play("turbopuffer")).map(drop)
}

async fn run_alias(flags: String, first: u64) -> Result<()> {
    // On a busy machine, most workers would be killed before they write.
    let line = format!("lifecycle {flags} --first {first} --jobs 1");
    run(&Options::try_parse_from(line.split(' '))?).await
}

/// Runs all seeds, and fails if any of them did.
pub async fn run(options: &Options) -> Result<()> {
    let mut seeds = options.seed.clone();
    if seeds.is_empty() {
        seeds.extend((options.first..).take(options.seeds.try_into()?));
    }
    let mut plans: Vec<_> = seeds
        .into_iter()
        .map(|seed| Plan::generate(seed, options.length))
        .collect();
    for plan in &mut plans {
        plan.sink = options.sink.unwrap_or(plan.sink);
        if let Some(count) = options.comparisons {
            plan.repeat(Action::Undamaged(count), 1);
        } else if let Some(count) = options.crashes {
            plan.isolate(Action::Crashes(count));
        } else if let Some(count) = options.handovers {
            plan.isolate(Action::Handovers(count));
        } else if let Some(count) = options.gaps {
            plan.isolate(Action::Gaps(count));
        } else if options.damage {
            plan.repeat(Action::Damage, options.length);
        }
    }
    if let Some(kept) = &options.steps {
        for plan in &mut plans {
            plan.steps.retain(|step| kept.contains(&step.number));
        }
    }
    if options.list {
        plans.iter().for_each(|plan| println!("{plan}"));
        return Ok(());
    }
    let count = plans.len();
    let started = Instant::now();
    let runs = stream::iter(plans).map(|plan| run_seed(plan, options));
    let results: Vec<_> = runs.buffer_unordered(options.jobs.max(1)).collect().await;
    let mut failed: Vec<_> = results.into_iter().flatten().collect();
    failed.sort_unstable();
    ensure!(
        failed.is_empty(),
        "{} of {count} seeds failed: {failed:?}",
        failed.len()
    );
    println!("{count} seeds passed in {:.0?}", started.elapsed());
    Ok(())
}

/// Returns the seed if it failed.
async fn run_seed(plan: Plan, options: &Options) -> Option<u64> {
    let run = RunOptions {
        timeout: Duration::from_secs(options.timeout),
        is_verbose: options.verbose,
    };
    let seed = plan.seed;
    let started = Instant::now();
    if options.second_address {
        let error = second_address::play(seed, options.length, run)
            .await
            .err()?;
        println!(
            "FAILED seed {seed}\n{error:#}\nrepeat with: cargo xtask soak lifecycle --second-address --length {} --seed {seed} --verbose\n",
            options.length
        );
        return Some(seed);
    }
    if let Some(bug) = options.bug {
        let error = bug.expect_failure(plan, run).await.err()?;
        println!("FAILED seed {seed}\n{error:#}\n");
        return Some(seed);
    }
    let Err(failure) = (plan.sink.play)(&plan, run).await else {
        let name = plan.sink.name;
        let time = started.elapsed();
        println!("seed {seed} ({name}) passed in {time:.1?}");
        return None;
    };
    let (plan, failure) = shrink(plan, failure, run, options.shrink).await;
    let numbers: Vec<_> = plan
        .steps
        .iter()
        .map(|step| step.number.to_string())
        .collect();
    let steps = if numbers.is_empty() {
        String::new()
    } else {
        format!(" --steps {}", numbers.join(","))
    };
    let mode = match (options.comparisons, options.crashes, options.gaps) {
        (Some(count), ..) => format!(" --comparisons {count}"),
        (_, Some(count), _) => format!(" --crashes {count}"),
        (.., Some(count)) => format!(" --gaps {count}"),
        _ if let Some(count) = options.handovers => format!(" --handovers {count}"),
        _ if options.damage => " --damage".into(),
        _ => String::new(),
    };
    println!(
        "FAILED {plan}\n{:#}\nrepeat with: cargo xtask soak lifecycle --sink {} --length {} --seed {seed}{steps}{mode} --verbose\n",
        failure.error, plan.sink.name, options.length
    );
    Some(seed)
}

/// Removes one step after another, as long as the same check still fails.
async fn shrink(
    mut plan: Plan,
    mut failure: Failure,
    run: RunOptions,
    budget: usize,
) -> (Plan, Failure) {
    plan.steps.truncate(failure.steps_begun);
    let mut candidate = plan.steps.len().saturating_sub(1);
    for _ in 0..budget {
        let Some(removed) = candidate.checked_sub(1) else {
            break;
        };
        candidate = removed;
        let mut shorter = plan.clone();
        shorter.steps.remove(removed);
        if let Err(found) = (shorter.sink.play)(&shorter, run).await
            && found.summary() == failure.summary()
        {
            shorter.steps.truncate(found.steps_begun);
            candidate = candidate.min(shorter.steps.len().saturating_sub(1));
            plan = shorter;
            failure = found;
        }
    }
    (plan, failure)
}
