//! `mz-wasm-sink test`: attacks a sink, and judges its target.

mod report;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mz_sink_devtools::{Emulation, SinkUnderTest, scenarios, watch};
use mz_sink_kit::{DeliveryCheck, Options, Progress, Scenario, Selection, Test, Unusable};
use mz_sink_project::{Candidate, quoted};
use mz_sink_runtime::scaffold::Overrides;
use mz_sink_runtime::{Failure, load, random_seed};

use crate::commands::build;
use crate::commands::emulated;
use crate::commands::phase::Phase;
use crate::commands::runtime::block_on;
use crate::config::{ComponentPlace, Emulator};
use crate::output;

/// Arguments of `test`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The sink component, or a project directory, which is built first.
    #[arg(default_value = ".")]
    sink: PathBuf,
    /// The sink's configuration file. Default: `mz-wasm-sink.toml` next to the sink. Nothing is
    /// read from Materialize.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Change a setting, such as sink.schema=reporting. Repeatable.
    #[arg(long, value_name = "DOTTED.KEY=VALUE")]
    set: Vec<String>,
    /// Write to an in-memory emulator instead of the granted servers.
    #[arg(long, value_name = "NAME", value_parser = emulated::argument())]
    target: Option<Emulator>,
    /// Run only this scenario, a scenario with one fault, or a single run, such as
    /// `changes/lost@7`.
    #[arg(long, value_name = "ID")]
    only: Vec<Selection>,
    /// Also run the scenarios in this directory.
    #[arg(long, value_name = "DIRECTORY")]
    scenarios: Option<PathBuf>,
    /// Run this recorded stream instead of the scenarios. Create one with `record`.
    #[arg(long, value_name = "FILE", conflicts_with = "scenarios")]
    stream: Option<PathBuf>,
    /// Inject faults at no more than this many calls of a scenario.
    #[arg(long, value_name = "N", default_value_t = 60)]
    calls: u64,
    /// The number of random scenarios with random faults.
    #[arg(long, value_name = "N", default_value_t = 50)]
    random: u64,
    /// The seed of the first random scenario.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// The number of concurrent runs. Default: twice the number of processors.
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// Stop at the first failure.
    #[arg(long)]
    fail_fast: bool,
    /// Pass a sink even if none of its events, or only the keys of its rows, can be compared.
    #[arg(long)]
    allow_unverified: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// Also write the results to this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Rebuild and retest whenever a file in the project changes.
    #[arg(long, conflicts_with = "json")]
    watch: bool,
    /// List the scenarios without running them.
    #[arg(long)]
    list: bool,
}

impl Arguments {
    /// The command that tests the same sink in the same way. `--only` can follow.
    fn command(&self) -> String {
        let target = self.target.map(|target| Path::new(target.name()));
        let paths = [
            ("--config", self.config.as_deref()),
            ("--target", target),
            ("--scenarios", self.scenarios.as_deref()),
            ("--stream", self.stream.as_deref()),
        ];
        let given = paths
            .into_iter()
            .filter_map(|(name, path)| Some((name, path?)));
        let given = given.map(|(name, path)| format!(" {name} {}", quoted(path)));
        let set = self.set.iter();
        let given = given.chain(set.map(|set| format!(" --set {}", quoted(Path::new(set)))));
        let sink = quoted(&self.sink);
        format!("mz-wasm-sink test {sink}{}", given.collect::<String>())
    }
}

/// Attacks the sink.
///
/// # Errors
/// With exit code 1 if the sink has a mistake, and 2 if it cannot be tested.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    if arguments.list {
        return report::list(&scenarios(arguments, None)?);
    }
    if !arguments.watch {
        return once(arguments);
    }
    watch(&arguments.sink, || {
        if let Err(error) = once(arguments) {
            output::error(&error);
        }
        output::tell("waiting for changes to the project; press Ctrl-C to exit");
    })
}

