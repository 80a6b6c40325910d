//! `mz-wasm-sink retire`.

use mz_sink_compare::verification::Unrepaired;
use mz_sink_driver::{Belongings, SteerFailure};
use mz_sink_message::shell_word;
use mz_sink_runtime::dead_letters::{Retired, RetiredStore};
use mz_sink_runtime::ledger::SinkLedger;
use mz_sink_runtime::{Config, Deployment, Failure, checkpoint_ops, dead_letters, last_failure};

use super::with_sink;
use crate::commands::chosen::ChosenSink;
use crate::commands::confirm::require;
use crate::commands::target::Intent;
use crate::output::{self, one_line};
use crate::telemetry::{self, LogFormat};

const TABLE: &str = "the table mz_wasm_sink_dead_letters";

/// Arguments of `retire`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    sink: ChosenSink,
    /// Remove the checkpoint, but leave the rows in the target.
    #[arg(long)]
    keep_data: bool,
    /// Clear the target of a leased sink, even if another sink may have written to it.
    #[arg(long, conflicts_with = "keep_data")]
    delete_data: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    yes: bool,
}

/// Ends a sink for good.
///
/// # Errors
/// When it cannot be removed from its target.
pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    telemetry::start(LogFormat::Text);
    let intent = Intent::action("retire", arguments.yes);
    with_sink(&arguments.sink, intent, async |deployment: Deployment| {
        let session = deployment.session();
        let mut source = deployment.source();
        let mut sink = deployment.sink()?;
        let found = mz_sink_driver::belongings(&mut source, &mut sink, &session).await;
        let found = found.map_err(|error| checkpoint_ops::session_failure(&error))?;
        let Some(Belongings {
            things: mut found,
            has_checkpoint,
        }) = found
        else {
            return Err(unable());
        };
        let state = deployment.state()?;
        dead_letters::admit_removal(state, has_checkpoint)?;
        let doubt = (state
            .successor()
            .map(|id| format!("the sink {id} has written them since")))
        .or_else(|| {
            if found.is_empty() {
                None
            } else {
                state.doubt_about_rows()
            }
        })
        .or_else(|| {
            let has_other_rows = state.verification()?.unrepaired == Some(Unrepaired::OtherRows);
            (has_other_rows && !found.is_empty())
                .then(|| "the last comparison found rows that may belong to another writer".into())
        });
        let has_chosen = arguments.keep_data || arguments.delete_data;
        let doubt = if has_chosen { None } else { doubt };
        if let Some(reason) = &doubt {
            // Once the checkpoint is gone, only this setting says that the target is the sink's own.
            let setting = if state.is_leased() {
                " --other-rows replace"
            } else {
                ""
            };
            output::print(&format!(
                "the rows stay in the target, because {}; to clear it anyway, run this command with \
                 --delete-data{setting}\n",
                one_line(reason)
            ))?;
        }
        let keep_data = arguments.keep_data || doubt.is_some();
        if !keep_data && has_checkpoint && found.is_empty() && state.is_leased() {
            output::print(
                "the rows stay in the target, because this sink cannot remove them, or would also \
                 remove those of other writers\n",
            )?;
        }
        if keep_data {
            found.clear();
        }
        if state.is_leased() {
            // A leased sink can only remove a whole collection.
            for thing in &mut found {
                thing.push_str(", including any records that other writers have added there");
            }
        }
        let is_in_target = has_checkpoint || !found.is_empty();
        if has_checkpoint {
            found.push("the checkpoint".into());
        }
        let config = &state.config();
        // The files of another address stay, because this target may be a clone of the one there.
        let copy = if is_in_target && state.is_borrowed() {
            "its copy of "
        } else {
            ""
        };
        let has_file = (config.dead_letter.path.as_ref()).is_some_and(|path| path.exists());
        let has_rows = config.dead_letter.store.is_some()
            && dead_letters::summarize(config)?.is_some_and(|letters| letters.stored > 0);
        let is_shared = (has_file || has_rows) && state.shares_dead_letters();
        if (has_file || has_rows) && !is_shared {
            found.push(format!(
                "{copy}the store of dead letters; any that it has are moved and kept"
            ));
        }
        let mut ledger = SinkLedger::locate(&deployment)?;
        let has_ledger = !ledger.is_missing_file() && ledger.exists().await?;
        found.extend(has_ledger.then(|| format!("{copy}the ledger in {}", ledger.location())));
        if !last_failure::files(&deployment.config).is_empty() {
            found.push("the record of its last failure".into());
        }
        if found.is_empty() {
            if is_shared {
                print_shared_letters(config)?;
            }
            let id = &deployment.config.sink_id;
            return output::print(&format!("found nothing to remove for the sink `{id}`\n"));
        }
        let list: Vec<_> = found
            .iter()
            .map(|thing| format!("  {}\n", one_line(thing)))
            .collect();
        output::print(&format!(
            "the following belongs to the sink:\n{}",
            list.concat()
        ))?;
        require("remove all of it?", arguments.yes, "nothing was removed")?;
        if is_in_target {
            remove(&deployment, keep_data).await?;
        }
        // The dead letters move only once the checkpoint is gone, because a sink that is not retired
        // needs them. Until they have moved, its record and its ledger lead another attempt to them.
        if is_shared {
            print_shared_letters(&state.config())?;
        } else {
            move_letters(&state.config())?;
        }
        if has_ledger {
            ledger.remove().await?;
        }
        state.forget();
        last_failure::remove(&deployment.config)?;
        for file in state.other_files() {
            let file = one_line(&file.to_string_lossy());
            output::print(&format!("kept {file}, which belongs to another address\n"))?;
        }
        let mut others = dead_letters::other_partitions(&state.config()).unwrap_or_default();
        others.retain(|(key, _)| !dead_letters::is_retired_key(key));
        for (key, count) in others {
            let letters = mz_sink_message::plural::counted(count, "dead letter", "dead letters");
            output::print(&format!(
                "kept {letters} of another address, under the key {key}\n"
            ))?;
        }
        output::print(
            "removed. Also remove the configuration, or the sink will start again from scratch\n",
        )
    })
}

