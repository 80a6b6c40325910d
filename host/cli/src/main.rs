//! `mz-wasm-sink`: run sandboxed WebAssembly sinks on Materialize change streams.
//!
//! This crate only connects the libraries with arguments, configuration, telemetry, signals and
//! exit codes. Code that tests call belongs in the libraries.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod allocator;
mod commands;
mod format;
mod help;
mod output;
mod progress;
mod signals;
mod telemetry;
#[cfg(test)]
mod tests;
mod traces;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use mz_sink_config as config;
use mz_sink_runtime::Failure;

use crate::telemetry::LogFormat;

/// Run sandboxed WebAssembly sinks on Materialize change streams.
#[derive(Parser)]
#[command(version, about, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Sync a view between simulated servers, kill the worker, and verify the result.
    Demo(commands::demo::Arguments),
    /// Write a configuration for a built-in sink, show the privileges it needs, and check it.
    ///
    /// Missing arguments are prompted for only on a terminal.
    Init(commands::init::Arguments),
    /// Read an object from Materialize and write its changes with a sink component.
    Run(commands::run::Arguments),
    /// Run the sinks of many tenants, each on its own, as a directory describes them.
    Serve(commands::serve::Arguments),
    /// Show which sinks the directory of `serve` describes. Also shows where their settings come
    /// from, and what would change with other files.
    Plan(commands::plan::Arguments),
    /// Put the files of a plan into the directory of `serve`, unless it has changed since.
    Apply(commands::apply::Arguments),
    /// Upload a sink to a running `serve`. It is rolled back if it fails to start.
    ///
    /// A tenant needs its `deploy_token` in MZ_WASM_SINK_TOKEN.
    Deploy(commands::remote::DeployArguments),
    /// Remove a sink from a running `serve`. Its target, checkpoint and dead letters are kept.
    Remove(commands::remote::RemoveArguments),
    /// Check everything that can be known before a run, and say how to fix what is wrong.
    ///
    /// This opens the sink, as a run does. When it is opened, a sink may create what it needs in
    /// the target; the turbopuffer sink creates nothing. The check changes nothing else.
    Check(commands::check::Arguments),
    /// Show what a sink component is and what it asks for. With a configuration, also shows what is granted.
    Inspect(commands::inspect::Arguments),
    /// Show the changes of a query or an object as JSON lines. Each line is one batch of closed
    /// changes.
    Tail(commands::tail::Arguments),
    /// List the running sinks: their state, how far they are behind, and what is wrong.
    Sinks(commands::remote::ListArguments),
    /// Pause a running sink. It stops after its write in flight.
    Pause(commands::remote::ActArguments),
    /// Resume a paused sink from its last commit.
    Resume(commands::remote::ActArguments),
    /// Start a sink of a running process again, also one that has failed.
    Restart(commands::remote::ActArguments),
    /// Show the log of a running process, or of one of its sinks.
    Logs(commands::remote::LogsArguments),
    /// Compare the target with its views, and show what differs. The sink can keep running.
    ///
    /// The exit code is 0 if the target is right, and 1 if something differs.
    Verify(commands::verify::Arguments),
    /// Show how far a sink has got, how far it is behind, and how long it could be stopped. It need
    /// not run.
    Status(commands::operate::StatusArguments),
    /// Read objects again, and replace their rows in the target. Readers see the old rows until then.
    Resnapshot(commands::operate::ResnapshotArguments),
    /// Show, export, import or reset the checkpoint.
    Checkpoint(commands::operate::CheckpointArguments),
    /// Decommission a sink. Removes what it has put into its target, its checkpoint and its dead
    /// letters. A worker that still runs stops.
    Retire(commands::operate::RetireArguments),
    /// List, show, replay or discard dead letters: rows that could not be written to the target.
    Dlq(commands::dlq::Arguments),
    /// Create the project of a new sink: source, test, configuration and SDK.
    New(commands::new::Arguments),
    /// Build the component of a sink's project, with the tools of its language.
    Build(commands::build::Arguments),
    /// Test a sink: play many scenarios with faults at each of its calls, and compare its target.
    ///
    /// Nothing else is needed if the target is an emulator. The exit code is 0 if the sink keeps its
    /// contract, and 1 if it does not.
    Test(commands::test::Arguments),
    /// Run a sink on a simulated Materialize in which you type SQL.
    ///
    /// By default it writes to the REAL target of the configuration, under a sink id and view names of
    /// its own, and removes its data at the end if the sink can. `--target` or `test.emulate` replaces
    /// HTTP servers with an emulator; PostgreSQL connections are always real.
    Dev(commands::dev::Arguments),
    /// Record the changes of an object into a file, which `test` can play. The values are replaced by
    /// others of the same form.
    Record(commands::record::Arguments),
    /// Print a configuration file with every setting, its default and its meaning.
    ExampleConfig(commands::example_config::Arguments),
    /// Print a script that completes the arguments of this program in a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print the manual page: `mz-wasm-sink man | man -l -`.
    Man,
    /// Compile the component on standard input: the other commands start this, with limits.
    #[command(hide = true)]
    Compile {
        /// Bytes of memory that it may use.
        memory: u64,
        /// Seconds of CPU time that it may use.
        seconds: u64,
    },
}

