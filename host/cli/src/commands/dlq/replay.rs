//! `dlq replay`.

use std::collections::BTreeSet;

use mz_sink_admin::recovery::{DeadLetterSummary, ReplayReport};
use mz_sink_message::short_command;
use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::counted;

use super::{Chosen, Found, NONE, SinkArguments};
use crate::commands::catch_up;
use crate::commands::confirm::require;
use crate::commands::runtime::block_on;
use crate::commands::target::{Intent, Target};
use crate::output;

/// Arguments of `dlq replay`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    sink: SinkArguments,
    /// Show what would be written, without writing anything.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

/// Writes dead letters to the target.
///
/// # Errors
/// Returns an error if some could not be written; those are kept.
pub fn run(mut arguments: Arguments) -> Result<(), Failure> {
    let chosen = &mut arguments.chosen;
    let dry_run = arguments.dry_run;
    let named = chosen.take_sink(arguments.sink.scope.names_sink())?;
    let intent = Intent::action("dlq replay", arguments.yes);
    let mut target = (arguments.sink).target(named.as_ref(), None, &mut chosen.filters, intent)?;
    let is_unprompted = arguments.yes || dry_run;
    block_on(async {
        if let (Target::Local(executor), true, false) = (&mut target, arguments.yes, dry_run) {
            chosen.selection()?;
            executor.locate_for_update().await?;
        }
        let Found {
            count,
            superseded,
            requests,
        } = chosen.select(&mut target, is_unprompted).await?;
        if count == 0 {
            if !dry_run {
                target.admit_update().await?;
            }
            return output::print(NONE);
        }
        if superseded > 0 {
            output::print(&format!(
                "note: a later change has superseded {}. A keyed sink writes the current row. An \
                 event sink sends the outdated event, and then the current row\n",
                counted(superseded)
            ))?;
        }
        let question = format!("write {} to the target?", counted(count));
        require(&question, is_unprompted, "nothing was written")?;
        let mut is_complete = true;
        for ids in requests {
            let mut report = replay(&mut target, ids, dry_run, arguments.yes).await?;
            if report.lines.is_empty() {
                report.lines.push(report.message);
            }
            for line in report.lines {
                output::print(&format!("{}\n", output::one_line(&line)))?;
            }
            is_complete &= !report.is_incomplete;
        }
        if is_complete {
            return Ok(());
        }
        let failure = Failure::failed("dead-letter", "some dead letters could not be replayed");
        Err(target.advise(failure.advise_with("{} shows them", [short_command("dlq list")])))
    })
}

async fn replay(
    target: &mut Target,
    mut ids: Vec<String>,
    dry_run: bool,
    yes: bool,
) -> Result<ReplayReport, Failure> {
    match target.replay(ids.clone(), dry_run).await {
        Err(failure) if !dry_run => catch_up::offer(target, failure, yes).await?,
        result => return result,
    }
    // Catching up can settle dead letters, and no ids would select all.
    if !ids.is_empty() {
        let mut stored = BTreeSet::new();
        let add = |letter: DeadLetterSummary| {
            stored.insert(letter.id);
            Ok(())
        };
        target.dead_letters(&Default::default(), add).await?;
        ids.retain(|id| stored.contains(id));
        if ids.is_empty() {
            return Ok(ReplayReport {
                message: "catching up has settled the selected dead letters".into(),
                lines: Vec::new(),
                is_incomplete: false,
            });
        }
    }
    target.replay(ids, dry_run).await
}
