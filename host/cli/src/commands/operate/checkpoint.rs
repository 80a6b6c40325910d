//! `mz-wasm-sink checkpoint`.

use std::io::Read;
use std::path::{Path, PathBuf};

use mz_sink_core::checkpoint::{Checkpoint, MAX_BYTES, ViewIdentity};
use mz_sink_core::steer::{self, TargetContents};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops};

use super::{table, time, with_sink};
use crate::commands::chosen::{ChosenSink, NamedSink};
use crate::commands::confirm::require;
use crate::commands::target::Intent;
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};

const UNCHANGED: &str = "nothing was changed";

/// Arguments of `checkpoint`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the sink's committed frontier and source objects.
    Show {
        #[command(flatten)]
        sink: ChosenSink,
        /// Print the stored JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Print the stored checkpoint verbatim, even if the sink cannot resume from it.
    ///
    /// A corrupt checkpoint file is refused. Copy the file instead.
    Export {
        #[command(flatten)]
        sink: ChosenSink,
    },
    /// Resume from a previously exported checkpoint. The sink redelivers the changes since then.
    ///
    /// A sink that stores rows takes a snapshot instead if its target has no checkpoint.
    Import {
        #[command(flatten)]
        sink: NamedSink,
        /// The file with the exported checkpoint, or `-` for standard input.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// Take no snapshot, because the target already has the rows of this checkpoint.
        #[arg(long)]
        rows_copied: bool,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Let a component that was only renamed resume from the checkpoint, without a snapshot.
    AcceptComponent(Update),
    /// Confirm that a changed embeddings endpoint serves the same model, so the stored vectors stay valid.
    AcceptEndpoint(Update),
    /// Discard the sink's progress, for example if it cannot resume from its checkpoint. The sink
    /// restarts with a snapshot of every view, which replaces the rows in the target.
    ///
    /// A corrupt checkpoint file is never overwritten. Replace it with its `.previous` file, or
    /// delete it first.
    Reset(Update),
}

#[derive(clap::Args)]
struct Update {
    #[command(flatten)]
    sink: ChosenSink,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

impl Update {
    fn run(
        &self,
        command: &'static str,
        update: impl AsyncFn(&Deployment, bool) -> Result<String, Failure>,
    ) -> Result<String, Failure> {
        let update = async |deployment: Deployment| update(&deployment, self.yes).await;
        with_sink(&self.sink, Intent::action(command, self.yes), update)
    }
}

/// Shows or writes the checkpoint.
///
/// # Errors
/// When there is none, or it cannot be read or written.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let text = match &arguments.command {
        Command::Show { sink, json } => {
            with_sink(sink, Intent::query("checkpoint show"), async |deployment| {
                let text = stored(&deployment).await?;
                let found = Checkpoint::parse(&text, &deployment.config.sink_id);
                let found =
                    found.map_err(|e| Failure::failed("checkpoint-unusable", e.message()))?;
                Ok(if *json {
                    output::json(&format!("{text}\n"))
                } else {
                    shown(&found)
                })
            })
        }
        Command::Export { sink } => {
            let export = async |deployment| Ok(stored(&deployment).await? + "\n");
            with_sink(sink, Intent::query("checkpoint export"), export)
        }
        Command::Import {
            sink,
            from,
            rows_copied,
            yes,
        } => {
            let given = read(from)?;
            let intent = Intent::action("checkpoint import", *yes);
            let import = async |deployment| import(&deployment, &given, *rows_copied, *yes).await;
            with_sink(&sink.clone().into(), intent, import)
        }
        Command::AcceptComponent(update) => {
            update.run("checkpoint accept-component", accept_component)
        }
        Command::AcceptEndpoint(update) => {
            update.run("checkpoint accept-endpoint", accept_endpoint)
        }
        Command::Reset(update) => update.run("checkpoint reset", reset),
    };
    output::print(&text?)
}

async fn stored(deployment: &Deployment) -> Result<String, Failure> {
    deployment.stored_checkpoint().await?.ok_or_else(|| {
        Failure::failed("nothing-committed", "there is no checkpoint yet")
            .map_message(|message| message.advise_after(": ", "run the sink first"))
    })
}