/// Tests once.
fn once(arguments: &Arguments) -> Result<(), Failure> {
    let (component, config, candidate) = locate(&arguments.sink, arguments.config.as_deref())?;
    let phase = Phase::compiling();
    let overrides = Overrides::parse(None, &arguments.set, &[], &[])?;
    let emulation = Emulation::read_with(&config, arguments.target, &overrides)?;
    let bench = block_on(SinkUnderTest::of(&component, emulation))?;
    drop(phase);
    candidate.map(build::install).transpose()?;
    let scenarios = scenarios(arguments, bench.scenarios())?;
    let name = bench.name();
    let jobs = std::thread::available_parallelism().map_or(2, |cores| 2 * cores.get());
    let options = Options {
        scenarios,
        only: arguments.only.clone(),
        calls: arguments.calls,
        random: arguments.random,
        seed: arguments.seed,
        jobs: arguments.jobs.unwrap_or(jobs),
        fail_fast: arguments.fail_fast,
    };
    let progress = Arc::new(Progress::default());
    let mut shown = report::Shown::new(&name, arguments.json, progress.clone())?;
    let token = format!("t{:05x}", random_seed() & 0xf_ffff);
    let tests = block_on(async {
        let _live = shown.live();
        let tell = |test: &Test| shown.test(test);
        let tests = mz_sink_kit::attack(bench, &token, options, progress, tell).await;
        tests.map_err(|error| match error {
            Unusable::Selection(text) => Failure::usage("arguments", text),
            Unusable::Target(text) => Failure::usage("target", text),
        })
    });
    let tests = tests.inspect_err(|_| shown.leftovers())?;
    if tests.is_empty() {
        return Err(
            Failure::usage("arguments", "no tests match these arguments")
                .advise("`mz-wasm-sink test --list` shows the scenarios"),
        );
    }
    if let Some(path) = &arguments.junit {
        let written = std::fs::write(path, mz_sink_kit::junit(&name, &tests));
        let failed = |error| Failure::failed("output", format!("{}: {error}", path.display()));
        written.map_err(failed)?;
    }
    shown.end(&arguments.command(), &tests)?;
    if arguments.allow_unverified {
        return Ok(());
    }
    require_comparison(&tests)
}

/// Fails if the sink has delivered something, but no test could have noticed that a change was lost.
fn require_comparison(tests: &[Test]) -> Result<(), Failure> {
    let (problem, remedy) = match tests.iter().map(|test| test.delivery_check).max() {
        Some(DeliveryCheck::Counted) => (
            "no event could be compared with its row, so the test cannot tell whether the sink \
             loses events",
            "send the key or a text column unencoded, and put {n} into any samples of that column. If \
             the target needs encoded events, test their delivery yourself, and pass --allow-unverified",
        ),
        Some(DeliveryCheck::KeysOnly) => (
            "only the keys of rows could be compared, so the test cannot tell whether the sink loses \
             updates",
            "return a row's values from `list` or `test.read` under the names of their columns. If the \
             target cannot return any, test updates yourself, and pass --allow-unverified",
        ),
        _ => return Ok(()),
    };
    Err(Failure::usage("unverified", problem).advise(remedy))
}

/// The component and its configuration file. A project is built first, and the component is then the
/// file of the candidate. In any other folder, the configuration names the component.
pub(super) fn locate(
    sink: &Path,
    config: Option<&Path>,
) -> Result<(ComponentPlace, PathBuf, Option<Candidate>), Failure> {
    let config_of = |component: &ComponentPlace| {
        config.map_or_else(|| load::config_of(component), Path::to_owned)
    };
    if !sink.is_dir() {
        let component = ComponentPlace::File(sink.to_owned());
        let file = config_of(&component);
        return Ok((component, file, None));
    }
    let _phase = Phase::building();
    match mz_sink_project::build_candidate(sink, None) {
        Ok(candidate) => {
            let destination = ComponentPlace::File(candidate.destination().to_owned());
            let component = ComponentPlace::File(candidate.file().to_owned());
            Ok((component, config_of(&destination), Some(candidate)))
        }
        Err(error) => {
            let file = config.map_or_else(|| sink.join(load::CONFIG_FILE), Path::to_owned);
            if matches!(error, mz_sink_project::Error::NoProject { .. })
                && file.exists()
                && let Some(named) = Emulation::named_component(&file)?
            {
                return Ok((named, file, None));
            }
            Err(build::failure(&error))
        }
    }
}

/// The scenarios of this program, and those of the author.
fn scenarios(arguments: &Arguments, own: Option<&Path>) -> Result<Vec<Scenario>, Failure> {
    if let Some(path) = &arguments.stream {
        return Ok(vec![scenarios::recorded(path)?]);
    }
    let folders = arguments.scenarios.as_deref().into_iter().chain(own);
    scenarios::load(folders, |line| {
        output::tell(&format!("warning: {}", output::one_line(line)));
    })
}
