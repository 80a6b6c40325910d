//! Fuzzes the parsers of foreign data with libFuzzer.
//!
//! The flags are those of cargo-fuzz, but without a sanitizer. So they work with a stable compiler.
//! The fuzzer does not look for memory errors.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{debian, hostile, process};

/// The targets below `conformance/suites/fuzz`. Each has a program and a folder of inputs.
const TARGETS: [&str; 11] = [
    "checkpoint",
    "config",
    "dead_letters",
    "decode",
    "errors",
    "grants",
    "http",
    "mask",
    "registry",
    "release",
    "urls",
];

/// These flags let libFuzzer see which code an input reaches.
const COVERAGE: &str = "--cfg fuzzing -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// What to fuzz, and for how long.
#[derive(clap::Args)]
pub struct Options {
    /// Only these; the default is all.
    #[arg(long, value_parser = TARGETS)]
    target: Vec<String>,
    /// The time for each, in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Instead, give 11,000 randomly generated components to the real program.
    #[arg(long, conflicts_with_all = ["target", "seconds"])]
    components: bool,
}

/// Fuzzes for a while. New inputs are kept below `target/fuzz`, and the next run starts with them.
pub fn run(options: &Options) -> Result<()> {
    if options.components {
        return hostile::anything();
    }
    let built = build()?;
    for target in TARGETS {
        if options.target.is_empty() || options.target.iter().any(|only| only == target) {
            println!("\n{target}, {} s", options.seconds);
            let found = folder(&format!("found/{target}"))?;
            let limit = format!("-max_total_time={}", options.seconds);
            fuzz(&built, target, &found, &[&limit])?;
        }
    }
    Ok(())
}

/// Runs one target. If it fails, the input is kept and its path is shown.
fn fuzz(built: &Path, target: &str, found: &Path, arguments: &[&str]) -> Result<()> {
    let corpus = process::root()?
        .join("conformance/suites/fuzz/corpus")
        .join(target);
    let failures = folder("failures")?;
    let prefix = format!("-artifact_prefix={}/{target}-", failures.display());
    let program = built.join(target);
    let mut command = Command::new(&program);
    command.args(arguments);
    command.args(["-max_len=4096", "-timeout=20", &prefix]);
    command.arg(found).arg(corpus);
    if process::run(&mut command).is_err() {
        bail!(
            "an input makes {target} fail: it is the newest {target}-* in {}; repeat it with `{} FILE`",
            failures.display(),
            program.display()
        );
    }
    Ok(())
}

/// Builds all targets in a separate folder, and returns the folder with the programs.
fn build() -> Result<PathBuf> {
    if !process::succeeds(Command::new("c++").arg("--version")) {
        debian::install(&["g++"], "a C++ compiler, for libFuzzer")?;
    }
    let host = host()?;
    let target = process::target()?.join("fuzz");
    let mut command = process::cargo(&["build", "--profile", "fuzz", "--package", "mz-sink-fuzz"])?;
    command
        .args(["--bins", "--features", "libfuzzer"])
        // With a target, these flags do not apply to build scripts.
        .args(["--target", &host, "--target-dir"])
        .arg(&target)
        .env("RUSTFLAGS", COVERAGE);
    process::run(&mut command)?;
    Ok(target.join(host).join("fuzz"))
}

/// The compiler's name for this machine.
fn host() -> Result<String> {
    let about = process::output(Command::new("rustc").arg("-vV"))?;
    let host = about.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host
        .context("`rustc -vV` does not name the host")?
        .to_owned())
}

/// A folder below `target/fuzz`.
fn folder(path: &str) -> Result<PathBuf> {
    let folder = process::target()?.join("fuzz").join(path);
    fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    Ok(folder)
}