fn shown(found: &Checkpoint) -> String {
    let writer = match (found.is_held(), found.is_released()) {
        (true, _) => "a command that is still running or was interrupted",
        (_, true) => "a command",
        _ => "a worker",
    };
    let frontier = found.frontier.map_or("nothing is committed".into(), time);
    let mut rows = vec![
        ("sink id", one_line(&found.sink_id)),
        ("frontier", frontier),
        ("epoch", found.epoch.to_string()),
        ("generation", found.generation.to_string()),
        ("written by", writer.into()),
        ("component", one_line(&found.component)),
    ];
    rows.extend(found.views.iter().map(|view| ("view", of_view(view))));
    table(&rows)
}

fn of_view(view: &ViewIdentity) -> String {
    let mut text = format!("{} from {} ({})", view.name, view.object, view.id);
    if !view.key.is_empty() {
        text += &format!(", key {}", view.key.join(", "));
    }
    if view.needs_snapshot {
        text += ", waiting for a new snapshot";
    }
    one_line(&text)
}

/// A text that is not much longer than a checkpoint can be.
fn read(from: &Path) -> Result<String, Failure> {
    let read = || {
        let file: Box<dyn Read> = match from.to_str() {
            Some("-") => Box::new(std::io::stdin()),
            _ => Box::new(std::fs::File::open(from)?),
        };
        let mut text = String::new();
        file.take(2 * MAX_BYTES as u64).read_to_string(&mut text)?;
        Ok::<_, std::io::Error>(text)
    };
    read().map_err(|e| Failure::usage("arguments", format!("{}: {e}", from.display())))
}

async fn import(
    deployment: &Deployment,
    given: &str,
    rows_copied: bool,
    is_sure: bool,
) -> Result<String, Failure> {
    let question = "resume from this checkpoint? The sink redelivers the changes since then, and \
                    the target is consistent again once it has caught up.";
    require(question, is_sure, UNCHANGED)?;
    let contents = match deployment.inspection.guarantee {
        Guarantee::AtLeastOnce => TargetContents::Events,
        _ if rows_copied => TargetContents::CopiedRows,
        _ => TargetContents::Rows,
    };
    let sink_id = &deployment.config.sink_id;
    let decide = |stored: Option<&str>, views: Vec<_>| {
        let operator = checkpoint_ops::operator();
        steer::import_into(stored, given, sink_id, &views, contents, operator)
    };
    let written = checkpoint_ops::update(deployment, decide).await?;
    let frontier = written.frontier.map_or("the beginning".into(), time);
    let mut text = format!("the sink resumes from {frontier}\n");
    let reloaded = written.views.iter().filter(|view| view.needs_snapshot);
    let reloaded: Vec<_> = reloaded.map(|view| view.name.as_str()).collect();
    if !reloaded.is_empty() {
        text += &format!(
            "it takes a snapshot of {}",
            one_line(&mz_sink_message::names::quoted(&reloaded))
        );
        if contents == TargetContents::Rows && deployment.session().envelope == Envelope::Upsert {
            text += ", because the target may lack rows; if you have copied them, import again \
                     with --rows-copied";
        }
        text.push('\n');
    }
    Ok(text)
}

async fn accept_component(deployment: &Deployment, is_sure: bool) -> Result<String, Failure> {
    let name = &deployment.inspection.name;
    let question = format!("does {name:?} store its rows exactly as the previous component did?");
    require(&question, is_sure, UNCHANGED)?;
    checkpoint_ops::accept_component(deployment).await?;
    Ok(format!(
        "{name:?} resumes from the checkpoint when the sink is started or restarted\n"
    ))
}

async fn accept_endpoint(deployment: &Deployment, is_sure: bool) -> Result<String, Failure> {
    require(
        "does each endpoint serve the model that computed the stored vectors?",
        is_sure,
        UNCHANGED,
    )?;
    checkpoint_ops::accept_endpoint(deployment).await?;
    Ok("the configured endpoints are accepted, and the stored vectors are kept\n".into())
}

async fn reset(deployment: &Deployment, is_sure: bool) -> Result<String, Failure> {
    let about = checkpoint_ops::reset_effect(deployment);
    let question =
        format!("discard the sink's progress? It restarts with a snapshot of every view. {about}");
    require(&question, is_sure, UNCHANGED)?;
    let sink_id = &deployment.config.sink_id;
    let digest = &deployment.inspection.digest;
    let decide = |stored: Option<&str>, views| {
        let operator = checkpoint_ops::operator();
        Ok(steer::reset(stored, sink_id, digest, views, operator))
    };
    checkpoint_ops::update(deployment, decide).await?;
    Ok(format!("the sink restarts with a snapshot. {about}\n"))
}
