//! Appends to a dead-letter file, and compacts it by removing superseded lines.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use mz_sink_core::dead_letter::index::{self, Index};
use mz_sink_core::duplicates::ResolvedViolations;
use mz_sink_message::{Message, quoted_setting, text};

use super::file::{self, LetterFileError};

/// The factor by which a file may exceed its size limit while other workers' locks prevent
/// compaction.
const MAX_GROWTH: u64 = 4;

#[derive(Debug)]
pub(super) struct Appender {
    path: PathBuf,
    file: File,
    index: Index,
    /// How many bytes at the start of the file `index` covers.
    indexed: u64,
}

/// Calls `visit` with each complete line from `offset` on, and returns the offset after the last
/// one.
fn read_lines(
    file: &File,
    mut offset: u64,
    mut visit: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    reader.seek(SeekFrom::Start(offset))?;
    while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        visit(&line)?;
        offset += line.len() as u64;
        line.clear();
    }
    Ok(offset)
}

impl Appender {
    pub(super) fn open(path: &Path) -> Result<Self, LetterFileError> {
        Ok(Self {
            path: path.into(),
            file: file::open_to_append(path)?,
            index: Index::default(),
            indexed: 0,
        })
    }

    /// Durably appends complete lines. Fails if the live dead letters would then exceed `limit`
    /// bytes.
    pub(super) fn append(&mut self, lines: &[u8], limit: u64) -> io::Result<()> {
        // If the file was moved or deleted, reopen the path. Lines written to the old file would be
        // lost.
        if !file::is_at(&self.file, &self.path) {
            tracing::warn!(path = %self.path.display(), "the dead-letter file was moved; starting a new one");
            *self = Self::open(&self.path).map_err(io::Error::other)?;
        }
        self.catch_up()?;
        let entries = lines.split_inclusive(|byte| *byte == b'\n');
        let entries: Option<Vec<_>> = entries.map(index::parse).collect();
        let entries = entries.ok_or(io::ErrorKind::InvalidData)?;
        let length = if self.indexed / MAX_GROWTH > limit {
            self.indexed
        } else {
            self.index.live_bytes_with_all(&entries)
        };
        if length > limit {
            return Err(io::Error::other(
                Message::with(
                    "{} would grow to {} bytes, but {} allows {}",
                    [
                        text(self.path.display()),
                        text(length),
                        quoted_setting("limits.dead_letter_file"),
                        text(limit),
                    ],
                )
                .advise("remove entries with `mz-wasm-sink dlq`, or raise the limit"),
            ));
        }
        self.write(lines)
    }

    /// Durably appends complete lines, whatever the limit is.
    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        // Append in a single write, so that the lines of concurrent workers do not interleave.
        self.file.write_all(lines)?;
        self.file.sync_data()?;
        self.catch_up()
    }

    /// Returns the index of all lines in the file.
    pub(super) fn index(&mut self) -> io::Result<&Index> {
        self.catch_up()?;
        Ok(&self.index)
    }

    /// Appends a tombstone for each dead letter whose key violation is in `resolved`.
    pub(super) fn clear_violations(&mut self, resolved: &ResolvedViolations) -> io::Result<()> {
        if !self.index()?.has_duplicated_keys() {
            return Ok(());
        }
        let mut tombstones = String::new();
        read_lines(&self.file, 0, |line| {
            let entry = resolved
                .select(line)
                .filter(|entry| !self.index.is_superseded(entry));
            tombstones.extend(entry.as_ref().and_then(index::tombstone));
            Ok(())
        })?;
        self.write(tombstones.as_bytes())
    }

    /// Indexes the lines that any worker has appended, and compacts the file if that is due.
    fn catch_up(&mut self) -> io::Result<()> {
        if self.file.metadata()?.len() < self.indexed {
            (self.index, self.indexed) = Default::default();
        }
        self.indexed = read_lines(&self.file, self.indexed, |line| {
            if let Some(entry) = index::parse(line) {
                self.index.add(&entry);
            }
            Ok(())
        })?;
        if !self.index.needs_compaction() {
            return Ok(());
        }
        let is_compacted = self.file.try_lock().is_ok()
            && file::is_at(&self.file, &self.path)
            && self.compact().is_ok();
        // Return to a shared lock. The downgrade is not atomic, so an operator's command may
        // replace the file in between.
        file::share(&self.file, &self.path).map_err(io::Error::other)?;
        if is_compacted || !file::is_at(&self.file, &self.path) {
            *self = Self::open(&self.path).map_err(io::Error::other)?;
            return self.catch_up();
        }
        Ok(())
    }

    fn compact(&self) -> io::Result<()> {
        file::replace(&self.path.canonicalize()?, &self.file, |new| {
            let mut new = BufWriter::new(new);
            let mut kept = Index::default();
            read_lines(&self.file, 0, |line| match index::parse(line) {
                Some(entry) if self.index.is_superseded(&entry) || !kept.add(&entry) => Ok(()),
                _ => new.write_all(line),
            })?;
            new.flush()
        })
    }
}
