//! Counts a sink's dead letters, once or whenever they change.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use mz_sink_config::Config;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::index::Counts;
use mz_sink_driver::Tally;

use super::store::{file_failure, table};
use super::{Delivered, configured_path, delivered, for_each};
use crate::failure::Failure;

/// A summary of a sink's dead letters.
#[derive(Default)]
pub struct Summary {
    /// The number of dead letters.
    pub stored: usize,
    /// The number of those whose rows were not delivered since.
    pub undelivered: usize,
    /// The dead letter that was stored last.
    pub latest: Option<Entry>,
}

/// Counts the sink's dead letters, or returns `None` if it has no store for them. Does blocking I/O.
///
/// # Errors
/// Returns an error if the dead-letter store cannot be read.
pub fn summarize(config: &Config) -> Result<Option<Summary>, Failure> {
    let delivered = Delivered::new(config);
    let mut summary = Summary::default();
    let has_store = for_each(config, &mut |entry| {
        summary.stored += 1;
        summary.undelivered += usize::from(!delivered.contains(&entry));
        if (summary.latest.as_ref()).is_none_or(|latest| latest.position < entry.position) {
            summary.latest = Some(entry);
        }
    })?;
    Ok(has_store.then_some(summary))
}

/// The inode, size and change time of a file, or `None` if there is none.
type FileVersion = Option<(u64, u64, i64, i64)>;

fn version_of(path: &Path) -> FileVersion {
    let file = path.metadata().ok()?;
    Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StoreVersion {
    File(FileVersion),
    /// See [`mz_sink_checkpoints::DeadLetterTable::write_count`].
    Table(i64),
}

/// Counts one sink's dead letters again and again. It reads nothing if they are unchanged, and only the
/// new lines of a file.
#[derive(Default)]
pub struct Counter {
    /// The store at the last successful count, if it could tell its version.
    store: Option<StoreVersion>,
    /// The deliveries by which `tally` has judged its lines.
    delivered: Option<(FileVersion, Delivered)>,
    tally: Tally,
    counts: Counts,
}

impl Counter {
    /// Returns the numbers of dead letters, or `None` if the sink has no store for them. With
    /// `has_changed`, does not rely on a table's version, which lags. Does blocking I/O.
    ///
    /// # Errors
    /// Returns an error if the dead-letter store cannot be read.
    pub fn count(&mut self, config: &Config, has_changed: bool) -> Result<Option<Counts>, Failure> {
        let deliveries = version_of(&delivered::path(config));
        if self.delivered.as_ref().map(|(version, _)| *version) != Some(deliveries) {
            *self = Self::default();
        }
        let (_, delivered) = self
            .delivered
            .get_or_insert_with(|| (deliveries, Delivered::new(config)));
        let counted = self.store.take();
        if let Some(mut table) = table(config)? {
            let version = table.write_count().ok().flatten().map(StoreVersion::Table);
            if has_changed || version.is_none() || version != counted {
                let summary = summarize(config)?.unwrap_or_default();
                self.counts.stored = summary.stored as u64;
                self.counts.open = summary.undelivered as u64;
            }
            self.store = version;
            return Ok(Some(self.counts));
        }
        let Ok(path) = configured_path(config) else {
            return Ok(None);
        };
        let version = version_of(&path);
        if version.is_none() {
            self.tally = Tally::default();
            self.counts = Counts::default();
        } else if counted != Some(StoreVersion::File(version)) {
            let count = |entry: &Entry| {
                let is_own = entry.sink_id == config.sink_id && !entry.displaced;
                Counts {
                    stored: is_own.into(),
                    open: (is_own && !delivered.contains(entry)).into(),
                }
            };
            self.counts = self.tally.update(&path, count).map_err(file_failure)?;
        }
        self.store = Some(StoreVersion::File(version));
        Ok(Some(self.counts))
    }
}
