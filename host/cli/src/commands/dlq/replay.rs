//! `dlq replay`.

use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{counted, lock, replay_from};

use super::{Chosen, warn_of_cut};
use crate::commands::chosen::Scope;
use crate::commands::confirm::confirm;
use crate::commands::endpoints::Endpoints;
use crate::commands::runtime::block_on;
use crate::output;
use crate::telemetry::{self, LogFormat};

/// Arguments of `dlq replay`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    endpoints: Endpoints,
    /// Show what would be written, without writing anything.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

/// Writes rows into the target after all.
///
/// # Errors
/// When they could not be written; they stay in the file then.
pub fn run(mut arguments: Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let named = arguments.chosen.take_sink(arguments.scope.names_sink())?;
    let sink = arguments
        .scope
        .find_or_derive(named.as_ref(), &arguments.endpoints)?;
    let (component, config) = (sink.component()?, sink.config);
    let mut store = lock(&config)?;
    warn_of_cut(&*store);
    let chosen = arguments.chosen.of(&*store)?;
    if chosen.is_empty() {
        return output::print("no dead letters\n");
    }
    let question = format!(
        "write {} to the target of {:?}?",
        counted(chosen.len()),
        config.sink_id
    );
    if !arguments.dry_run && !confirm(&question, arguments.yes)? {
        return output::print("nothing was written\n");
    }
    let is_dry_run = arguments.dry_run;
    let replaying = replay_from(&mut *store, &component, config, chosen, is_dry_run);
    let (text, is_complete) = block_on(replaying)?;
    output::print(&text)?;
    match is_complete {
        true => Ok(()),
        false => Err(Failure::failed(
            "dead-letter",
            "some dead letters could not be replayed; `dlq list` shows them",
        )),
    }
}