fn main() -> ExitCode {
    let matches = help::grouped(Arguments::command()).get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    signals::survive_long_files();
    let format = match &arguments.command {
        Command::Run(run) => run.log_format,
        Command::Serve(serve) => serve.log_format,
        _ => LogFormat::Text,
    };
    let result = match arguments.command {
        Command::Run(arguments) => {
            allocator::share_arena();
            commands::run::run(arguments)
        }
        Command::Serve(arguments) => commands::serve::run(&arguments),
        Command::Plan(arguments) => commands::plan::run(&arguments),
        Command::Apply(arguments) => commands::apply::run(&arguments),
        Command::Deploy(arguments) => commands::remote::deploy(&arguments),
        Command::Remove(arguments) => commands::remote::remove(&arguments),
        Command::Inspect(arguments) => commands::inspect::run(&arguments),
        Command::Check(arguments) => commands::check::run(&arguments),
        Command::Tail(arguments) => commands::tail::run(&arguments),
        Command::Verify(arguments) => commands::verify::run(&arguments),
        Command::Sinks(arguments) => commands::remote::list(&arguments),
        Command::Pause(arguments) => commands::remote::act(&arguments, "pause"),
        Command::Resume(arguments) => commands::remote::act(&arguments, "resume"),
        Command::Restart(arguments) => commands::remote::act(&arguments, "restart"),
        Command::Logs(arguments) => commands::remote::logs(&arguments),
        Command::Status(arguments) => commands::operate::status(&arguments),
        Command::Resnapshot(arguments) => commands::operate::resnapshot(&arguments),
        Command::Checkpoint(arguments) => commands::operate::checkpoint(&arguments),
        Command::Retire(arguments) => commands::operate::retire(&arguments),
        Command::Dlq(arguments) => commands::dlq::run(arguments),
        Command::New(arguments) => commands::new::run(&arguments),
        Command::Build(arguments) => commands::build::run(&arguments),
        Command::Dev(arguments) => commands::dev::run(&arguments),
        Command::Record(arguments) => commands::record::run(&arguments),
        Command::Test(arguments) => commands::test::run(&arguments),
        Command::Demo(arguments) => commands::demo::run(&arguments),
        Command::Init(arguments) => commands::init::run(&arguments),
        Command::ExampleConfig(arguments) => commands::example_config::run(&arguments),
        Command::Completions { shell } => commands::shell::completions(shell, Arguments::command()),
        Command::Man => commands::shell::manual(Arguments::command()),
        Command::Compile { memory, seconds } => {
            return mz_sink_sandbox::compile_for_parent(memory, seconds);
        }
    };
    traces::flush();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(&error, format);
            if format == LogFormat::Text && commands::endpoints::is_used(&matches) {
                // Without a reader only the exit code is left.
                drop(output::tell(commands::endpoints::NOTE));
            }
            error.exit_code()
        }
    }
}

/// Tells the user why the program ends, in a form that fits the log.
fn report(error: &Failure, format: LogFormat) {
    let (code, text) = (error.code(), error.text());
    match format {
        // Without a reader only the exit code is left.
        LogFormat::Text => drop(output::tell(&format!("error[{code}]: {text}"))),
        LogFormat::Json => tracing::error!(code = %code, "{}", output::one_line(text)),
    }
}
