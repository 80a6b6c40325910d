//! `mz-wasm-sink resnapshot`.

use mz_sink_runtime::Failure;

use crate::commands::chosen::ChosenSink;
use crate::commands::confirm::require;
use crate::commands::remote;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, Target};
use crate::output;
use crate::telemetry::{self, LogFormat};

/// Arguments of `resnapshot`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// Resnapshot only this view. Can be repeated.
    #[arg(long, value_name = "NAME")]
    view: Vec<String>,
    /// Accept that the sink now reads a different Materialize environment, whose rows replace the
    /// target's.
    #[arg(long, conflicts_with = "view")]
    accept_environment: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    server: remote::ProcessArguments,
}

/// Asks for a new snapshot.
///
/// # Errors
/// When there is no checkpoint, or it cannot be written.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let what = match &arguments.view[..] {
        [] if arguments.accept_environment => "another environment's views".into(),
        [] => "all views".into(),
        views => mz_sink_message::names::quoted(views),
    };
    let sink = &arguments.sink;
    let server = &arguments.server;
    let intent = Intent::action("resnapshot", arguments.yes);
    let mut target = if let Some(served) = sink.on_server(server)? {
        Target::remote(served, intent)
    } else if let Some(name) = sink.running() {
        // Its process has the sink's environment variables, and restarts a version that has failed.
        Target::running(name, server, intent)?
    } else {
        Target::local(sink.summarized()?.0, server, intent)?
    };
    target.require_recovery()?;
    block_on(async {
        let (question, prefix) = match &mut target {
            Target::Local(executor) => {
                let effect = executor.snapshot_effect().await?;
                (format!("{what}? {effect}"), String::new())
            }
            Target::Remote(sink) => {
                let name = &sink.selector.name;
                (format!("{what} of {name}?"), format!("{name}: "))
            }
        };
        require(
            &format!("take a new snapshot of {question}"),
            arguments.yes,
            "nothing was changed",
        )?;
        let summary = if arguments.accept_environment {
            target.accept_environment().await?
        } else {
            target.resnapshot(&arguments.view).await?
        };
        output::print(&format!("{prefix}{}\n", output::one_line(&summary)))
    })
}
