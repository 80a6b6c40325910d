//! Runs all checks and tests step by step, up to the first failure.

use std::fmt::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::background::Background;
use crate::{
    cargo_test, checks, clippy, crates, deny, guests, install, kubernetes, linters, materialize,
    meilisearch, opensearch, pgvector, privileged, process, pubsub, released, remaining, sdks,
    setup, share, sim, slow, soak, valkey,
};

/// The options of `cargo xtask test`.
#[derive(clap::Args)]
pub struct Options {
    /// For use between edits: `cargo test`, format, lints and the tests of the SDKs.
    #[arg(long)]
    quick: bool,
    /// Run the long matrices, seeds and soaks whole, instead of a share of them.
    #[arg(long, conflicts_with = "quick")]
    full: bool,
    /// Which share of the matrices to run. The default depends on the commit.
    #[arg(long, value_name = "N", default_value_t = share::rotation_of_commit(), conflicts_with_all = ["quick", "full"], value_parser = clap::value_parser!(u32).range(..i64::from(share::ROTATIONS)))]
    rotation: u32,
    /// Only these steps, with commas between them. Each builds what it needs.
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = names(), conflicts_with = "quick")]
    only: Vec<String>,
    /// This step and those after it.
    #[arg(long, value_name = "STEP", value_parser = names(), conflicts_with_all = ["quick", "only"])]
    from: Option<String>,
    /// Begin no further slice of the ignored tests after this many seconds. The first slice always runs.
    #[arg(long, value_name = "SECONDS", value_parser = deadline, conflicts_with_all = ["quick", "full"])]
    deadline: Option<Instant>,
    /// Show the steps that would run, and run none.
    #[arg(long)]
    list: bool,
    /// Arguments for `cargo test`, such as a part of a test's name. Only the step `tests` is run.
    #[arg(last = true, conflicts_with_all = ["quick", "only", "from"])]
    arguments: Vec<String>,
}

