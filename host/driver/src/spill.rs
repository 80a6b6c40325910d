//! Spills rows that do not fit into memory to unlinked files, which vanish with the process.
//!
//! Rows are appended to files of about [`FILE_BYTES`]. A file is closed, which frees its space,
//! once all of its rows have been deleted.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use mz_sink_core::chunk::{Chunk, ColumnData, Packed, Values};
use mz_sink_core::release::SegmentId;

use crate::disk::blocking;
use crate::mutex::lock;
use crate::spill_total::{Charge, SpillTotal};

/// A file is full when it is this large, in bytes.
const FILE_BYTES: u64 = 64 << 20;

/// The strings of a column are written and read in place if they have at least this many bytes.
const IN_PLACE_BYTES: usize = 64 << 10;

/// Stores rows that do not fit into memory. Each call may block.
pub trait SpillStore: Send + Sync {
    /// Stores rows under an id that is not in use.
    ///
    /// # Errors
    /// Returns an error if the rows cannot be stored, for example because the disk is full.
    fn write(&self, id: SegmentId, rows: &Chunk) -> io::Result<()>;

    /// Reads the rows stored under `id`.
    ///
    /// # Errors
    /// Returns an error if the rows were deleted or cannot be read.
    fn read(&self, id: SegmentId) -> io::Result<Chunk>;

    /// Deletes rows. Ids that were never written are ignored.
    fn forget(&self, ids: &[SegmentId]);

