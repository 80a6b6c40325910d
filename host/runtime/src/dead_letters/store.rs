//! Opens the file or the table that keeps a sink's dead letters.

use std::path::Path;

use mz_sink_checkpoints::{DeadLetterTable, DeadLetterTableError};
use mz_sink_config::Config;
use mz_sink_core::dead_letter::{Entry, Letters};
use mz_sink_driver::{LetterFile, LetterFileError};

use crate::failure::Failure;
use crate::load;

/// Dead letters that were read from a file or a table. The methods do blocking I/O.
pub trait LetterStore: Send {
    /// Returns the dead letters as they were when the store was opened.
    fn letters(&self) -> &Letters;

    /// Atomically removes the entries for which `keeps` returns false.
    ///
    /// # Errors
    /// Returns an error if the store cannot be written.
    fn retain(&mut self, keeps: &dyn Fn(&Entry) -> bool) -> Result<(), Failure>;
}

impl LetterStore for LetterFile {
    fn letters(&self) -> &Letters {
        &self.letters
    }

    fn retain(&mut self, keeps: &dyn Fn(&Entry) -> bool) -> Result<(), Failure> {
        self.keep_only(keeps).map_err(file_failure)
    }
}

pub(super) struct OpenTable {
    table: DeadLetterTable,
    letters: Letters,
}

impl OpenTable {
    pub(super) fn read(mut table: DeadLetterTable) -> Result<Box<dyn LetterStore>, Failure> {
        let letters = table.read().map_err(table_failure)?;
        Ok(Box::new(Self { table, letters }))
    }
}

impl LetterStore for OpenTable {
    fn letters(&self) -> &Letters {
        &self.letters
    }

    fn retain(&mut self, keeps: &dyn Fn(&Entry) -> bool) -> Result<(), Failure> {
        let kept = self.letters.lines().filter(|entry| keeps(entry));
        let ids = kept.map(|entry| entry.id.as_str()).collect();
        self.table.retain(&ids).map_err(table_failure)
    }
}

/// Reads the sink's dead letters from its table if one is configured, and otherwise from `file`.
/// Returns `None` if there is neither.
pub(crate) fn list(config: &Config, file: Option<&Path>) -> Result<Option<Vec<Entry>>, Failure> {
    if let Some(mut table) = table(config)? {
        let letters = table.read().map_err(table_failure)?;
        return Ok(Some(letters.entries));
    }
    let Some(path) = file else {
        return Ok(None);
    };
    if !path.exists() {
        return Ok(Some(Vec::new()));
    }
    let file = LetterFile::read(path).map_err(file_failure)?;
    let entries = file.letters.entries.into_iter();
    let own = entries.filter(|entry| entry.sink_id == config.sink_id);
    Ok(Some(own.collect()))
}

/// Returns a handle to this sink's rows in the table `dead_letter.store`, if that is set. Does not
/// connect.
pub(crate) fn table(config: &Config) -> Result<Option<DeadLetterTable>, Failure> {
    let located = config.provenance.dead_letters.as_ref();
    table_at(
        config,
        located.map_or(&config.sink_id, |located| &located.key),
    )
}

/// Like [`table`], but selects the rows whose `sink_id` column equals `key`.
pub(crate) fn table_at(config: &Config, key: &str) -> Result<Option<DeadLetterTable>, Failure> {
    let Some(store) = &config.dead_letter.store else {
        return Ok(None);
    };
    let connect = load::store_connection(config, "dead_letter.store", &store.connection)?;
    Ok(Some(DeadLetterTable::new(key.into(), connect)))
}

pub(crate) fn table_failure(error: DeadLetterTableError) -> Failure {
    Failure::failed("dead-letter", error.message())
}

/// Converts an error of the dead-letter file to a [`Failure`].
pub fn file_failure(error: LetterFileError) -> Failure {
    Failure::failed("dead-letter", error.message())
}
