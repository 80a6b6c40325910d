//! `mz-wasm-sink check`: what can be known before a run.

mod report;

use clap::Args;
use mz_sink_config::CheckpointStore;
use mz_sink_message::{Finding, Level, Message};
use mz_sink_runtime::check::{self, CheckOptions, Report};
use mz_sink_runtime::{Deployment, Failure, preparation};

use crate::commands::chosen::ChosenSink;
use crate::commands::runtime::block_on;
use crate::config::{ComponentPlace, Config};
use crate::output;
use crate::telemetry::{self, LogFormat};
use report::Printer;

/// Arguments of `check`.
#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// Do not read the objects. This skips the checks of keys and sizes.
    #[arg(long)]
    no_data: bool,
    /// Do not open the sink. This skips the target and checkpoint checks.
    #[arg(long)]
    no_target: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

/// Runs all checks.
///
/// # Errors
/// With exit code 2 when the arguments, the configuration or the component cannot be used, and 1
/// when an error was found.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let options = CheckOptions {
        skip_data: arguments.no_data,
        skip_target: arguments.no_target,
    };
    let checked = arguments.sink.summarized().and_then(|(sink, summary)| {
        if !arguments.json {
            for line in summary.iter() {
                output::tell(line);
            }
        }
        print(&sink.component()?, sink.config, options, arguments.json)
    });
    checked.map_err(|error| arguments.sink.with_all_missing(error))
}

/// Runs the checks and prints their findings.
pub(super) fn print(
    component: &ComponentPlace,
    mut config: Config,
    options: CheckOptions,
    json: bool,
) -> Result<(), Failure> {
    let printer = Printer::new(json);
    let mut report = Report::new(move |finding| printer.print(finding));
    if let Err(failure) = mz_sink_supervisor::admin_tokens(&config.admin) {
        report.add(Finding::new("admin", "", Level::Error, failure.text()))?;
    }
    if config.admin.listen.is_some() {
        report.skipped(
            &["admin"],
            "admin.listen is not bound, because the sink may be running",
        )?;
    }
    // `serve` creates a sink's folder. Other commands need it, because it may be an unmounted volume.
    let _scratch;
    if let Some(CheckpointStore::File(path)) = &config.checkpoint.store
        && let Some(folder) = path
            .parent()
            .filter(|folder| config.is_served() && !folder.exists())
    {
        let text = Message::new("does not exist, so the sink starts anew")
            .advise("if it has run before, restore this folder");
        let folder = folder.display().to_string();
        report.add(Finding::new("checkpoint", &folder, Level::Warning, text))?;
        _scratch = preparation::use_scratch_folder(&mut config)?;
    }
    let checked = block_on(async {
        let deployment = Deployment::load(component, config, None).await?;
        check::run(&deployment, options, &mut report).await
    });
    for warning in mz_sink_connect::warnings() {
        report.add(Finding::new("connections", "", Level::Warning, warning))?;
    }
    printer.print_errors(report.findings())?;
    checked?;
    printer.finish(report.findings(), report.script())
}