/// How a step ended, if it did not fail.
enum Ended {
    Passed,
    /// The reason.
    Skipped(&'static str),
    /// The number of tests that were left out at the deadline. The others have passed.
    Shortened(usize),
}

struct Step {
    name: &'static str,
    about: &'static str,
    run: fn(&Options) -> Result<Ended>,
    /// Whether `--quick` includes it.
    is_quick: bool,
}

/// The steps in their order. Those from `setup` to `checks` need no native build, and run beside it.
const STEPS: &[Step] = &[
    Step {
        name: "basic",
        about: "plain `cargo test`, which needs only Rust and a C compiler",
        run: |options| passed(cargo_test::basic(&options.share())),
        is_quick: true,
    },
    Step {
        name: "setup",
        about: "install what is missing on this machine",
        run: |_| passed(setup::run()),
        is_quick: true,
    },
    Step {
        name: "format",
        about: "rustfmt",
        run: |_| passed(cargo(&["fmt", "--all", "--check"])),
        is_quick: true,
    },
    Step {
        name: "linters",
        about: "ruff, mypy, ESLint, tsc and go vet",
        run: |_| passed(linters::run()),
        is_quick: true,
    },
    Step {
        name: "sdks",
        about: "the SDKs for JavaScript and Python, by the test runners of those languages",
        run: |_| passed(sdks::test()),
        is_quick: true,
    },
    Step {
        name: "guests",
        about: "build the components that tests run",
        run: |options| passed(guests::all_except(&options.share().unused_components())),
        is_quick: false,
    },
    Step {
        name: "checks",
        about: "the core is pure, built-in sinks are current, and crates depend on each other in one direction",
        run: |_| passed(checks::run()),
        is_quick: false,
    },
    Step {
        name: "lints",
        about: "clippy, with every warning an error",
        run: |_| passed(clippy::run()),
        is_quick: true,
    },
    Step {
        name: "tests",
        about: "the tests that `cargo test` ignores, and those of the other crates",
        run: |options| {
            guests::all_except(&match options.arguments[..] {
                [] => options.share().unused_components(),
                _ => Vec::new(),
            })?;
            if !options.arguments.is_empty() {
                return passed(cargo_test::selected(&options.arguments, &options.share()));
            }
            Ok(match remaining::run(&options.share(), options.deadline)? {
                0 => Ended::Passed,
                left_out => Ended::Shortened(left_out),
            })
        },
        is_quick: false,
    },
    Step {
        name: "pubsub",
        about: "the Pub/Sub sink with Google's emulator",
        run: |_| Ok(pubsub::test()?.map_or(Ended::Passed, Ended::Skipped)),
        is_quick: false,
    },
    Step {
        name: "privileged",
        about: "tests that mount a file system, which needs root",
        run: |options| Ok(privileged::test(&options.share())?.map_or(Ended::Passed, Ended::Skipped)),
        is_quick: false,
    },
    Step {
        name: "materialize",
        about: "the part of `tests` for a stock Materialize: MATERIALIZE_TEST_URL, or the simulator",
        run: |_| Ok(materialize::test()?.map_or(Ended::Passed, Ended::Skipped)),
        is_quick: false,
    },
    Step {
        name: "turbopuffer",
        about: "the part of `basic` for turbopuffer: TURBOPUFFER_API_KEY and TURBOPUFFER_REGION, or the emulator",
        run: |_| Ok(crate::turbopuffer::test()?.map_or(Ended::Passed, Ended::Skipped)),
        is_quick: false,
    },
    Step {
        name: "pgvector",
        about: "the PostgreSQL sink with pgvector, PostGIS and PostgreSQL 18",
        run: |_| with_server(pgvector::test()?),
        is_quick: false,
    },
    Step {
        name: "opensearch",
        about: "the sink and the official clients with a real OpenSearch",
        run: |options| with_server(opensearch::test(options.full)?),
        is_quick: false,
    },
    Step {
        name: "meilisearch",
        about: "a leased sink with a real Meilisearch",
        run: |_| with_server(meilisearch::test()?),
        is_quick: false,
    },
    Step {
        name: "embeddings",
        about: "semantic search with llama.cpp and a small model from Hugging Face",
        run: |_| with_server(crate::embeddings::test()?),
        is_quick: false,
    },
    Step {
        name: "valkey",
        about: "the tests of the Redis sinks again, with Valkey",
        run: |_| with_server(valkey::test()?),
        is_quick: false,
    },
    Step {
        name: "protocols",
        about: "the examples for MySQL and NATS, with real servers",
        run: |_| passed(crate::protocols::test()),
        is_quick: false,
    },
    Step {
        name: "recipes",
        about: "the recipes of the manual, with a real ClickHouse and a real Chroma",
        run: |options| passed(crate::recipes::test(&options.share())),
        is_quick: false,
    },
    Step {
        name: "kubernetes",
        about: "the Helm chart and its pods with a real control plane",
        run: |options| with_server(kubernetes::test(&options.share())?),
        is_quick: false,
    },
    Step {
        name: "kubelet",
        about: "the image and an upgrade of the chart in an isolated cluster, which needs root and cgroup v1",
        run: |_| Ok(crate::kubelet::test()?.map_or(Ended::Passed, Ended::Skipped)),
        is_quick: false,
    },
    Step {
        name: "slow",
        about: "end-to-end tests that each compile a large component",
        run: |options| passed(slow::test(&options.share())),
        is_quick: false,
    },
    Step {
        name: "simulator",
        about: "the whole worker in simulated time, under attack",
        run: |options| passed(sim::test(&options.share())),
        is_quick: false,
    },
    Step {
        name: "soak",
        about: "real processes, killed again and again, and one instance for very many batches",
        run: |options| passed(soak::test(&options.share())),
        is_quick: false,
    },
    Step {
        name: "packages",
        about: "the published crates can be packaged, with every file that they read",
        run: |_| passed(crates::check()),
        is_quick: false,
    },
    Step {
        name: "released",
        about: "the JSON, routes, metrics and alerts of releases are still there",
        run: |_| passed(released::check()),
        is_quick: false,
    },
    Step {
        name: "macos",
        about: "the workspace and its tests compile for macOS, without warnings",
        run: |_| passed(crate::platforms::check_macos()),
        is_quick: false,
    },
    Step {
        name: "windows",
        about: "a build for Windows stops with an error that points to WSL",
        run: |_| passed(crate::platforms::check_windows()),
        is_quick: false,
    },
    Step {
        name: "arm64",
        about: "the demo and a TypeScript sink on Linux on ARM64, under QEMU",
        run: |_| passed(crate::platforms::emulate_arm64()),
        is_quick: false,
    },
    Step {
        name: "install",
        about: "release builds, installed from git and from the packages",
        run: |_| passed(install::test(None)),
        is_quick: false,
    },
    Step {
        name: "dependencies",
        about: "licences, sources and bans of dependencies",
        run: |_| passed(deny::check(&["bans", "licenses", "sources"])),
        is_quick: false,
    },
    Step {
        name: "advisories",
        about: "known security problems of dependencies",
        run: |_| advisories(),
        is_quick: false,
    },
];

/// The steps that run only with `--full`, or if they are named.
const FULL_ONLY: [&str; 9] = [
    "embeddings",
    "install",
    "kubelet",
    "macos",
    "protocols",
    "recipes",
    "valkey",
    "slow",
    "windows",
];

/// The steps that run only if they are named. `basic` and `tests` include those for the two services.
const NAMED_ONLY: [&str; 3] = ["arm64", "materialize", "turbopuffer"];

/// These mostly wait, so a run that includes `tests` starts them in the background after that step.
const WAITING: [&str; 2] = ["kubernetes", "soak"];

fn names() -> Vec<&'static str> {
    STEPS.iter().map(|step| step.name).collect()
}

