//! `dlq discard`.

use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{counted, remove};
use serde_json::{Value, json};

use super::{Chosen, FileArguments, warn_of_cut};
use crate::commands::confirm::confirm;
use crate::commands::runtime::block_on;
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
    let place = &mut arguments.place;
    let sink = arguments
        .chosen
        .take_sink(place.file.is_some() || place.scope.names_sink())?;
    arguments.chosen.filters.sink_id = place.sink_id_filter(sink.as_ref());
    if let Some(sink) = place.on_server(sink.as_ref())? {
        let (count, requests) = arguments.chosen.on_server(&sink, arguments.yes)?;
        if !is_confirmed(count, arguments.yes)? {
            return Ok(());
        }
        return requests.iter().try_for_each(|ids| {
            let body = json!({ "ids": ids });
            let done: Value = block_on(sink.post("dead-letters/discard", &body))?;
            let message = output::one_line(done["message"].as_str().unwrap_or("done"));
            output::print(&format!("{message}\n"))
        });
    }
    let mut store = place.lock(sink.as_ref())?;
    warn_of_cut(&*store);
    let chosen = arguments.chosen.of(&*store)?;
    if !is_confirmed(chosen.len(), arguments.yes)? {
        return Ok(());
    }
    let text = remove(&mut *store, &chosen)?;
    output::print(&format!("{text}\n"))
}

/// Prints the reason if the result is false.
fn is_confirmed(count: usize, yes: bool) -> Result<bool, Failure> {
    let reason = if count == 0 {
        "no dead letters\n"
    } else if confirm(&format!("discard {} permanently?", counted(count)), yes)? {
        return Ok(true);
    } else {
        "nothing was discarded\n"
    };
    output::print(reason).map(|()| false)
}
