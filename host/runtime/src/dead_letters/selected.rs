//! Holds the dead letters that a command has selected, in a temporary file once there are many.

use std::collections::HashMap;
use std::io::{self, Read, Seek, SeekFrom, Write};

use mz_sink_core::dead_letter::index::digest;
use mz_sink_core::dead_letter::{Entry, entry};
use mz_sink_message::Message;
use tempfile::SpooledTempFile;

use super::attempts::Attempts;
use crate::failure::Failure;

/// The bytes of dead letters that stay in memory, so that most commands need no temporary file.
const MEMORY_BYTES: usize = 8 << 20;

/// Where one dead letter is among the lines of a [`Selected`].
#[derive(Clone, Copy, Debug)]
pub struct Location {
    /// See [`Entry::position`].
    position: u64,
    /// A digest of [`Entry::key`].
    key: u64,
    offset: u64,
    length: u32,
    /// See [`Attempts::last`].
    attempt: u32,
}

/// The selected dead letters of a store. Each takes 32 bytes of memory.
#[derive(Debug)]
pub struct Selected {
    lines: SpooledTempFile,
    locations: Vec<Location>,
    /// Whether any dead letter is [a version](Entry::version).
    pub(super) has_versions: bool,
}

impl Default for Selected {
    fn default() -> Self {
        Self {
            lines: SpooledTempFile::new(MEMORY_BYTES),
            locations: Vec::new(),
            has_versions: false,
        }
    }
}

impl Selected {
    /// Adds a dead letter.
    ///
    /// # Errors
    /// Returns an error if the temporary file cannot be written.
    pub fn push(&mut self, letter: &Entry) -> Result<(), Failure> {
        let offset = self.lines.seek(SeekFrom::End(0)).map_err(failure)?;
        (self.lines.write_all(letter.line.as_bytes())).map_err(failure)?;
        self.has_versions |= letter.version;
        self.locations.push(Location {
            position: letter.position,
            key: digest(&letter.key) as u64,
            offset,
            length: letter.line.len() as u32,
            attempt: 0,
        });
        Ok(())
    }

    /// Returns the number of dead letters.
    pub fn len(&self) -> usize {
        self.locations.len()
    }

    /// Returns whether there is no dead letter.
    pub fn is_empty(&self) -> bool {
        self.locations.is_empty()
    }

    /// Returns the memory that one part with all dead letters would take. See [`Self::parts`].
    pub(super) fn bytes(&self, cost: fn(usize) -> usize) -> usize {
        let lengths = self
            .locations
            .iter()
            .map(|location| location.length as usize);
        lengths.map(cost).sum()
    }

    /// Reads the dead letters one at a time, the oldest first.
    pub fn iter(&mut self) -> impl Iterator<Item = Result<Entry, Failure>> {
        self.locations
            .sort_unstable_by_key(|location| location.position);
        let lines = &mut self.lines;
        self.locations.iter().map(|location| read(lines, location))
    }

    /// Puts the keys that earlier replays have tried into later [parts](Self::parts), the most recently
    /// tried last.
    pub(super) fn postpone(&mut self, attempts: &Attempts) {
        for location in &mut self.locations {
            location.attempt = attempts.last(location.key);
        }
    }

    /// Returns the digest of each dead letter's key.
    pub(super) fn keys(&self) -> impl Iterator<Item = u64> {
        self.locations.iter().map(|location| location.key)
    }

    /// Divides the dead letters into parts of about `max_bytes`, the oldest first. All dead letters of a key
    /// are in the part of its oldest one. `cost` returns the memory for a dead letter of a given length.
    pub(crate) fn parts(
        &mut self,
        max_bytes: usize,
        cost: fn(usize) -> usize,
    ) -> Vec<Vec<Location>> {
        self.locations
            .sort_unstable_by_key(|location| (location.attempt, location.position));
        let mut bytes_of_key = HashMap::<u64, usize>::new();
        for location in &self.locations {
            *bytes_of_key.entry(location.key).or_default() += cost(location.length as usize);
        }
        let mut part_of_key = HashMap::new();
        let mut parts: Vec<Vec<Location>> = Vec::new();
        let mut bytes = 0;
        let mut attempt = 0;
        for location in &self.locations {
            if let Some(more) = bytes_of_key.remove(&location.key) {
                // A part sends its events in the order of their timestamps.
                if parts.is_empty() || bytes + more > max_bytes || location.attempt != attempt {
                    attempt = location.attempt;
                    parts.push(Vec::new());
                    bytes = 0;
                }
                bytes += more;
                part_of_key.insert(location.key, parts.len() - 1);
            }
            parts[part_of_key[&location.key]].push(*location);
        }
        parts
    }

    /// Reads one of the [parts](Self::parts).
    pub(crate) fn read(
        &mut self,
        part: &[Location],
    ) -> impl Iterator<Item = Result<Entry, Failure>> {
        part.iter().map(|location| read(&mut self.lines, location))
    }
}

fn read(lines: &mut SpooledTempFile, location: &Location) -> Result<Entry, Failure> {
    lines
        .seek(SeekFrom::Start(location.offset))
        .map_err(failure)?;
    let mut line = vec![0; location.length as usize];
    lines.read_exact(&mut line).map_err(failure)?;
    entry(&String::from_utf8_lossy(&line), location.position as usize)
        .map_err(|error| Failure::failed("dead-letter", error.message()))
}

fn failure(error: io::Error) -> Failure {
    let message = Message::new(format!(
        "cannot keep the dead letters in a temporary file: {error}"
    ));
    Failure::failed(
        "dead-letter",
        message.advise("set TMPDIR to a writable folder with room"),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn letter(position: usize, key: char) -> Entry {
        let line = json!({
            "format": 2, "id": position.to_string(), "sink_id": "s", "view": "v", "key": key,
            "category": "c", "message": "m", "change": { "ts": 1, "ord": 0, "op": "put", "n": 1 },
        });
        entry(&line.to_string(), position).unwrap()
    }

    #[test]
    fn a_part_has_all_dead_letters_of_its_keys_the_oldest_first() {
        let mut selected = Selected::default();
        for (position, key) in "abcadeeee".char_indices().rev() {
            selected.push(&letter(position, key)).unwrap();
        }
        let ids =
            |letters: Vec<Entry>| String::from_iter(letters.into_iter().map(|letter| letter.id));
        assert_eq!(
            ids(selected.iter().map(Result::unwrap).collect()),
            "012345678"
        );
        let parts = selected.parts(3 * letter(0, 'a').line.len(), |length| length);
        let parts = parts
            .iter()
            .map(|part| ids(selected.read(part).map(Result::unwrap).collect()));
        assert_eq!(Vec::from_iter(parts), ["013", "24", "5678"]);
    }
}