fn deadline(seconds: &str) -> Result<Instant> {
    let seconds: u32 = seconds.parse()?;
    Ok(Instant::now() + Duration::from_secs(seconds.into()))
}

fn passed(result: Result<()>) -> Result<Ended> {
    result.map(|()| Ended::Passed)
}

/// The end of a step that needs a real server. CI must not pass without it.
fn with_server(missing: Option<&'static str>) -> Result<Ended> {
    match missing {
        None => Ok(Ended::Passed),
        Some(reason) if std::env::var_os("CI").is_some() => bail!("there is no server: {reason}"),
        Some(reason) => Ok(Ended::Skipped(reason)),
    }
}

fn cargo(arguments: &[&str]) -> Result<()> {
    process::run(&mut process::cargo(arguments)?)
}

/// Runs the steps.
pub fn run(options: &Options) -> Result<()> {
    if options.list {
        for step in options.steps() {
            println!("{:<13} {}", step.name, step.about);
        }
        return Ok(());
    }
    let started = Instant::now();
    let includes = |name| options.steps().any(|step| step.name == name);
    let mut _prebuild = None;
    let share = options.share_flag();
    println!("to repeat this run's share of the tests: cargo xtask test {share}");
    let mut done = Vec::new();
    let mut skipped = Vec::new();
    let mut background = None;
    for step in options.steps() {
        if options.leaves_out(step.name) {
            println!("\nleft to --full: the step {}", step.name);
            continue;
        }
        if background.is_some() && WAITING.contains(&step.name) {
            continue;
        }
        if step.name == "setup" && includes("tests") {
            _prebuild = Some(cargo_test::Prebuild::start()?);
        }
        println!("\n== {}: {}", step.name, step.about);
        let began = Instant::now();
        let ended = (step.run)(options).with_context(|| {
            let name = step.name;
            format!("step `{name}` failed; repeat it with `cargo xtask test --only {name} {share}`")
        })?;
        let time = began.elapsed();
        match ended {
            Ended::Passed => println!("== {}: passed in {}", step.name, seconds(time)),
            Ended::Skipped(why) => {
                println!("== {}: SKIPPED, {why}", step.name);
                skipped.push(step.name.to_owned());
            }
            Ended::Shortened(tests) => {
                println!("== {}: SKIPPED {tests} tests at the deadline", step.name);
                skipped.push(format!("{tests} tests of the step {}", step.name));
            }
        }
        done.push((step.name, time));
        // A full run rebuilds programs with other features while these would use them.
        if step.name == "tests" && !options.full && WAITING.into_iter().all(includes) {
            let steps = WAITING.into_iter().filter(|name| !options.leaves_out(name));
            background = Some(Background::start(&Vec::from_iter(steps), &share)?);
        }
    }
    if let Some(background) = background {
        let began = Instant::now();
        background.finish()?;
        done.push(("waiting for the background steps", began.elapsed()));
    }
    println!("\n{}", table(&done));
    let but = match skipped.is_empty() {
        true => String::new(),
        false => format!(", but SKIPPED: {}", skipped.join(", ")),
    };
    println!("all steps passed in {}{but}", seconds(started.elapsed()));
    Ok(())
}

