//! Opens the file or the table that keeps a sink's dead letters.

use std::sync::Arc;

use mz_sink_checkpoints::{DeadLetterTable, DeadLetterTableError};
use mz_sink_config::Config;
use mz_sink_core::dead_letter::{Entry, Letters};
use mz_sink_driver::LetterFile;

use super::{configured_path, file_failure};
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

struct OpenTable {
    table: DeadLetterTable,
    letters: Letters,
}

impl OpenTable {
    fn read(mut table: DeadLetterTable) -> Result<Box<dyn LetterStore>, Failure> {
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

/// Reads the configured store, whoever else uses it.
///
/// # Errors
/// Returns an error if there is none, or it cannot be read.
pub fn read(config: &Config) -> Result<Box<dyn LetterStore>, Failure> {
    if let Some(table) = table(config)? {
        return OpenTable::read(table);
    }
    let file = LetterFile::read(&configured_path(config)?).map_err(file_failure)?;
    Ok(Box::new(file))
}

/// Reads the configured store, and locks out other commands until the result is dropped.
///
/// # Errors
/// As [`read`], or if another command uses it. A file is also in use while its sink runs.
pub fn lock(config: &Config) -> Result<Box<dyn LetterStore>, Failure> {
    if let Some(mut table) = table(config)? {
        table.lock().map_err(table_failure)?;
        return OpenTable::read(table);
    }
    let file = LetterFile::lock(&configured_path(config)?).map_err(file_failure)?;
    Ok(Box::new(file))
}

/// The table of `dead_letter.store`, if that is set. Does not connect.
pub(crate) fn table(config: &Config) -> Result<Option<DeadLetterTable>, Failure> {
    let Some(store) = &config.dead_letter_store else {
        return Ok(None);
    };
    let name = &store.connection;
    let connection = config.postgres.get(name).ok_or_else(|| {
        let text = format!("there is no [postgres.{name}]; add it");
        config.wrong("dead_letter.store", text)
    })?;
    let connect = load::connect_source(&Arc::new(config.clone()), name, connection)?;
    Ok(Some(DeadLetterTable::new(config.sink_id.clone(), connect)))
}

pub(super) fn table_failure(error: DeadLetterTableError) -> Failure {
    Failure::failed("dead-letter", error)
}
