//! Finds the dead letters that a command acts on, and refuses if they may be another sink's.

use std::time::Duration;

use mz_sink_config::provenance::LocatedDeadLetters;
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_core::message::{command, setting};
use mz_sink_core::recovery::Runner;
use mz_sink_driver::state::Intent;
use mz_sink_driver::{LetterFile, LetterFileError};

use super::ownership;
use super::store::{file_failure, table, table_failure};
use crate::checkpoint_ops;
use crate::deployment::Deployment;
use crate::escape::one_line;
use crate::failure::Failure;
use crate::state::{self, Presumed, State};

/// How long a command waits for the checkpoint that says where the dead letters are.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(15);

/// The errors that say that the dead letters at hand are another sink's.
const CONFLICTS: [&str; 5] = [
    "component-changed",
    "configuration-changed",
    "environment-changed",
    "foreign-state",
    "receiver-changed",
];

pub(super) const DOUBT: &str = "these dead letters may be those of another address or environment, and only the \
    checkpoint can tell whether they are this sink's";

const OTHER_ADDRESS: &str = "these dead letters were last used from another address, and this command \
    cannot tell whether it sees the same checkpoint or a clone of it";

/// Returns the configuration with the file or the key of this sink's dead letters. The checkpoint is read
/// if there are several candidates, or to make sure `for_update`, which also copies borrowed ones. Internal.
#[doc(hidden)]
pub async fn locate(
    component: Result<ComponentPlace, Failure>,
    config: Config,
    for_update: bool,
) -> Result<Config, Failure> {
    if let Some(key) = config.provenance.partition.clone() {
        return select_partition(config, key);
    }
    if config.dead_letter.path.is_none() && config.dead_letter_store.is_none() {
        return Ok(config);
    }
    let presumed = state::presume(&config);
    // Flags and variables can lead anywhere, whereas `serve` has only its files.
    let is_served = config.source_settings().runner == Runner::Supervisor;
    if presumed.is_certain && (is_served || !for_update) {
        return Ok(presumed.config);
    }
    let (deployment, has_checkpoint) = match identify(component, &config).await {
        Ok(found) => found,
        Err(error) => return fall_back(&config, presumed, error, for_update),
    };
    let state = deployment.state()?;
    if for_update {
        admit_removal(state, has_checkpoint)?;
    }
    if has_checkpoint && state.dead_letter_file().is_some_and(|file| !file.exists()) {
        if !(presumed.has_records || is_served || for_update) {
            tracing::warn!(
                "this sink keeps its dead letters in a file that is not here; run this command on its \
                 machine and with its state directory"
            );
        }
    } else if has_checkpoint && state.borrows_dead_letters() {
        if for_update {
            move_here(&deployment).await?;
        } else if state.original_checkpoint().is_some() {
            tracing::warn!("{OTHER_ADDRESS}");
        }
    }
    Ok(state.config())
}

/// Selects the sink's state from its checkpoint. Also returns whether there is one.
async fn identify(
    component: Result<ComponentPlace, Failure>,
    config: &Config,
) -> Result<(Deployment, bool), Failure> {
    let deployment = Deployment::load(&component?, config.clone(), None).await?;
    let (mut source, mut sink) = (deployment.source(), deployment.sink()?);
    let session = deployment.session();
    let standing = mz_sink_driver::standing(&mut source, &mut sink, &session);
    let standing = tokio::time::timeout(LOCATE_TIMEOUT, standing).await;
    let standing = standing
        .map_err(|_| Failure::failed("connection", "the checkpoint could not be read in time"))?;
    let standing = standing.map_err(|error| checkpoint_ops::session_failure(&error))?;
    Ok((deployment, standing.stored.is_some()))
}

