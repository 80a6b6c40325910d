//! `mz-wasm-sink`: run sandboxed WebAssembly sinks on Materialize change streams.
//!
//! This crate only connects the libraries with arguments, configuration, telemetry, signals and
//! exit codes. Code that tests call belongs in the libraries.
//!
//! `host/server` builds the same source with `server_only`, which leaves out Kubernetes and the
//! commands for sink authors.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod allocator;
mod commands;
mod format;
mod help;
mod long_url;
mod memory_guard;
mod misplaced_url;
mod output;
mod progress;
mod reader;
mod signals;
mod telemetry;
#[cfg(test)]
mod tests;
mod traces;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use mz_sink_config as config;
use mz_sink_runtime::{Failure, machine};

use crate::commands::advice::Invocation;
use crate::telemetry::LogFormat;

/// Run sandboxed WebAssembly sinks on Materialize change streams.
#[derive(Parser)]
#[command(version = env!("MZ_WASM_SINK_VERSION"), about, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Sync a view between simulated servers, kill the worker, and verify the result.
    #[cfg(not(server_only))]
    Demo(commands::demo::Arguments),
    /// Write a configuration for a sink, show the privileges it needs, and check it.
    ///
    /// On a terminal, it prompts for missing arguments.
    #[command(after_help = help::EXAMPLES)]
    Init(commands::init::Arguments),
    /// Read an object from Materialize and write its changes with a sink component.
    #[command(after_help = help::EXAMPLES)]
    Run(commands::run::Arguments),
    /// Run the sinks of many tenants, isolated from each other, from a configuration directory.
    Serve(commands::serve::Arguments),
    /// Show the sinks in a `serve` configuration directory. Also shows where their settings come
    /// from, and previews changes to the files.
    Plan(commands::plan::Arguments),
    /// Apply a saved plan to the `serve` configuration directory, unless the directory has changed
    /// since.
    Apply(commands::apply::Arguments),
    /// Upload a sink to a running `serve`. It is rolled back if it fails to start.
    ///
    /// A tenant needs its `deploy_token` in MZ_WASM_SINK_TOKEN.
    Deploy(commands::remote::deploy::Arguments),
    /// Return a deployed sink to its previous component and settings. A second rollback undoes the
    /// first.
    Rollback(commands::remote::deploy::NameArguments),
    /// Remove a sink from a running `serve`. Its target, checkpoint and dead letters are kept.
    Remove(commands::remote::deploy::NameArguments),
    /// Run preflight checks, and explain how to fix any problems.
    ///
    /// This opens the sink, as a run does. On opening, a sink may create what it needs in the
    /// target. The check leaves no other changes.
    Check(commands::check::Arguments),
    /// Show a sink component's metadata and the permissions it requests. With a configuration, also
    /// shows what is granted.
    Inspect(commands::inspect::Arguments),
    /// Stream the changes of a query or an object as JSON lines. Each line is one batch of changes
    /// with complete timestamps.
    Tail(commands::tail::Arguments),
    /// List the running sinks with their state, lag and errors.
    Sinks(commands::remote::list::Arguments),
    /// Pause a sink, also across restarts. It stops after any write in flight.
    Pause(commands::remote::pause::PauseArguments),
    /// Resume a paused sink from its last commit.
    Resume(commands::remote::pause::Arguments),
    /// Restart a sink in a running process, including a sink that has failed.
    Restart(commands::remote::act::Arguments),
    /// Show the log of a running process, or of one of its sinks.
    Logs(commands::remote::logs::Arguments),
    /// Compare the target with its views, and show the differences. The sink can keep running.
    ///
    /// The exit code is 0 if the target matches, and 1 if it differs.
    Verify(commands::verify::Arguments),
    /// Explain why one row is in the target, or is not. The sink can keep running.
    Explain(commands::explain::Arguments),
    /// Send some rows again, or an event sink's changes of a period. A running worker waits meanwhile.
    Resend(commands::resend::Arguments),
    /// Show whether a sink is running, behind, stuck, paused, stopped or failed, since when, and why.
    Status(commands::operate::status::Arguments),
    /// Take a new snapshot of objects, and replace their rows in the target. Readers see the old
    /// rows until it completes, except with a leased sink, which clears them first unless its target is shared.
    Resnapshot(commands::operate::resnapshot::Arguments),
    /// Show, export, import or reset the checkpoint.
    Checkpoint(commands::operate::checkpoint::Arguments),
    /// Decommission a sink. Removes its data from the target and its checkpoint, and keeps its dead
    /// letters elsewhere. A running worker stops.
    Retire(commands::operate::retire::Arguments),
    /// List, show, replay or discard dead letters: rows that could not be written to the target.
    Dlq(commands::dlq::Arguments),
    /// Create a new sink project: source, test, configuration and SDK.
    ///
    /// In Rust, JavaScript, TypeScript and Python, the sink defines `put`, `delete` and `clear`,
    /// and the host keeps its checkpoint. The other languages have only the full interface.
    #[cfg(not(server_only))]
    New(commands::new::Arguments),
    /// Build a sink project into a component, using its language's toolchain.
    #[cfg(not(server_only))]
    Build(commands::build::Arguments),
    /// Test a sink: run scenarios with faults injected at each of its calls, and verify the target.
    ///
    /// No servers are needed if the target is an emulator. The exit code is 0 if the sink honors
    /// its contract, and 1 if it does not.
    #[cfg(not(server_only))]
    Test(commands::test::Arguments),
    /// Run a sink against a simulated Materialize with an interactive SQL prompt.
    ///
    /// By default it writes to the REAL target of the configuration, under a separate sink id and
    /// view names, and removes its data on exit if the sink supports that. `--target` or
    /// `test.emulate` replaces HTTP servers with an emulator; PostgreSQL connections are always
    /// real.
    #[cfg(not(server_only))]
    Dev(commands::dev::Arguments),
    /// Run an in-memory target, to try a sink with `run` before it has a real one.
    #[cfg(not(server_only))]
    Emulate(commands::emulate::Arguments),
    /// Record an object's changes to a file that `test` can replay. Values are replaced with
    /// pseudonyms of the same format.
    #[cfg(not(server_only))]
    Record(commands::record::Arguments),
    /// Print a configuration file with every setting, its default and its meaning.
    ExampleConfig(commands::example_config::Arguments),
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print the manual page: `mz-wasm-sink man | man -l -`.
    Man,
    /// Compile the component on standard input. Other commands run this as a subprocess with
    /// resource limits.
    #[command(hide = true)]
    Compile {
        /// The memory limit in bytes.
        memory: u64,
        /// The CPU time limit in seconds.
        seconds: u64,
    },
}

