//! Development commands, run as `cargo xtask …`.
//!
//! This is the first crate that is compiled after a clone, so it has few dependencies: no async
//! runtime, no wasmtime, and of the product only what builds sinks.

/// Replaces std's `println!` in the whole crate. That one panics when the reader has closed the
/// pipe, as `head` does.
macro_rules! println {
    ($($text:tt)*) => { $crate::print_line(std::io::stdout(), format_args!($($text)*)) };
}

/// The same as [`println!`], but writes to standard error.
macro_rules! eprintln {
    ($($text:tt)*) => { $crate::print_line(std::io::stderr(), format_args!($($text)*)) };
}

mod background;
mod bench;
mod builtins;
mod cargo_test;
mod checks;
mod clippy;
mod compat;
mod conda;
mod crates;
mod debian;
mod demo;
mod deny;
mod dist;
mod embeddings;
mod fuzz;
mod guests;
mod hostile;
mod install;
mod kubelet;
mod kubernetes;
mod linters;
mod materialize;
mod meilisearch;
mod opensearch;
mod packages;
mod pgvector;
mod platforms;
mod privileged;
mod process;
mod protocols;
mod pubsub;
mod recipes;
mod released;
mod remaining;
mod sdks;
mod setup;
mod share;
mod sim;
mod slow;
mod soak;
mod sources;
mod test;
mod test_targets;
mod toolchain;
mod turbopuffer;
mod valkey;
mod versions;
mod workspace;

use std::fmt::Arguments as Text;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// This name stands for all components in `conformance/fixtures/guests/hostile`.
const HOSTILE: &str = "hostile";

/// Development commands for mz-wasm-sink.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Install everything that building and testing need.
    Setup,
    /// Build the sinks of every language into components under target/guests.
    Guests {
        /// Only these, by component name. `hostile` runs the components that attack the host.
        #[arg(value_parser = [&guests::names()[..], &[HOSTILE]].concat())]
        only: Vec<String>,
    },
    /// Rebuild the stale built-in sinks in host/builtins.
    Builtins {
        /// Change nothing: rebuild all of them, and fail unless the embedded ones are identical.
        #[arg(long)]
        verify: bool,
    },
    /// Build the release archive, the wheels, the npm packages and their checksums in target/dist.
    Dist {
        /// Package this binary instead of building one.
        #[arg(long)]
        program: Option<PathBuf>,
    },
    /// Install into a temporary folder, test the result, and print its size and timings.
    TestInstall {
        /// Default: all.
        source: Option<install::Source>,
    },
    /// Check that the core does no I/O, and that the dependencies between crates have the right
    /// direction.
    Checks,
    /// Keep components of the current version of the contract in conformance/fixtures/compat. Do this before a
    /// release.
    Compat,
    /// Run the demo with simulated servers, and check the result.
    Demo {
        /// `--rows N` grows the stream, `--json` prints one object, `--keep` leaves servers up.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Compare the throughput with native code and a Python loop, or that of sinks in each
    /// language.
    Bench {
        /// `--rows N`, `--python-rows N`, `--rounds N`. Before them: `languages`, `turbopuffer`,
        /// `postgres`, `redis`, `opensearch`, `webhook`, `secrets`, `verify`, `start`, or `crowd`,
        /// `restart`, `tenants`, `catalog` and `neighbours` for many sinks in one process. `profile`
        /// before the name runs a benchmark under `perf`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Simulate the whole worker with injected failures, for many seeds.
    Sim {
        /// `--seeds N --first K` or `--seed N` to repeat one; `--bites`, `--sweep`, `--help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Fuzz the parsers of foreign data: rows, streams, checkpoints, configurations.
    Fuzz(fuzz::Options),
    /// Kill real processes and check the target after each kill, or write very many batches.
    Soak {
        /// `sim --cycles N`, `--seed S` to repeat a plan, `--json`; `postgres`; `redis`; `serve --sinks N`;
        /// `kubernetes --sinks N`; `memory --batches N`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<String>,
    },
    /// Run all checks and tests; use `--quick` between edits.
    Test(test::Options),
    /// Print which share of the test matrices this commit runs, as a value for E2E_ROTATION.
    Rotation,
}

fn main() -> ExitCode {
    let result = match Arguments::parse().task {
        Task::Demo { arguments } => return finish(demo::demo(&arguments)),
        Task::Bench { arguments } => return finish(bench::run(&arguments)),
        Task::Soak { arguments } => return finish(soak::run(&arguments)),
        Task::Sim { arguments } => return finish(sim::run(&arguments)),
        Task::Fuzz(options) => fuzz::run(&options),
        Task::Setup => setup::run(),
        Task::Guests { only } if only == [HOSTILE] => hostile::guests(),
        Task::Guests { only } => guests::run(&only),
        Task::Builtins { verify: false } => builtins::regenerate(),
        Task::Builtins { verify: true } => builtins::verify(),
        Task::Dist { program } => dist::run(program),
        Task::TestInstall { source } => install::test(source),
        Task::Checks => checks::run(),
        Task::Compat => compat::keep(),
        Task::Test(options) => test::run(&options),
        Task::Rotation => {
            println!("{}", share::rotation_of_commit());
            Ok(())
        }
    };
    finish(result.map(|()| ExitCode::SUCCESS))
}

fn finish(result: anyhow::Result<ExitCode>) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            for cause in error.chain().skip(1) {
                eprintln!("  because: {cause}");
            }
            ExitCode::FAILURE
        }
    }
}

/// The exit code that a shell reports for a program that SIGPIPE has ended. This program uses the
/// same one.
const READER_HAS_GONE: i32 = 128 + 13;

/// Writes a line. Ends the program without a message if this fails.
fn print_line(mut out: impl Write, line: Text) {
    if writeln!(out, "{line}").is_err() {
        std::process::exit(READER_HAS_GONE);
    }
}
