//! `dlq discard`.

use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{counted, remove};

use super::{Chosen, FileArguments, warn_of_cut};
use crate::commands::confirm::confirm;
use crate::output;

/// Arguments of `dlq discard`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    place: FileArguments,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

/// Takes rows out of the file.
///
/// # Errors
/// When the file cannot be rewritten: nothing is taken out then.
pub fn run(mut arguments: Arguments) -> Result<(), Failure> {
    let place = &arguments.place;
    let sink = arguments
        .chosen
        .take_sink(place.file.is_some() || place.scope.names_sink())?;
    let mut store = place.lock(sink.as_ref())?;
    warn_of_cut(&*store);
    let chosen = arguments.chosen.of(&*store)?;
    if chosen.is_empty() {
        return output::print("no dead letters\n");
    }
    let question = format!("discard {} permanently?", counted(chosen.len()));
    if !confirm(&question, arguments.yes)? {
        return output::print("nothing was discarded\n");
    }
    let text = remove(&mut *store, &chosen)?;
    output::print(&format!("{text}\n"))
}
