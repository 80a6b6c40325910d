//! Appends to a dead-letter file, and compacts it by removing superseded lines.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::index::{self, Index};
use mz_sink_core::duplicates::ResolvedViolations;
use mz_sink_message::{Message, quoted_setting, text};
use xxhash_rust::xxh3::xxh3_64;

use super::file::{self, LetterFileError};
use super::{ViolationLines, new_index};

/// The factor by which a file may exceed its size limit while other workers' locks prevent
/// compaction.
const MAX_GROWTH: u64 = 4;

#[derive(Debug)]
pub(super) struct Appender {
    path: PathBuf,
    file: File,
    index: Index,
    /// The offsets of the lines about duplicated keys.
    violations: ViolationLines<1>,
    /// How many bytes at the start of the file `index` covers.
    indexed: u64,
    /// The offset and the digest of the last indexed line, which show whether an edit has moved lines.
    last_line: Option<(u64, u64)>,
}

/// Calls `visit` with each complete line from `offset` on, and with that line's offset. Returns the
/// offset after the last one.
fn read_lines(
    file: &File,
    mut offset: u64,
    mut visit: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<u64> {
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    reader.seek(SeekFrom::Start(offset))?;
    while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        visit(&line, offset)?;
        offset += line.len() as u64;
        line.clear();
    }
    Ok(offset)
}

fn read_line(file: &File, offset: u64) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::with_capacity(2 << 10, file);
    let mut line = Vec::new();
    reader.seek(SeekFrom::Start(offset))?;
    reader.read_until(b'\n', &mut line)?;
    Ok(line)
}

/// Parses a line, whose offset becomes its position.
fn parse(line: &[u8], offset: u64) -> Option<Entry> {
    let mut entry = index::parse(line)?;
    entry.position = offset;
    Some(entry)
}

impl Appender {
    pub(super) fn open(path: &Path) -> Result<Self, LetterFileError> {
        Ok(Self {
            path: path.into(),
            file: file::open_to_append(path)?,
            index: new_index(),
            violations: ViolationLines::default(),
            indexed: 0,
            last_line: None,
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
            let remedy = if self.indexed == 0 {
                "raise the limit"
            } else {
                "remove entries with `mz-wasm-sink dlq`, or raise the limit"
            };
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
                .advise(remedy),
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
        let mut resolve = |line: &[u8]| {
            let entry = resolved.select(line);
            let entry = entry.filter(|entry| !self.index.is_superseded(entry));
            tombstones.extend(entry.as_ref().and_then(index::tombstone));
            entry.is_some()
        };
        let Some(keys) = resolved.keys() else {
            read_lines(&self.file, 0, |line, _| {
                resolve(line);
                Ok(())
            })?;
            return self.write(tombstones.as_bytes());
        };
        let mut settled = Vec::new();
        for key in keys {
            let mut is_settled = true;
            for [offset] in self.violations.of(key) {
                let line = read_line(&self.file, offset)?;
                let is_live = |entry| self.index.is_live(&entry);
                is_settled &= resolve(&line) || !parse(&line, offset).is_some_and(is_live);
            }
            settled.extend(is_settled.then_some(key));
        }
        settled.iter().for_each(|key| self.violations.remove(key));
        self.write(tombstones.as_bytes())
    }

    /// Indexes the lines that any worker has appended, and compacts the file if that is due.
    fn catch_up(&mut self) -> io::Result<()> {
        if let Some((offset, digest)) = self.last_line
            && xxh3_64(&read_line(&self.file, offset)?) != digest
        {
            self.forget_lines();
        }
        self.index_new_lines()?;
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

    fn forget_lines(&mut self) {
        self.index = new_index();
        self.violations = ViolationLines::default();
        self.indexed = 0;
        self.last_line = None;
    }

    fn index_new_lines(&mut self) -> io::Result<()> {
        self.indexed = read_lines(&self.file, self.indexed, |line, offset| {
            if let Some(entry) = parse(line, offset)
                && self.index.add(&entry)
            {
                self.violations.add(&entry, [offset]);
            }
            self.last_line = Some((offset, xxh3_64(line)));
            Ok(())
        })?;
        Ok(())
    }

    fn compact(&mut self) -> io::Result<()> {
        // The index knows lines by their offsets, so after an unnoticed edit it would drop live ones.
        self.forget_lines();
        self.index_new_lines()?;
        file::replace(&self.path.canonicalize()?, &self.file, |new| {
            let copy_if_live = |line: &[u8], offset| match parse(line, offset) {
                Some(entry) if !self.index.is_live(&entry) && offset < self.indexed => Ok(()),
                _ => new.write_all(line),
            };
            read_lines(&self.file, 0, copy_if_live).map(drop)
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "only tests use it")]

    use std::fs;

    use serde_json::json;

    use super::*;

    fn line(key: u32, message: &str) -> String {
        let change =
            json!({ "view": 0, "ts": 5, "ord": key, "op": "put", "n": 1, "row": { "k": key } });
        let entry = json!({
            "format": 2, "id": format!("id-{key}"), "sink_id": "s", "view": "v", "key": format!("[\"{key}\"]"),
            "category": "invalid", "message": message, "change": change,
        });
        format!("{entry}\n")
    }

    #[test]
    fn compaction_keeps_the_dead_letters_that_an_edit_has_moved() {
        let before = [line(1, "a"), line(2, "bb"), line(3, "c"), line(4, "d")];
        for edited in [
            [line(1, "longer"), line(2, "bb"), line(3, "c"), line(4, "d")],
            [line(2, "bb"), line(3, "c"), line(4, "d"), line(5, "e")],
            [line(1, "aa"), line(2, "b"), line(3, "c"), line(4, "d")],
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("letters.jsonl");
            let mut appender = Appender::open(&path).unwrap();
            appender
                .append(before.concat().as_bytes(), u64::MAX)
                .unwrap();
            fs::write(&path, edited.concat()).unwrap();
            let repeated = line(9, "repeated");
            appender.write(repeated.repeat(20).as_bytes()).unwrap();
            assert_eq!(
                fs::read_to_string(&path).unwrap(),
                edited.concat() + &repeated
            );
        }
    }
}
