//! Finds the dead letters for a CLI command. Fails if they may belong to another sink.

use std::time::Duration;

use mz_sink_config::provenance::LocatedDeadLetters;
use mz_sink_config::{ComponentPlace, Config};
use mz_sink_driver::state::Intent;
use mz_sink_driver::{LetterFile, LetterFileError};
use mz_sink_message::{command, setting};

use super::ownership;
use super::retired::is_retired_key;
use super::store::{file_failure, table, table_failure};
use crate::checkpoint_ops;
use crate::deployment::Deployment;
use crate::escape::one_line;
use crate::failure::Failure;
use crate::state::{self, Presumed, State};

/// How long a command waits to read the checkpoint, which determines where the dead letters are.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(15);

/// The error codes that mean the dead letters found without reading the checkpoint belong to
/// another sink.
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

/// Returns `config` with the file or the table key of this sink's dead letters filled in.
///
/// Reads the checkpoint if there are several candidates, or to confirm the owner before an update.
/// With `for_update`, dead letters that still belong to the sink's previous address are copied
/// first.
pub async fn locate(
    component: Result<ComponentPlace, Failure>,
    config: Config,
    for_update: bool,
) -> Result<Config, Failure> {
    if let Some(key) = config.provenance.partition.clone() {
        return select_partition(config, key);
    }
    if config.dead_letter.path.is_none() && config.dead_letter.store.is_none() {
        return Ok(config);
    }
    let presumed = state::presume(&config);
    // An update must confirm which sink owns the dead letters, because CLI flags and environment
    // variables can point at any target. A sink under `serve` is exempt, because only files
    // configure it.
    if presumed.is_certain && (config.is_served() || !for_update) {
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
        if !(presumed.has_records || config.is_served() || for_update) {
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

/// Loads the deployment and reads its checkpoint, which determines where the sink's ledger and dead
/// letters are. Returns the deployment and whether a checkpoint exists.
async fn identify(
    component: Result<ComponentPlace, Failure>,
    config: &Config,
) -> Result<(Deployment, bool), Failure> {
    let deployment = Deployment::load(&component?, config.clone(), None).await?;
    let mut source = deployment.source();
    let mut sink = deployment.sink()?;
    let session = deployment.session();
    let standing = mz_sink_driver::standing(&mut source, &mut sink, &session);
    let standing = tokio::time::timeout(LOCATE_TIMEOUT, standing).await;
    let standing = standing
        .map_err(|_| Failure::failed("connection", "the checkpoint could not be read in time"))?;
    let standing = standing.map_err(|error| checkpoint_ops::session_failure(&error))?;
    Ok((deployment, standing.stored.is_some()))
}

/// Returns the configuration from `presumed`, the best guess at the dead letters' location, after
/// `error` prevented reading the checkpoint. Fails if several locations are possible, or if an
/// update could change another sink's dead letters.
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
    let doubt = Failure::failed(error.code(), message.clone());
    let mut keys = other_partitions(&presumed.config)?;
    keys.retain(|(key, _)| !(key.ends_with("@replaced") || is_retired_key(key)));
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

/// Copies the dead letters from the sink's previous checkpoint address to its current one. Fails if
/// a worker may still be using them. They count as unused if their file can be locked, or if the
/// previous checkpoint no longer exists.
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
    if config.dead_letter.store.is_none() {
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

/// Lists this sink id's partition keys in the dead-letter table, except the key that `located`
/// selects. Each key comes with the number of its dead letters that the selected partition lacks.
/// Does blocking I/O.
pub fn other_partitions(located: &Config) -> Result<Vec<(String, usize)>, Failure> {
    let Some(mut table) = table(located)? else {
        return Ok(Vec::new());
    };
    let keys = table.other_keys().map_err(table_failure)?.into_iter();
    let keys = keys.map(|(key, count)| (one_line(&key), count as usize));
    Ok(keys.collect())
}

/// Returns an error unless `state` is known to belong to this sink, and so may be deleted. The
/// caller must have read the checkpoint first.
pub fn admit_removal(state: &State, has_checkpoint: bool) -> Result<(), Failure> {
    let allowed = state.allows(Intent::Remove);
    allowed.map_err(|error| checkpoint_ops::session_failure(&error))?;
    if has_checkpoint {
        return Ok(());
    }
    let Some(place) = state.original_checkpoint() else {
        return Ok(());
    };
    let problem = format!("this sink's checkpoint is in {place}, so nothing was removed");
    let failure = Failure::needs_operator("foreign-state", problem);
    Err(failure.advise_with(
        "point {} at it, or run this command in its directory. If it is gone, run {} first",
        [setting("checkpoint.store"), command("checkpoint reset")],
    ))
}