fn main() -> ExitCode {
    let mut command = help::grouped(Arguments::command());
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let matches = matches.map_err(misplaced_url::hidden);
    let matches = matches.unwrap_or_else(|error| help::explained(error).exit());
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    signals::survive_long_files();
    machine::allow_open_files();
    let invocation = Invocation::new(&matches);
    reader::set(invocation.audience(), invocation.log_audience());
    let is_server = matches!(arguments.command, Command::Serve(_));
    telemetry::name_sinks_in_log(is_server);
    let format = match &arguments.command {
        Command::Run(run) => run.log_format,
        Command::Serve(serve) => serve.log_format,
        _ => LogFormat::Text,
    };
    let checked = long_url::check(&matches).and_then(|()| misplaced_url::check(&command, &matches));
    if let Err(error) = checked.and_then(|()| invocation.refuse_placeholders()) {
        telemetry::start(format);
        report(&error, format);
        return error.exit_code();
    }
    drop(command);
    if let Command::Verify(_) | Command::Dlq(_) | Command::Resend(_) = arguments.command {
        memory_guard::start();
    }
    let result = match arguments.command {
        Command::Run(arguments) => {
            allocator::share_arena();
            commands::run::run(arguments)
        }
        Command::Serve(arguments) => {
            allocator::shrink_sqlite_connections();
            commands::serve::run(&arguments)
        }
        Command::Plan(arguments) => commands::plan::run(&arguments),
        Command::Apply(arguments) => commands::apply::run(&arguments),
        Command::Deploy(arguments) => commands::remote::deploy::deploy(&arguments),
        Command::Rollback(arguments) => commands::remote::deploy::rollback(&arguments),
        Command::Remove(arguments) => commands::remote::deploy::remove(&arguments),
        Command::Inspect(arguments) => commands::inspect::run(&arguments),
        Command::Check(arguments) => commands::check::run(&arguments),
        Command::Tail(arguments) => commands::tail::run(&arguments),
        Command::Verify(arguments) => commands::verify::run(&arguments),
        Command::Explain(arguments) => commands::explain::run(&arguments),
        Command::Resend(arguments) => commands::resend::run(&arguments),
        Command::Sinks(arguments) => commands::remote::list::run(&arguments),
        Command::Pause(arguments) => commands::remote::pause::pause(&arguments),
        Command::Resume(arguments) => commands::remote::pause::resume(&arguments),
        Command::Restart(arguments) => commands::remote::act::restart(&arguments),
        Command::Logs(arguments) => commands::remote::logs::run(&arguments),
        Command::Status(arguments) => commands::operate::status::run(&arguments),
        Command::Resnapshot(arguments) => commands::operate::resnapshot::run(&arguments),
        Command::Checkpoint(arguments) => commands::operate::checkpoint::run(&arguments),
        Command::Retire(arguments) => commands::operate::retire::run(&arguments),
        Command::Dlq(arguments) => commands::dlq::run(arguments),
        #[cfg(not(server_only))]
        Command::New(arguments) => commands::new::run(&arguments),
        #[cfg(not(server_only))]
        Command::Build(arguments) => commands::build::run(&arguments),
        #[cfg(not(server_only))]
        Command::Dev(arguments) => commands::dev::run(&arguments),
        #[cfg(not(server_only))]
        Command::Emulate(arguments) => commands::emulate::run(&arguments),
        #[cfg(not(server_only))]
        Command::Record(arguments) => commands::record::run(&arguments),
        #[cfg(not(server_only))]
        Command::Test(arguments) => commands::test::run(&arguments),
        #[cfg(not(server_only))]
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
            let error = error.for_audience(&reader::with_sink_id(match format {
                LogFormat::Text => invocation.audience(),
                LogFormat::Json => invocation.log_audience(),
            }));
            report(&error, format);
            if format == LogFormat::Text {
                for note in invocation.notes(&error) {
                    output::tell(&format!("  note: {note}"));
                }
            }
            error.exit_code()
        }
    }
}

/// Tells the user why the program ends, in a form that fits the log.
fn report(error: &Failure, format: LogFormat) {
    match format {
        LogFormat::Text => output::error(error),
        LogFormat::Json => {
            let line = reader::line(error.message(), &error.audience());
            tracing::error!(code = %error.code(), "{line}");
        }
    }
}
