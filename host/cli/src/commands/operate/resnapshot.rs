//! `mz-wasm-sink resnapshot`.

use mz_sink_runtime::{Failure, checkpoint_ops};
use serde_json::{Value, json};

use crate::commands::chosen::ChosenSink;
use crate::commands::confirm::confirm;
use crate::commands::remote;
use crate::commands::runtime::block_on;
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
/// When nothing is committed yet, or the checkpoint cannot be written.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let what = match &arguments.view[..] {
        [] if arguments.accept_environment => "another environment's views".into(),
        [] => "all views".into(),
        views => views.join(", "),
    };
    let mut details = json!({ "views": arguments.view });
    // An older process refuses unknown fields.
    if arguments.accept_environment {
        details["accept_environment"] = true.into();
    }
    let is_confirmed = |name: &str| {
        confirm(
            &format!("take a new snapshot of {what} of {name}?"),
            arguments.yes,
        )
    };
    if let Some(sink) = arguments.sink.on_server(&arguments.server)? {
        sink.require_recovery()?;
        if !is_confirmed(&sink.name)? {
            return output::print("nothing was changed\n");
        }
        let done: Value = block_on(sink.post("resnapshot", &details))?;
        let message = output::one_line(done["message"].as_str().unwrap_or("done"));
        return output::print(&format!("{}: {message}\n", sink.name));
    }
    if let Some(name) = arguments.sink.running() {
        if !is_confirmed(name)? {
            return output::print("nothing was changed\n");
        }
        return output::print(&remote::ask_running(name, "resnapshot", &details)?);
    }
    let asked = block_on(async {
        let deployment = super::load(&arguments.sink).await?;
        let about = checkpoint_ops::snapshot_effect(&deployment);
        if !confirm(
            &format!("take a new snapshot of {what}? {about}"),
            arguments.yes,
        )? {
            return Ok(None);
        }
        if arguments.accept_environment {
            return checkpoint_ops::accept_environment(&deployment)
                .await
                .map(Some);
        }
        checkpoint_ops::request_snapshot(&deployment, &arguments.view)
            .await
            .map(Some)
    })?;
    let text = asked.unwrap_or_else(|| "nothing was changed".into());
    output::print(&format!("{text}\n"))
}
