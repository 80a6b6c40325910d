//! Shows how the cost of each command and of each built-in sink grows with ten times the input.
//!
//! ```text
//!  Scenario ──> Site at the usual size ──┐ one Step for each
//!           └─> Site at ten times that ──┴ measured command ──> report
//! ```
//!
//! A scenario is a function that prepares a [`Site`] and calls [`Site::measure`] for each command of
//! interest. To add a feature, add such a call to a scenario, or a scenario to [`scenarios::ALL`]. To
//! add a sink, extend [`Sink`].

mod report;
mod scenarios;
mod serve;
mod site;
mod target;

use std::path::PathBuf;

use anyhow::{Result, ensure};

use report::Step;
use scenarios::Scenario;
use site::Site;
use target::Sink;

/// The larger input is this many times the usual one.
const FACTOR: u64 = 10;

/// What to measure.
#[derive(clap::Args)]
pub struct Arguments {
    /// Run only the scenarios whose name contains this, such as `redis/` or `/repair`. Can be repeated.
    #[arg(long, value_name = "FILTER")]
    only: Vec<String>,
    /// The usual number of rows. Scenarios with events, large rows or many sinks use a fraction.
    #[arg(long, default_value_t = 10_000)]
    rows: u64,
    /// List the scenarios, and run none.
    #[arg(long)]
    list: bool,
    /// Folder with the release binaries.
    #[arg(long, hide = true)]
    binaries: PathBuf,
}

/// Measures and prints. Fails at the end if a scenario has failed, or a step is marked.
pub async fn measure(arguments: &Arguments) -> Result<()> {
    let mut cases = Vec::new();
    for scenario in scenarios::ALL {
        for &sink in scenario.sinks {
            let name = format!("{}/{}", sink.name(), scenario.name);
            let mut filters = arguments.only.iter();
            if arguments.only.is_empty() || filters.any(|filter| name.contains(filter)) {
                cases.push((name, scenario, sink));
            }
        }
    }
    ensure!(!cases.is_empty(), "no scenario matches; see --list");
    if arguments.list {
        cases.iter().for_each(|(name, ..)| println!("{name}"));
        return Ok(());
    }
    report::print_header();
    let mut findings = Vec::new();
    for (name, scenario, sink) in cases {
        let size = (scenario.size)(sink, arguments.rows).max(1);
        println!("{name}: {size} and {} {}", size * FACTOR, scenario.unit);
        let both = async {
            let usual = run(arguments, scenario, sink, size).await?;
            let larger = run(arguments, scenario, sink, size * FACTOR).await?;
            anyhow::Ok(usual.into_iter().zip(larger))
        };
        match both.await {
            Ok(steps) => {
                for (usual, larger) in steps {
                    let marks = report::print_step(&usual, &larger);
                    if !marks.is_empty() {
                        findings.push(format!("{name}, {}: {marks}", usual.name));
                    }
                }
            }
            Err(error) => {
                println!("  failed: {error:#}");
                findings.push(format!("{name}: failed"));
            }
        }
    }
    report::print_legend();
    ensure!(
        findings.is_empty(),
        "these need attention:\n  {}",
        findings.join("\n  ")
    );
    Ok(())
}

async fn run(
    arguments: &Arguments,
    scenario: &Scenario,
    sink: Sink,
    size: u64,
) -> Result<Vec<Step>> {
    let program = arguments.binaries.join("mz-wasm-sink").canonicalize()?;
    let mut site = Site::start(program, sink).await?;
    (scenario.run)(&mut site, size).await?;
    Ok(site.into_steps())
}
