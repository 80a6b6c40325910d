//! Lists, replays and discards dead letters.

mod attempts;
mod count;
mod delivered;
mod in_flight;
mod locate;
pub(crate) mod once;
pub(crate) mod ownership;
mod replay;
mod retired;
mod selected;
pub(crate) mod store;
mod writer;

use std::collections::BTreeSet;
use std::path::PathBuf;

use mz_sink_config::Config;
use mz_sink_core::classify::ErrorClass;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::index::digest;
use mz_sink_core::session::SessionError;
use mz_sink_driver::{LetterFile, RepairHooks, ReplayFailure};
use mz_sink_message::{Message, command, plural, setting};
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::{Entries, ReplayError, Replayed};

use crate::checkpoint_ops::write_failure;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::materialize::Materialize;
use crate::random_seed;
use crate::state;

pub use crate::state::keep_by_default;
pub use count::{Counter, Summary, summarize};
pub use delivered::Delivered;
pub(crate) use delivered::record_complete_view;
pub(crate) use in_flight::InFlight;
use locate::DOUBT;
pub use locate::{admit_removal, locate, other_partitions};
pub use replay::replay_into;
pub use retired::{Retired, RetiredStore, is_retired_key, retire};
pub use selected::Selected;
pub use store::{LetterStore, file_failure};
use store::{OpenTable, table, table_failure};
pub(crate) use writer::WorkerDeadLetters;

/// The error message for `dead_letter.path` if a sink has no store for dead letters.
pub(crate) fn no_store() -> Message {
    Message::new(
        "is not set, and the default file cannot be written, so a row that is not delivered stops \
         the sink",
    )
    .advise_with(
        "set {} to a writable file, or set {}",
        [setting("dead_letter.path"), setting("dead_letter.store")],
    )
}

/// Returns the path of the sink's dead-letter file, or an error if it has none.
pub fn configured_path(config: &Config) -> Result<PathBuf, Failure> {
    let relocated = state::relocated(config);
    let config = relocated.as_ref().unwrap_or(config);
    config
        .dead_letter
        .path
        .clone()
        .ok_or_else(|| Failure::from(config.wrong("dead_letter.path", no_store())))
}

/// Calls `visit` with each of the sink's dead letters, in no particular order. Returns false if the sink
/// has no store for them. Does blocking I/O.
///
/// # Errors
/// Returns an error if the dead-letter store cannot be read.
pub fn for_each(config: &Config, visit: &mut dyn FnMut(Entry)) -> Result<bool, Failure> {
    let relocated = state::relocated(config);
    let config = relocated.as_ref().unwrap_or(config);
    store::for_each(config, config.dead_letter.path.as_deref(), visit)
}

/// Reads the configured dead-letter store without locking it.
///
/// # Errors
/// Returns an error if no store is configured or it cannot be read.
pub fn read(config: &Config) -> Result<Box<dyn LetterStore>, Failure> {
    let relocated = state::relocated(config);
    let config = relocated.as_ref().unwrap_or(config);
    if let Some(table) = table(config)? {
        return OpenTable::read(table);
    }
    let file = LetterFile::read(&configured_path(config)?).map_err(file_failure)?;
    Ok(Box::new(file))
}

/// Reads the configured dead-letter store, and locks it against other operator commands until the
/// result is dropped.
///
/// # Errors
/// Fails as [`read`] does, and also if the store is in use or may belong to another copy of the
/// sink. A file is in use while another command or the running sink has it locked.
pub fn lock(config: &Config) -> Result<Box<dyn LetterStore>, Failure> {
    let is_located = config.provenance.dead_letters.is_some();
    let presumed = (!is_located).then(|| state::presume(config));
    let config = match &presumed {
        Some(presumed) if presumed.is_doubtful => {
            return Err(Failure::needs_operator("foreign-state", DOUBT)
                .advise("use `mz-wasm-sink dlq`, or start the sink first"));
        }
        Some(presumed) => &presumed.config,
        None => config,
    };
    if let Some(mut table) = table(config)? {
        table.lock().map_err(table_failure)?;
        return OpenTable::read(table);
    }
    let file = LetterFile::lock(&configured_path(config)?).map_err(file_failure)?;
    Ok(Box::new(file))
}

/// Formats a count as `1 dead letter` or `2 dead letters`.
pub fn counted(count: usize) -> String {
    plural::counted(count, "dead letter", "dead letters")
}

/// Removes the `selected` entries from a locked store and returns a summary.
pub fn remove(store: &mut dyn LetterStore, mut selected: Selected) -> Result<String, Failure> {
    let ids = selected.iter().map(|entry| Ok(digest(&entry?.id)));
    let ids = ids.collect::<Result<BTreeSet<_>, Failure>>()?;
    store.retain(&|entry| !ids.contains(&digest(&entry.id)))?;
    Ok(format!("{} discarded", counted(ids.len())))
}

/// The memory that a replay needs for each byte of a dead letter whose values it sends.
pub(crate) const MEMORY_PER_BYTE: usize = 8;

/// The memory that a replay needs for a dead letter whose key it reads from the view.
pub(crate) const MEMORY_PER_KEY: usize = 256;

/// The memory below which a part would save little, and cost another read of its views.
pub(crate) const MIN_PART_BYTES: usize = 16 << 20;

/// Returns the options of a replay that follow from the sink's keywords and settings.
pub(crate) fn replay_options(deployment: &Deployment) -> ReplayOptions {
    let declaration = &deployment.inspection.declaration;
    let settings = &deployment.config.sink;
    let is_set = |name: &str| !settings[name].is_null();
    ReplayOptions {
        keeps_deleted_rows: declaration
            .keeps_deleted_rows
            .as_deref()
            .is_some_and(is_set),
        stores_state: declaration.stores_state.holds(settings),
        replays_snapshots: declaration.replays_snapshots.holds(settings),
        pairs_rows: deployment.pairs_rows(),
        ..ReplayOptions::default()
    }
}

/// Writes the keys of `entries` as their views have them, for a replay or a repair.
pub(crate) async fn rewrite(
    deployment: &Deployment,
    entries: Entries,
    mut options: ReplayOptions,
    hooks: RepairHooks<'_, Materialize>,
) -> Result<Vec<Replayed>, Failure> {
    options.prepares_rows = deployment.prepares_repairs();
    let source = &mut deployment.source();
    let sink = &mut deployment.sink()?;
    let session = deployment.session();
    let seed = random_seed();
    let replayed = mz_sink_driver::rewrite(source, sink, &session, seed, entries, options, hooks);
    replayed.await.map_err(replay_failure)
}

/// Converts a replay error to a [`Failure`], with a remedy if the history was lost.
pub fn replay_failure(error: ReplayFailure) -> Failure {
    match &error {
        ReplayFailure::Session(
            cause @ SessionError::Server {
                class: ErrorClass::HistoryLost,
                ..
            },
        ) => Failure::failed(
            cause.code(),
            Message::new("the object can no longer be read as of the committed frontier")
                .advise_with(
                    "run the sink until it has committed more, pause it with {}, and try again",
                    [command("pause")],
                ),
        ),
        ReplayFailure::Session(cause) => Failure::of_session(cause),
        ReplayFailure::Replay(ReplayError::Request(message)) => {
            Failure::usage("arguments", message.clone())
        }
        ReplayFailure::Write(cause) => write_failure(cause),
        _ => Failure::failed("dead-letter", error.message()),
    }
}
