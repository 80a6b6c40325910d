//! Runs `cargo test`, and counts the tests of all test programs.
//!
//! It always tests the whole workspace. For a single package, the dependencies would have other
//! features and would be compiled again.

use std::io::{BufRead, BufReader};
use std::num::NonZero;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::share::Share;
use crate::{packages, process, setup};

/// How many tests of a program run at the same time. Many of them wait for other processes, so with
/// one test per processor, a quarter of the machine would be idle.
const THREADS: &str = "RUST_TEST_THREADS";

/// Builds all programs. Tests start programs of other packages, but `cargo test` builds only those of their
/// own package.
pub fn build() -> Result<()> {
    process::run(&mut process::cargo(&[
        "build",
        "--workspace",
        "--all-targets",
    ])?)
}

/// [`build`] in the background, to use the cores that downloads and single-threaded tools leave idle.
/// A later build waits for cargo's lock and reports any errors.
pub struct Prebuild(Child);

impl Prebuild {
    /// Starts the build. Dropping the result stops it.
    pub fn start() -> Result<Self> {
        let mut command = process::cargo(&["build", "--workspace", "--all-targets"])?;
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

/// Runs all tests, or those that the arguments select.
pub fn all(arguments: &[String], share: &Share) -> Result<()> {
    setup::servers()?;
    packages::install()?;
    build()?;
    let mut command = process::cargo(&["test", "--workspace", "--no-fail-fast"])?;
    if std::env::var_os(THREADS).is_none() {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        command.env(THREADS, (2 * processors).to_string());
    }
    if share.is_full {
        command.env("E2E_FULL", "1");
    }
    command.env("E2E_ROTATION", share.rotation.to_string());
    // New projects in C and Go are built with the compilers on PATH. Tests have caches of their own,
    // where these compilers would first build their libraries again.
    let cache = process::cache()?;
    command.env("PATH", packages::compilers()?);
    command.env("ZIG_GLOBAL_CACHE_DIR", cache.join("zig"));
    command.env("GOCACHE", cache.join("go-build"));
    counted(command.args(arguments))
}

/// Runs the tests that need no other program: unit tests and vectors.
pub fn quick() -> Result<()> {
    counted(&mut process::cargo(&[
        "test",
        "--workspace",
        "--lib",
        "--bins",
    ])?)?;
    counted(&mut process::cargo(&[
        "test",
        "--workspace",
        "--test",
        "vectors",
        "native",
    ])?)
}

/// Runs the tests and prints how many there were.
fn counted(command: &mut Command) -> Result<()> {
    let (tally, passed) = tallied(command)?;
    println!(
        "{} tests passed, {} failed, {} ignored",
        tally.passed, tally.failed, tally.ignored
    );
    if !passed {
        bail!("not all tests passed");
    }
    Ok(())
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

/// Runs `cargo test`, shows its output, and counts the tests.
fn tallied(command: &mut Command) -> Result<(Tally, bool)> {
    let mut child = command
        .stdout(Stdio::piped())
        .spawn()
        .context("could not start cargo")?;
    let output = child.stdout.take().context("cargo's output is not piped")?;
    let mut tally = Tally::default();
    let (mut failures, mut is_failure) = (String::new(), false);
    for line in BufReader::new(output).split(b'\n') {
        let line = line.context("reading what the tests write")?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        tally.count(&line);
        is_failure = (is_failure || line == "failures:") && !line.starts_with("test result: ");
        if is_failure {
            failures.extend([&line, "\n"]);
        }
    }
    // Otherwise they are buried under the output of later test programs.
    print!("{failures}");
    let status = child.wait().context("waiting for cargo")?;
    Ok((tally, status.success()))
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
