//! Opens the file or the table that keeps a sink's dead letters.

use std::path::Path;

use mz_sink_checkpoints::{DeadLetterTable, DeadLetterTableError};
use mz_sink_config::Config;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::index::Index;
use mz_sink_driver::{LetterFile, LetterFileError};

use crate::failure::Failure;
use crate::load;

/// An indexed file or table of dead letters. The methods do blocking I/O.
pub trait LetterStore: Send {
    /// Calls `visit` with each dead letter that the store had when it was opened. Only their
    /// [positions](Entry::position) show their order.
    ///
    /// # Errors
    /// Returns an error if the store cannot be read.
    fn for_each(&mut self, visit: &mut dyn FnMut(Entry)) -> Result<(), Failure>;

    /// Whether the store ends with a line that was only partly written.
    fn has_fragment(&self) -> bool {
        false
    }

    /// Atomically removes the entries for which `keeps` returns false.
    ///
    /// # Errors
    /// Returns an error if the store cannot be written.
    fn retain(&mut self, keeps: &dyn Fn(&Entry) -> bool) -> Result<(), Failure>;
}

impl LetterStore for LetterFile {
    fn for_each(&mut self, visit: &mut dyn FnMut(Entry)) -> Result<(), Failure> {
        self.for_each(visit).map_err(file_failure)
    }

    fn has_fragment(&self) -> bool {
        self.fragment.is_some()
    }

    fn retain(&mut self, keeps: &dyn Fn(&Entry) -> bool) -> Result<(), Failure> {
        self.keep_only(keeps).map_err(file_failure)
    }
}

pub(super) struct OpenTable {
    table: DeadLetterTable,
    index: Index,
}

impl OpenTable {
    pub(super) fn read(mut table: DeadLetterTable) -> Result<Box<dyn LetterStore>, Failure> {
        let index = table.index().map_err(table_failure)?;
        Ok(Box::new(Self { table, index }))
    }
}

impl LetterStore for OpenTable {
    fn for_each(&mut self, visit: &mut dyn FnMut(Entry)) -> Result<(), Failure> {
        (self.table.for_each(&self.index, visit)).map_err(table_failure)
    }

    fn retain(&mut self, keeps: &dyn Fn(&Entry) -> bool) -> Result<(), Failure> {
        self.table.retain(&self.index, keeps).map_err(table_failure)
    }
}

/// Calls `visit` with each of the sink's dead letters in its table if one is configured, and otherwise
/// in `file`. Returns false if there is neither.
pub(crate) fn for_each(
    config: &Config,
    file: Option<&Path>,
    visit: &mut dyn FnMut(Entry),
) -> Result<bool, Failure> {
    if let Some(table) = table(config)? {
        return OpenTable::read(table)?.for_each(visit).map(|()| true);
    }
    let Some(path) = file else {
        return Ok(false);
    };
    if path.exists() {
        let visit_own = |entry: Entry| {
            if entry.sink_id == config.sink_id {
                visit(entry);
            }
        };
        let read = LetterFile::read(path).and_then(|mut file| file.for_each(visit_own));
        read.map_err(file_failure)?;
    }
    Ok(true)
}

/// Counts the dead letters in `table`.
pub(super) fn count_rows(table: &mut DeadLetterTable) -> Result<usize, DeadLetterTableError> {
    let index = table.index()?;
    let mut count = 0;
    table.for_each(&index, |_| count += 1)?;
    Ok(count)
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
