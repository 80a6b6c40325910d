//! `dlq replay`.

use mz_sink_admin::recovery::ReplayReport;
use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{counted, locate, lock, replay_from};
use serde_json::json;

use super::{Chosen, warn_of_cut};
use crate::commands::chosen::Scope;
use crate::commands::confirm::confirm;
use crate::commands::endpoints::Endpoints;
use crate::commands::remote::{ProcessArguments, ServedSink};
use crate::commands::runtime::block_on;
use crate::output;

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
    #[command(flatten)]
    server: ProcessArguments,
}

/// Writes rows into the target after all.
///
/// # Errors
/// When they could not be written; they stay in the file then.
pub fn run(mut arguments: Arguments) -> Result<(), Failure> {
    let named = arguments.chosen.take_sink(arguments.scope.names_sink())?;
    arguments.chosen.filters.sink_id =
        arguments
            .scope
            .sink_id_filter(named.as_ref(), &arguments.endpoints, &arguments.server);
    let is_local = arguments.endpoints.is_given();
    if let Some(sink) = arguments
        .scope
        .on_server(named.as_ref(), is_local, &arguments.server)?
    {
        return on_server(&sink, &arguments);
    }
    let sink = arguments
        .scope
        .find_or_derive(named.as_ref(), &arguments.endpoints)?;
    let component = sink.component()?;
    let config = block_on(locate(sink.component(), sink.config, !arguments.dry_run))?;
    let mut store = lock(&config)?;
    warn_of_cut(&*store);
    let chosen = arguments.chosen.of(&*store)?;
    if !is_confirmed(chosen.len(), &config.sink_id, &arguments)? {
        return Ok(());
    }
    let replaying = replay_from(&mut *store, &component, config, chosen, arguments.dry_run);
    let (text, is_complete) = block_on(replaying)?;
    output::print(&text)?;
    outcome(is_complete)
}

fn on_server(sink: &ServedSink, arguments: &Arguments) -> Result<(), Failure> {
    let is_unprompted = arguments.yes || arguments.dry_run;
    let (count, requests) = arguments.chosen.on_server(sink, is_unprompted)?;
    if !is_confirmed(count, &sink.name, arguments)? {
        return Ok(());
    }
    let mut is_complete = true;
    for ids in requests {
        let body = json!({ "ids": ids, "dry_run": arguments.dry_run });
        let mut report: ReplayReport = block_on(sink.post("dead-letters/replay", &body))?;
        if report.lines.is_empty() {
            report.lines.push(report.message);
        }
        for line in report.lines {
            output::print(&format!("{}\n", output::one_line(&line)))?;
        }
        is_complete &= !report.is_incomplete;
    }
    outcome(is_complete)
}

/// Prints the reason if the result is false.
fn is_confirmed(count: usize, sink: &str, arguments: &Arguments) -> Result<bool, Failure> {
    let question = format!("write {} to the target of {sink:?}?", counted(count));
    let reason = if count == 0 {
        "no dead letters\n"
    } else if arguments.dry_run || confirm(&question, arguments.yes)? {
        return Ok(true);
    } else {
        "nothing was written\n"
    };
    output::print(reason).map(|()| false)
}

fn outcome(is_complete: bool) -> Result<(), Failure> {
    if is_complete {
        return Ok(());
    }
    let text = "some dead letters could not be replayed; `dlq list` shows them";
    Err(Failure::failed("dead-letter", text))
}