/// Says which dead letters stay in their store, because another address may use it too.
fn print_shared_letters(config: &Config) -> Result<(), Failure> {
    let count = dead_letters::summarize(config)?.map_or(0, |letters| letters.stored);
    if count == 0 {
        return Ok(());
    }
    let store = match &config.dead_letter.path {
        Some(path) => one_line(&path.to_string_lossy()),
        None => TABLE.into(),
    };
    output::print(&format!(
        "kept {} in {store}, which this sink id may have used at another address too\n",
        dead_letters::counted(count)
    ))
}

/// Moves the dead letters to where no later sink finds them, and says where that is.
fn move_letters(config: &Config) -> Result<(), Failure> {
    let Some(Retired { count, store }) = dead_letters::retire(config)? else {
        return Ok(());
    };
    let letters = count.map_or("the dead letters".into(), dead_letters::counted);
    let (location, flag, value) = match store {
        RetiredStore::File(path) => {
            let path = one_line(&path.to_string_lossy());
            (path.clone(), "--file", path)
        }
        RetiredStore::Table { key } => (format!("{TABLE} under the key {key}"), "--partition", key),
    };
    output::print(&format!(
        "kept {letters} in {location}; to read them, run `dlq list` and `dlq show` with {flag} {}\n",
        shell_word(&value)
    ))
}

async fn remove(deployment: &Deployment, keep_data: bool) -> Result<(), Failure> {
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let session = deployment.session();
    let retired = mz_sink_driver::retire(
        &mut source,
        &mut sink,
        &session,
        checkpoint_ops::operator(),
        keep_data,
    )
    .await;
    match retired {
        Ok(true) => Ok(()),
        Ok(false) => Err(unable()),
        Err(SteerFailure::Session(cause)) => Err(checkpoint_ops::session_failure(&cause)),
        Err(SteerFailure::Write(cause)) => Err(checkpoint_ops::write_failure(&cause)),
        Err(error) => Err(Failure::failed("checkpoint", error.message())),
    }
}

fn unable() -> Failure {
    Failure::usage(
        "component",
        "this sink cannot remove its data from the target",
    )
    .advise("stop it, and remove the data manually")
}
