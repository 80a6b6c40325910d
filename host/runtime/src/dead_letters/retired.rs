//! Keeps the dead letters of a retired sink, because each may be the only copy of its row.
//!
//! They move to a file or a table key with the time of the retirement in its name, where no later
//! sink with the same id looks for its own. A move that is interrupted leaves them in one place or
//! in both.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use mz_sink_config::Config;
use mz_sink_core::dead_letter::Entry;
use mz_sink_driver::LetterFile;
use mz_sink_files::{Durability, Mode, replace_with};

use super::store::{count_rows, file_failure, table, table_failure};
use crate::failure::Failure;
use crate::last_failure::now_ms;

/// Follows the sink id in the table key of a retired sink.
const KEY_INFIX: &str = "@retired-";

/// The dead letters that a retired sink has left.
#[derive(Debug)]
pub struct Retired {
    /// The number of dead letters, or `None` if one of them cannot be read.
    pub count: Option<usize>,
    /// Where they are now.
    pub store: RetiredStore,
}

/// The location of a retired sink's dead letters.
#[derive(Debug)]
pub enum RetiredStore {
    /// A file beside the sink's dead-letter file.
    File(PathBuf),
    /// The table of `dead_letter.store`.
    Table {
        /// The value of the column `sink_id`.
        key: String,
    },
}

/// Returns whether a key of the dead-letter table holds the dead letters of a retired sink.
pub fn is_retired_key(key: &str) -> bool {
    key.contains(KEY_INFIX)
}

/// Moves a sink's dead letters out of its store, including those that a later change has superseded.
/// Returns `None` if it has none. `located` must be the configuration of the sink's own state. Does
/// blocking I/O.
///
/// # Errors
/// Returns an error if the store cannot be written. No dead letter is lost then.
pub fn retire(located: &Config) -> Result<Option<Retired>, Failure> {
    if let Some(mut table) = table(located)? {
        let count = count_rows(&mut table).ok();
        if count == Some(0) {
            let cleared = table
                .index()
                .and_then(|index| table.retain(&index, |entry| !entry.displaced));
            cleared.map_err(table_failure)?;
            return Ok(None);
        }
        let key = format!("{}{KEY_INFIX}{}", located.sink_id, now_ms());
        table.move_to(&key).map_err(table_failure)?;
        let store = RetiredStore::Table { key };
        return Ok(Some(Retired { count, store }));
    }
    match &located.dead_letter.path {
        Some(path) if path.is_file() => retire_file(path, &located.sink_id),
        _ => Ok(None),
    }
}

fn retire_file(path: &Path, sink_id: &str) -> Result<Option<Retired>, Failure> {
    let failed = |error: io::Error| {
        let problem = format!("{} cannot be moved: {error}", path.display());
        Failure::failed("dead-letter", problem)
            .advise("make its folder writable, and run this command again")
    };
    let retired = std::path::absolute(path).map_err(failed)?;
    let retired = retired.with_added_extension(format!("{}.retired", now_ms()));
    let is_own = |entry: &Entry| entry.sink_id == sink_id;
    let mut own = 0;
    let mut has_other_sinks = false;
    let read = LetterFile::read(path).and_then(|mut file| {
        file.for_each(|entry| {
            own += usize::from(is_own(&entry));
            has_other_sinks |= !is_own(&entry);
        })
    });
    let count = read.is_ok().then_some(own);
    match (count, has_other_sinks) {
        (Some(0), true) => return Ok(None),
        (Some(0), false) => return fs::remove_file(path).map(|()| None).map_err(failed),
        (_, true) => {
            let mut file = LetterFile::lock(path).map_err(file_failure)?;
            let copy = |out: &mut File| {
                let mut out = io::BufWriter::new(out);
                file.copy(is_own, &mut out)?;
                out.flush()
            };
            replace_with(&retired, copy, Mode::Private, Durability::Synced).map_err(failed)?;
            let removed = file.keep_only(|entry| !is_own(entry));
            removed.map_err(file_failure)?;
        }
        // A rename needs no lock, so it also works while the fenced worker is still running.
        (_, false) => rename(path, &retired).map_err(failed)?,
    }
    let store = RetiredStore::File(retired);
    Ok(Some(Retired { count, store }))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    File::open(to.parent().unwrap_or(to))?.sync_all()
}