/// Uses the presumed dead letters, because `error` has kept the checkpoint from being read.
fn fall_back(
    config: &Config,
    presumed: Presumed,
    error: Failure,
    for_update: bool,
) -> Result<Config, Failure> {
    let is_conflict = CONFLICTS.contains(&error.code());
    if for_update && is_conflict {
        return Err(error);
    }
    let message = error.message().clone().after(format!("{DOUBT}: "));
    let doubt = Failure::failed_with(error.code(), message.clone());
    let mut keys = other_partitions(&presumed.config)?;
    keys.retain(|(key, _)| !key.ends_with("@replaced"));
    if let Some(own) = &presumed.config.provenance.dead_letters
        && !keys.is_empty()
    {
        let keys = Vec::from_iter(keys.into_iter().map(|(key, _)| key)).join(", ");
        return Err(doubt.advise(format!(
            "To choose yourself, pass --partition with one of {}, {keys}",
            own.key
        )));
    }
    let is_unknown = || !presumed.has_records && ownership::stamp(config) != Ok(None);
    if for_update && (presumed.is_doubtful || is_unknown()) {
        return Err(doubt);
    }
    if presumed.is_doubtful || is_conflict {
        tracing::warn!(message = message.logged());
    }
    Ok(presumed.config)
}

/// Gives the sink its own copy of borrowed dead letters, unless a worker may be using them. Only the lock
/// of a file rules that out, or a checkpoint that is gone from its old address.
async fn move_here(deployment: &Deployment) -> Result<(), Failure> {
    let state = deployment.state()?;
    let _lock = match state.dead_letter_file().map(|file| LetterFile::lock(&file)) {
        _ if state.original_checkpoint().is_none() => None,
        None | Some(Err(LetterFileError::InUse(_))) => {
            return Err(Failure::needs_operator("foreign-state", OTHER_ADDRESS).advise(
                "use the worker's URLs or --server. After a move or for a clone, run the sink at \
                 this address first",
            ));
        }
        Some(locked) => Some(locked.map_err(file_failure)?),
    };
    state.allow_move();
    checkpoint_ops::reclaim(deployment).await.map(drop)
}

fn select_partition(mut config: Config, key: String) -> Result<Config, Failure> {
    if config.dead_letter_store.is_none() {
        let failure = Failure::usage("arguments", "--partition needs dead letters in a table");
        return Err(failure.advise("use --file to select another file"));
    }
    if key.split('@').next() != Some(&config.sink_id) {
        let problem = format!("{key:?} is not a partition of the sink {}", config.sink_id);
        return Err(Failure::usage("arguments", problem)
            .advise_with("{} names them", [command("dlq list")]));
    }
    config.provenance.dead_letters = Some(LocatedDeadLetters {
        configured: None,
        is_default: false,
        key,
    });
    Ok(config)
}

/// The other keys of this sink id in the table, each with its number of dead letters that the located
/// key lacks. Blocks. Internal.
#[doc(hidden)]
pub fn other_partitions(located: &Config) -> Result<Vec<(String, usize)>, Failure> {
    let keys = table(located)?
        .map(|mut table| table.other_keys())
        .transpose();
    let keys = keys.map_err(table_failure)?.into_iter().flatten();
    Ok(keys
        .map(|(key, count)| (one_line(&key), count as usize))
        .collect())
}

/// Refuses to delete state that is not known to be this sink's. Its checkpoint has been read. Internal.
#[doc(hidden)]
pub fn admit_removal(state: &State, has_checkpoint: bool) -> Result<(), Failure> {
    let allowed = state.allows(Intent::Remove);
    allowed.map_err(|error| checkpoint_ops::session_failure(&error))?;
    let Some(place) = state.original_checkpoint().filter(|_| !has_checkpoint) else {
        return Ok(());
    };
    let problem = format!("this sink's checkpoint is in {place}, so nothing was removed");
    Err(
        Failure::needs_operator("foreign-state", problem).map_message(|message| {
            message.advise_with(
                "point {} at it, or run this command in its directory. If it is gone, run {} first",
                [setting("checkpoint.store"), command("checkpoint reset")],
            )
        }),
    )
}