impl Options {
    fn share(&self) -> share::Share {
        if self.full {
            return share::FULL;
        }
        share::Share {
            rotation: self.rotation,
            ..share::DEFAULT
        }
    }

    /// Whether another rotation has the step. A step that is named always runs.
    fn leaves_out(&self, step: &str) -> bool {
        let is_named = !self.only.is_empty() || self.from.as_deref() == Some(step);
        !is_named && self.share().leaves_out_step(step)
    }

    /// The flag that repeats this run's share.
    fn share_flag(&self) -> String {
        if self.full {
            "--full".into()
        } else {
            format!("--rotation {}", self.share().rotation)
        }
    }

    fn steps(&self) -> impl Iterator<Item = &'static Step> {
        let only_tests = !self.arguments.is_empty();
        let first = |from: &String| STEPS.iter().position(|step| step.name == from);
        let first = self.from.as_ref().and_then(first).unwrap_or(0);
        STEPS.iter().skip(first).filter(move |step| {
            let is_named = self.only.iter().any(|name| name == step.name);
            match (only_tests, self.quick) {
                (true, _) => step.name == "tests",
                (_, true) => step.is_quick,
                _ if NAMED_ONLY.contains(&step.name) => {
                    is_named || self.from.as_deref() == Some(step.name)
                }
                _ if FULL_ONLY.contains(&step.name) && !self.full => {
                    is_named || self.from.as_deref() == Some(step.name)
                }
                _ => self.only.is_empty() || is_named,
            }
        })
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// The time of each step. The slowest one is marked.
fn table(done: &[(&str, Duration)]) -> String {
    let slowest = done.iter().map(|(_, time)| *time).max();
    let mut table = String::new();
    for (name, time) in done {
        let mark = match Some(*time) == slowest {
            true => "  <- slowest",
            false => "",
        };
        // Writing to a string cannot fail.
        let _ = writeln!(table, "{:>9}  {name}{mark}", seconds(*time));
    }
    table
}

/// Checks for advisories. This needs the advisory database, and so the network.
fn advisories() -> Result<Ended> {
    if !deny::fetch_advisories()? {
        return Ok(Ended::Skipped(
            "the advisory database could not be fetched (https://github.com/rustsec/advisory-db)",
        ));
    }
    passed(deny::check(&["advisories"]))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }

    fn steps(words: &str) -> Vec<&'static str> {
        let words = ["test"].into_iter().chain(words.split_whitespace());
        let options = Command::try_parse_from(words).expect("good words").options;
        options.steps().map(|step| step.name).collect()
    }

    #[test]
    fn everything_runs_unless_less_is_asked_for() {
        let mut all = names();
        all.retain(|name| !NAMED_ONLY.contains(name));
        assert_eq!(steps("--full"), all);
        all.retain(|name| !FULL_ONLY.contains(name));
        assert_eq!(steps(""), all);
        assert_eq!(steps("--only install"), ["install"]);
        assert_eq!(steps("--only slow --rotation 3"), ["slow"]);
        assert_eq!(steps("--only materialize"), ["materialize"]);
        assert_eq!(steps("--only soak,format"), ["format", "soak"]);
        assert_eq!(steps("--from dependencies"), ["dependencies", "advisories"]);
        assert_eq!(steps("-- a_name"), ["tests"]);
        let quick = ["basic", "setup", "format", "linters", "sdks", "lints"];
        assert_eq!(steps("--quick"), quick);
    }

    #[test]
    fn the_slowest_step_is_marked() {
        let times = [("format", 1), ("tests", 100), ("soak", 10)];
        let table = table(&times.map(|(name, time)| (name, Duration::from_secs(time))));
        let expected = "    1.0 s  format\n  100.0 s  tests  <- slowest\n   10.0 s  soak\n";
        assert_eq!(table, expected);
    }
}