    /// Whether space that is shared with other sinks is running out. Must not block.
    fn is_scarce(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct SpillFile {
    file: File,
    charge: Charge,
}

#[derive(Debug)]
struct Location {
    file: Arc<SpillFile>,
    offset: u64,
    /// The length of the encoded chunk, without the strings that follow it.
    len: usize,
}

#[derive(Debug, Default)]
struct Files {
    current: Option<(Arc<SpillFile>, u64)>,
    locations: HashMap<SegmentId, Location>,
}

/// A [`SpillStore`] that uses unlinked temporary files in one directory.
#[derive(Debug)]
pub struct SpillFiles {
    folder: PathBuf,
    files: Mutex<Files>,
    total: &'static SpillTotal,
}

impl SpillFiles {
    /// Creates a store in `folder`, after checking that files can be created there.
    ///
    /// # Errors
    /// Returns an error if no file can be created in `folder`.
    pub fn open(folder: PathBuf) -> io::Result<Self> {
        tempfile::tempfile_in(&folder)?;
        Ok(Self {
            folder,
            files: Mutex::default(),
            total: SpillTotal::of_process(),
        })
    }

    /// Counts this store's files against `total` instead of the process-wide spill limit.
    #[must_use]
    pub fn within(self, total: &'static SpillTotal) -> Self {
        Self { total, ..self }
    }
}

/// Splits `rows` into a copy without the strings of large text columns, and those strings.
fn split_strings(rows: &Chunk) -> (Chunk, Vec<&[u8]>) {
    let mut columns = Vec::new();
    let mut strings = Vec::new();
    for ColumnData { validity, values } in &rows.columns {
        let values = match values {
            Values::Texts(Packed { offsets, data }) if data.len() >= IN_PLACE_BYTES => {
                strings.push(data.as_slice());
                let offsets = offsets.clone();
                let data = Vec::new();
                Values::Texts(Packed { offsets, data })
            }
            values => values.clone(),
        };
        let validity = validity.clone();
        columns.push(ColumnData { validity, values });
    }
    let rest = Chunk {
        view: rows.view,
        timestamps: rows.timestamps.clone(),
        ops: rows.ops.clone(),
        counts: rows.counts.clone(),
        ordinals: rows.ordinals.clone(),
        columns,
    };
    (rest, strings)
}

impl SpillStore for SpillFiles {
    fn write(&self, id: SegmentId, rows: &Chunk) -> io::Result<()> {
        let (rest, strings) = split_strings(rows);
        let bytes = postcard::to_stdvec(&rest).map_err(io::Error::other)?;
        let current = lock(&self.files).current.take();
        // Use smaller files when space is scarce, because a file is freed only once all its rows
        // are deleted.
        let file_bytes = FILE_BYTES / if self.is_scarce() { 16 } else { 1 };
        let (file, offset) = match current {
            Some((file, offset)) if offset < file_bytes => (file, offset),
            _ => {
                let file = tempfile::tempfile_in(&self.folder)?;
                let charge = self.total.charge();
                (Arc::new(SpillFile { file, charge }), 0)
            }
        };
        let mut end = offset;
        for part in [bytes.as_slice()].into_iter().chain(strings) {
            file.charge.add(part.len() as u64)?;
            // The lock is not held here, so that a sink can read other rows at the same time.
            file.file.write_all_at(part, end)?;
            end += part.len() as u64;
        }
        let location = Location {
            file: file.clone(),
            offset,
            len: bytes.len(),
        };
        let mut files = lock(&self.files);
        files.current = Some((file, end));
        files.locations.insert(id, location);
        Ok(())
    }

    fn read(&self, id: SegmentId) -> io::Result<Chunk> {
        let (file, offset, len) = match lock(&self.files).locations.get(&id) {
            Some(location) => (location.file.clone(), location.offset, location.len),
            None => return Err(io::Error::other("these rows were discarded")),
        };
        let mut bytes = vec![0; len];
        file.file.read_exact_at(&mut bytes, offset)?;
        let mut rows: Chunk = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        let mut end = offset + len as u64;
        for column in &mut rows.columns {
            if let Values::Texts(Packed { offsets, data }) = &mut column.values
                && let (Some(&len), []) = (offsets.last(), data.as_slice())
            {
                *data = vec![0; len as usize];
                file.file.read_exact_at(data, end)?;
                end += u64::from(len);
            }
        }
        Ok(rows)
    }

    fn forget(&self, ids: &[SegmentId]) {
        let mut files = lock(&self.files);
        let locations: Vec<_> = ids.iter().map(|id| files.locations.remove(id)).collect();
        let is_empty = files.locations.is_empty();
        let current = files.current.take_if(|_| is_empty);
        drop(files);
        // Dropping the last reference to a file frees its space, which can take long. So this
        // happens without the lock.
        drop((locations, current));
    }

    fn is_scarce(&self) -> bool {
        self.total.is_scarce()
    }
}

/// Spilled rows by id. They stay in memory until the disk has stored them. Clones share the rows.
#[derive(Clone)]
pub(crate) struct Spill {
    pending: Arc<Mutex<HashMap<SegmentId, Arc<Chunk>>>>,
    store: Arc<dyn SpillStore>,
}

impl Spill {
    pub(crate) fn new(store: Arc<dyn SpillStore>) -> Self {
        Self {
            pending: Arc::default(),
            store,
        }
    }

    /// Adds rows, which [`Self::write`] then stores on the disk.
    pub(crate) fn add(&self, id: SegmentId, rows: Arc<Chunk>) {
        lock(&self.pending).insert(id, rows);
    }

    /// Returns the rows of `id` if they are still in memory, waiting to be written to disk.
    pub(crate) fn pending(&self, id: SegmentId) -> Option<Arc<Chunk>> {
        lock(&self.pending).get(&id).cloned()
    }

    /// Stores pending rows on the disk. Does nothing if they were discarded.
    pub(crate) fn write(&self, id: SegmentId) -> io::Result<()> {
        let Some(rows) = self.pending(id) else {
            return Ok(());
        };
        self.store.write(id, &rows)?;
        lock(&self.pending).remove(&id);
        Ok(())
    }

    /// Reads rows from memory or from the disk. May block.
    pub(crate) fn read(&self, id: SegmentId) -> io::Result<Arc<Chunk>> {
        match self.pending(id) {
            Some(rows) => Ok(rows),
            None => blocking(|| self.store.read(id)).map(Arc::new),
        }
    }

    /// Discards pending rows, so that they are not stored. The caller must also call
    /// [`Self::forget`], because some may be on the disk already.
    pub(crate) fn discard(&self, ids: &[SegmentId]) {
        let mut pending = lock(&self.pending);
        for id in ids {
            pending.remove(id);
        }
    }

    /// Discards all pending rows, because nobody will read them.
    pub(crate) fn discard_all(&self) {
        lock(&self.pending).clear();
    }

    /// Whether the spill space that is shared with other sinks is running out.
    pub(crate) fn is_scarce(&self) -> bool {
        self.store.is_scarce()
    }

    /// Deletes rows from the disk.
    pub(crate) fn forget(&self, ids: &[SegmentId]) {
        self.store.forget(ids);
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_core::types::ColumnType;

    use super::*;

    #[test]
    fn large_small_and_empty_text_columns_are_read_as_they_were_written() -> io::Result<()> {
        let chunk = |lengths: [usize; 4]| {
            let mut chunk = Chunk::new(3, &[const { ColumnType::Text }; 4]);
            chunk.timestamps = vec![5];
            chunk.ops = vec![0];
            chunk.ordinals = vec![7];
            for ((column, len), byte) in chunk.columns.iter_mut().zip(lengths).zip(b'a'..) {
                let mut texts = Packed::default();
                texts.push(&vec![byte; len]);
                column.values = Values::Texts(texts);
                column.validity = Some(vec![1]);
            }
            chunk
        };
        let large = IN_PLACE_BYTES;
        let chunks = [[large, 0, large - 1, large + 1], [0, 1, large, 0], [0; 4]].map(chunk);
        assert_eq!(split_strings(&chunks[0]).1.len(), 2);
        let files = SpillFiles::open(std::env::temp_dir())?;
        for (id, chunk) in (0..).zip(&chunks) {
            files.write(id, chunk)?;
        }
        for (id, chunk) in (0..).zip(&chunks) {
            assert_eq!(files.read(id)?, *chunk);
        }
        Ok(())
    }
}
