//! Opens the file or the table that keeps a sink's dead letters.

use std::path::Path;
use std::sync::Arc;

use mz_sink_checkpoints::{DeadLetterTable, DeadLetterTableError};
use mz_sink_config::Config;
use mz_sink_core::dead_letter::{Entry, Letters};
use mz_sink_driver::{LetterFile, LetterFileError};

use crate::failure::Failure;
use crate::load;

/// Dead letters that were read from a file or a table. Its methods block.
pub trait LetterStore: Send {
    /// The dead letters at the time of opening.
    fn letters(&self) -> &Letters;

    /// Atomically removes those for which `keeps` is false.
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
        let kept = self.letters.entries.iter().filter(|entry| keeps(entry));
        let ids = kept.map(|entry| entry.id.as_str()).collect();
        self.table.retain(&ids).map_err(table_failure)
    }
}

/// The sink's dead letters in its table, or else in `file`. `None` if it has neither.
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

/// The sink's part of the table of `dead_letter.store`, if that is set. Does not connect.
pub(crate) fn table(config: &Config) -> Result<Option<DeadLetterTable>, Failure> {
    let located = config.provenance.dead_letters.as_ref();
    table_at(config, located.map_or(&config.sink_id, |it| &it.key))
}

/// [`table`] for this value of the column `sink_id`.
pub(crate) fn table_at(config: &Config, key: &str) -> Result<Option<DeadLetterTable>, Failure> {
    let Some(store) = &config.dead_letter_store else {
        return Ok(None);
    };
    let name = &store.connection;
    let connection = config.postgres.get(name).ok_or_else(|| {
        let text = format!("there is no [postgres.{name}]; add it");
        config.wrong("dead_letter.store", text)
    })?;
    let connect = load::connect_source(&Arc::new(config.clone()), name, connection)?;
    Ok(Some(DeadLetterTable::new(key.into(), connect)))
}

pub(crate) fn table_failure(error: DeadLetterTableError) -> Failure {
    Failure::failed_with("dead-letter", error.message())
}

/// Converts an error of the dead-letter file.
pub fn file_failure(error: LetterFileError) -> Failure {
    Failure::failed_with("dead-letter", error.message())
}
