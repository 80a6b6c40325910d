//! `mz-wasm-sink checkpoint`.

use std::io::Read;
use std::path::{Path, PathBuf};

use mz_sink_core::checkpoint::{Checkpoint, MAX_BYTES, ViewIdentity};
use mz_sink_core::steer;
use mz_sink_core::types::Guarantee;
use mz_sink_runtime::{Deployment, Failure, checkpoint_ops};

use super::{table, time};
use crate::commands::chosen::{ChosenSink, NamedSink};
use crate::commands::confirm::confirm;
use crate::commands::runtime::block_on;
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};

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
    /// Print the stored checkpoint verbatim, even if it is corrupt.
    Export {
        #[command(flatten)]
        sink: ChosenSink,
    },
    /// Resume from a previously exported checkpoint. The sink redelivers the changes since then.
    Import {
        #[command(flatten)]
        sink: NamedSink,
        /// The file with the exported checkpoint, or `-` for standard input.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Let a component that was only renamed resume from the checkpoint, without a snapshot.
    AcceptComponent {
        #[command(flatten)]
        sink: ChosenSink,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Discard the sink's progress, for example if the checkpoint is corrupt. The sink restarts
    /// with a snapshot of every view, which replaces the rows in the target.
    Reset {
        #[command(flatten)]
        sink: ChosenSink,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
}

/// Shows or writes the checkpoint.
///
/// # Errors
/// When there is none, or it cannot be read or written.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    match &arguments.command {
        Command::Show { sink, json } => {
            let (deployment, text) = block_on(stored(sink))?;
            let found = Checkpoint::parse(&text, &deployment.config.sink_id);
            let found = found.map_err(|e| Failure::failed("checkpoint-unusable", e))?;
            output::print(&match json {
                true => output::json(&format!("{text}\n")),
                false => shown(&found),
            })
        }
        Command::Export { sink } => {
            let (_, text) = block_on(stored(sink))?;
            output::print(&format!("{text}\n"))
        }
        Command::Import { sink, from, yes } => {
            let given = read(from)?;
            import(&sink.clone().into(), &given, *yes)
        }
        Command::AcceptComponent { sink, yes } => block_on(accept_component(sink, *yes)),
        Command::Reset { sink, yes } => reset(sink, *yes),
    }
}

async fn stored(sink: &ChosenSink) -> Result<(Deployment, String), Failure> {
    let deployment = super::load(sink).await?;
    let (mut source, mut sink) = (deployment.source(), deployment.sink()?);
    let session = deployment.session();
    let standing = mz_sink_driver::standing(&mut source, &mut sink, &session).await;
    let standing = standing.map_err(|error| checkpoint_ops::session_failure(&error))?;
    match standing.stored {
        Some(text) => Ok((deployment, text)),
        None => Err(Failure::failed(
            "nothing-committed",
            "there is no checkpoint yet: run the sink first",
        )),
    }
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

fn import(sink: &ChosenSink, given: &str, is_sure: bool) -> Result<(), Failure> {
    let question = "resume from this checkpoint? The sink redelivers the changes since then, and \
                    the target is consistent again once it has caught up.";
    if !confirm(question, is_sure)? {
        return output::print("nothing was changed\n");
    }
    let written = block_on(async {
        let deployment = super::load(sink).await?;
        let sink_id = &deployment.config.sink_id;
        let counts = deployment.inspection.guarantee != Guarantee::AtLeastOnce;
        let decide = |stored: Option<&str>, views: Vec<_>| {
            steer::import(
                stored,
                given,
                sink_id,
                &views,
                counts,
                checkpoint_ops::operator(),
            )
        };
        checkpoint_ops::update(&deployment, decide).await
    })?;
    output::print(&format!(
        "the sink resumes from {}\n",
        written.frontier.map_or("the beginning".into(), time)
    ))
}

async fn accept_component(sink: &ChosenSink, is_sure: bool) -> Result<(), Failure> {
    let deployment = super::load(sink).await?;
    let name = &deployment.inspection.name;
    let question = format!("does {name:?} store its rows exactly as the previous component did?");
    if !confirm(&question, is_sure)? {
        return output::print("nothing was changed\n");
    }
    checkpoint_ops::accept_component(&deployment).await?;
    output::print(&format!(
        "{name:?} resumes from the checkpoint when the sink is started or restarted\n"
    ))
}

fn reset(sink: &ChosenSink, is_sure: bool) -> Result<(), Failure> {
    let text = block_on(async {
        let deployment = super::load(sink).await?;
        let about = checkpoint_ops::snapshot_effect(&deployment);
        let question = format!(
            "discard the sink's progress? It restarts with a snapshot of every view. {about}"
        );
        if !confirm(&question, is_sure)? {
            return Ok("nothing was changed\n".to_owned());
        }
        let (sink_id, digest) = (&deployment.config.sink_id, &deployment.inspection.digest);
        let decide = |stored: Option<&str>, views| {
            Ok(steer::reset(
                stored,
                sink_id,
                digest,
                views,
                checkpoint_ops::operator(),
            ))
        };
        checkpoint_ops::update(&deployment, decide).await?;
        Ok(format!("the sink restarts with a snapshot. {about}\n"))
    })?;
    output::print(&text)
}
