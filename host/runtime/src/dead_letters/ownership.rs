//! Reads and writes the owner stamp of a configured dead-letter store. The stamp records which sink
//! owns the store. This module also copies dead letters for a sink that has moved. All functions
//! except [`inspect`] do blocking I/O.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use mz_sink_checkpoints::{DeadLetterTable, DeadLetterTableError};
use mz_sink_config::Config;
use mz_sink_core::owner::Stamp;
use mz_sink_core::session::SessionError;
use mz_sink_message::Message;

use super::store::{count_rows, for_each, table_at};
use crate::failure::unreachable_store;
use crate::last_failure::now_ms;
use crate::state::record;

/// Calls `action` on the rows of the dead-letter table that are stored under `key`. Returns `None`
/// if the store is not a table.
pub(crate) fn in_table<T>(
    config: &Config,
    key: &str,
    action: impl FnOnce(&mut DeadLetterTable) -> Result<T, DeadLetterTableError>,
) -> Result<Option<T>, SessionError> {
    let mut table = table_at(config, key).map_err(|failure| unusable(failure.text()))?;
    let result = table.as_mut().map(action).transpose();
    result.map_err(|error| match error {
        DeadLetterTableError::Unavailable(_) => unreachable_store("dead-letter", error.message()),
        _ => unusable(error),
    })
}

fn unusable(reason: impl ToString) -> SessionError {
    SessionError::DeadLetterStore(Message::new(reason))
}

/// Returns the path of the owner stamp beside the dead-letter file, or `None` if `dead_letter.path`
/// is unset or cannot be used as a file.
fn stamp_file(config: &Config) -> Option<PathBuf> {
    let path = std::path::absolute(config.dead_letter.path.as_ref()?).ok()?;
    let is_usable = path.is_file() || (!path.exists() && path.parent()?.is_dir());
    is_usable.then(|| path.with_added_extension(format!("{}.owner", config.sink_id)))
}

/// Returns the dead-letter store's [`stamp`], and whether the store has dead letters but no stamp.
/// That flag is always false unless `finds_unclaimed` is set.
pub(crate) async fn inspect(
    config: &Config,
    finds_unclaimed: bool,
) -> Result<(Option<Stamp>, bool), SessionError> {
    let config = config.clone();
    let read = tokio::task::spawn_blocking(move || {
        let stamp = stamp(&config)?;
        let has_unclaimed = finds_unclaimed && stamp.is_none() && has_letters(&config)?;
        Ok((stamp, has_unclaimed))
    });
    read.await.map_err(unusable)?
}

/// Reads the stamp that names the owner of the dead letters stored under the plain sink id.
pub(crate) fn stamp(config: &Config) -> Result<Option<Stamp>, SessionError> {
    let (json, place) = match (
        in_table(config, &config.sink_id, DeadLetterTable::stamp)?,
        stamp_file(config),
    ) {
        (Some(Some(json)), _) => (Ok(json), "mz_wasm_sink_dead_letter_owners".into()),
        (None, Some(file)) if file.exists() => {
            (fs::read_to_string(&file), file.display().to_string())
        }
        _ => return Ok(None),
    };
    let stamp = json.and_then(|json| Ok(serde_json::from_str(&json)?));
    stamp.map_err(|error| {
        unusable(
            Message::new(format!(
                "the owner of the dead letters cannot be read from {place}: {error}"
            ))
            .advise(
                "restore that entry, or delete it if no other sink with this id uses the store",
            ),
        )
    })
}

/// Returns whether any dead letters are stored under the plain sink id.
fn has_letters(config: &Config) -> Result<bool, SessionError> {
    if let Some(count) = in_table(config, &config.sink_id, count_rows)? {
        return Ok(count > 0);
    }
    let file = config
        .dead_letter
        .path
        .as_deref()
        .filter(|file| file.is_file());
    let mut has_letters = false;
    let read = for_each(config, file, &mut |_| has_letters = true);
    read.map_err(|failure| unusable(failure.text()))?;
    Ok(has_letters)
}

/// Writes `stamp` as the store's owner. `found` is the stamp that the caller read earlier.
pub(crate) fn set_stamp(
    config: &Config,
    found: Option<&Stamp>,
    stamp: &Stamp,
) -> Result<(), SessionError> {
    let encode = |stamp: &Stamp| serde_json::json!(stamp).to_string();
    let found = found.map(encode);
    let stamp = encode(stamp);
    let set = |table: &mut DeadLetterTable| table.set_stamp(found.as_deref(), &stamp);
    match (in_table(config, &config.sink_id, set)?, stamp_file(config)) {
        (None, Some(file)) => record::replace(&file, stamp.as_bytes()).map_err(unusable),
        _ => Ok(()),
    }
}

/// Removes the owner stamp, so that another sink can store dead letters under the plain sink id.
/// Errors are ignored: if the stamp remains, the next sink uses a separate partition.
pub(crate) fn remove_stamp(config: &Config) {
    if let Ok(None) = in_table(config, &config.sink_id, DeadLetterTable::remove_stamp) {
        drop(stamp_file(config).map(fs::remove_file));
    }
}

/// Replaces the file `own` with a copy of `borrowed`, then appends the lines of `stray` to it and
/// deletes `stray`.
pub(crate) fn take_file(
    own: &Path,
    borrowed: Option<PathBuf>,
    stray: Option<PathBuf>,
) -> io::Result<()> {
    if let Some(borrowed) = borrowed.filter(|file| file.exists()) {
        // If `own` already has dead letters, an earlier run or a clone of the sink left them at
        // this checkpoint address. Rename the file so that they are not overwritten.
        if own.metadata().is_ok_and(|metadata| metadata.len() > 0) {
            let mut replaced = own.with_added_extension("replaced");
            // An earlier move has left a file of that name, which may have the only copy of a row.
            if replaced.is_file() {
                replaced = own.with_added_extension(format!("{}.replaced", now_ms()));
            }
            fs::rename(own, &replaced)?;
            tracing::warn!(
                "the dead letters of an earlier run at this address are now in {}",
                replaced.display()
            );
        }
        record::replace(own, File::open(borrowed)?)?;
    }
    if let Some(stray) = stray {
        let mut lines = if own.exists() {
            fs::read(own)?
        } else {
            Vec::new()
        };
        lines.truncate(
            lines
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(0, |at| at + 1),
        );
        record::replace(own, lines.as_slice().chain(File::open(&stray)?))?;
        fs::remove_file(stray)?;
    }
    Ok(())
}
