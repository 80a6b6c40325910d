//! Runs `cargo test`, and counts the tests of all test programs.
//!
//! It never selects a single package, because the dependencies would have other features and
//! would be compiled again.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::share::Share;
use crate::{packages, process, pubsub, setup};

/// Filters for the ignored tests that other steps run.
pub const OTHER_STEPS: &[&str] = &[
    "::llama_cpp_",
    "::privileged_",
    "::slow_",
    "::real_server_",
    "kubernetes::the_chart",
    "meilisearch::",
    "pgvector",
    "postgis",
    "postgresql_18",
    crate::protocols::FILTER,
    crate::recipes::FILTER,
    crate::released::FILTER,
    pubsub::FILTER,
];

/// With this variable, tests cannot start PostgreSQL or Redis. So a test that lacks its `#[ignore]` fails
/// on machines that have them, too.
const NO_SERVERS: &str = "MZ_TEST_NO_SERVERS";

/// `--all-targets` would also compile a benchmark harness for each crate without tests.
pub const BUILD: &[&str] = &[
    "build",
    "--workspace",
    "--lib",
    "--bins",
    "--tests",
    "--examples",
];

/// Builds all programs. Tests start programs of other packages, but `cargo test` builds only those of their
/// own package.
pub fn build() -> Result<()> {
    process::run(&mut process::cargo(BUILD)?)
}

/// [`build`] in the background, to use the cores that downloads and single-threaded tools leave idle.
/// A later build waits for cargo's lock and reports any errors.
pub struct Prebuild(Child);

impl Prebuild {
    /// Starts the build. Dropping the result stops it.
    pub fn start() -> Result<Self> {
        let mut command = process::cargo(BUILD)?;
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Ok(Self(child.context("could not start cargo")?))
    }
}

impl Drop for Prebuild {
    fn drop(&mut self) {
        // It has usually ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs plain `cargo test`.
pub fn basic(share: &Share) -> Result<()> {
    let mut command = process::cargo(&["test", "--no-fail-fast"])?;
    select_share(&mut command, share);
    counted(command.env(NO_SERVERS, "1"))
}

/// Installs and builds what all tests need, and returns `cargo test` for the workspace.
pub fn prepared(share: &Share) -> Result<Command> {
    setup::servers()?;
    packages::install()?;
    build()?;
    let mut command = process::cargo(&["test", "--workspace", "--no-fail-fast"])?;
    configure(&mut command, share)?;
    Ok(command)
}

/// Runs the tests that these arguments of `cargo test` select, whether they are ignored or not.
pub fn selected(arguments: &[String], share: &Share) -> Result<()> {
    let has = |word: &str| arguments.iter().any(|argument| argument == word);
    let mut command = prepared(share)?;
    command.args(arguments);
    if !has("--ignored") && !has("--include-ignored") {
        command
            .args((!has("--")).then_some("--"))
            .arg("--include-ignored");
        skip(&mut command, OTHER_STEPS);
    }
    counted(&mut command)
}

/// Leaves out the tests whose names contain one of the filters.
pub fn skip(command: &mut Command, filters: &[&str]) {
    command.args(filters.iter().flat_map(|filter| ["--skip", filter]));
}

/// Tells the tests which part of their matrices to run.
pub fn select_share(command: &mut Command, share: &Share) {
    if share.is_full {
        command.env("E2E_FULL", "1");
    }
    command.env("E2E_ROTATION", share.rotation.to_string());
}

/// Gives tests their part of the matrices, and the compilers for other languages.
pub fn configure(command: &mut Command, share: &Share) -> Result<()> {
    select_share(command, share);
    // New projects in C and Go are built with the compilers on PATH. Tests have caches of their own,
    // where these compilers would first build their libraries again.
    let cache = process::cache()?;
    command.env("PATH", packages::compilers()?);
    command.env("ZIG_GLOBAL_CACHE_DIR", cache.join("zig"));
    command.env("GOCACHE", cache.join("go-build"));
    Ok(())
}

/// Runs the tests and prints how many there were.
fn counted(command: &mut Command) -> Result<()> {
    report(&[tallied(std::slice::from_mut(command))?])
}

/// Prints the failures again, so that later output does not bury them, and then the totals.
pub fn report<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Result<()> {
    let runs = Vec::from_iter(runs);
    runs.iter().for_each(|run| print!("{}", run.failures));
    let sum = |count: fn(&Tally) -> u64| runs.iter().map(|run| count(&run.tally)).sum::<u64>();
    println!(
        "{} tests passed, {} failed, {} ignored",
        sum(|result| result.passed),
        sum(|result| result.failed),
        sum(|result| result.ignored)
    );
    ensure!(
        runs.iter().all(|run| run.failures.is_empty()),
        "not all tests passed"
    );
    ensure!(
        sum(|result| result.passed) > 0,
        "no test ran; check the filter, or select the test's own step with --only (see --list)"
    );
    Ok(())
}

/// The outcome of several commands.
#[derive(Default)]
pub struct Run {
    tally: Tally,
    /// Empty if all have succeeded.
    failures: String,
}

/// The totals over all test programs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    passed: u64,
    failed: u64,
    ignored: u64,
}

impl Tally {
    /// Counts a line of the form `test result: ok. 3 passed; 0 failed; 1 ignored; …`.
    fn count(&mut self, line: &str) {
        let Some((_, counts)) = line
            .strip_prefix("test result: ")
            .and_then(|result| result.split_once(". "))
        else {
            return;
        };
        for count in counts.split("; ") {
            let Some((number, what)) = count.split_once(' ') else {
                continue;
            };
            let number: u64 = number.parse().unwrap_or(0);
            match what {
                "passed" => self.passed += number,
                "failed" => self.failed += number,
                "ignored" => self.ignored += number,
                _ => {}
            }
        }
    }
}

/// Runs commands one after the other, shows their output, and counts the tests.
pub fn tallied(commands: &mut [Command]) -> Result<Run> {
    let mut run = Run::default();
    for command in commands {
        let shown = process::shown(command);
        println!("running {shown}");
        let child = command.stdout(Stdio::piped()).spawn();
        let mut child = child.with_context(|| format!("could not start `{shown}`"))?;
        let output = child.stdout.take().context("the output is not piped")?;
        let mut is_failure = false;
        for line in BufReader::new(output).split(b'\n') {
            let line = line.context("reading what the tests write")?;
            let line = String::from_utf8_lossy(&line);
            println!("{line}");
            run.tally.count(&line);
            is_failure = (is_failure || line == "failures:") && !line.starts_with("test result: ");
            if is_failure {
                run.failures.extend([&line, "\n"]);
            }
        }
        let status = child.wait().context("waiting for the tests")?;
        if !status.success() {
            run.failures += &format!("`{shown}` failed with {status}\n");
        }
    }
    Ok(run)
}

#[cfg(test)]
mod tests {
    use super::Tally;

    #[test]
    fn results_of_all_test_programs_are_summed() {
        let mut tally = Tally::default();
        for line in [
            "running 4 tests",
            "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; \
             finished in 0.00s",
            "test result: FAILED. 5 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; \
             finished in 1.00s",
        ] {
            tally.count(line);
        }
        let sum = Tally {
            passed: 8,
            failed: 2,
            ignored: 1,
        };
        assert_eq!(tally, sum);
    }
}
