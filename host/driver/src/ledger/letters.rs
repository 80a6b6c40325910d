//! Reads the open dead letters, which are the record of the last row that the target has refused for
//! each key. The ledger itself only records that it was refused.

use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::sync::Mutex;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION, row_digest};
use mz_sink_core::delivery::{AWAITS_RECORD, Letter};
use mz_sink_core::ledger::{Layout, RowCodec};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Envelope, Frontier, Timestamp, View};
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use super::{Error, Ledger, ReadDeadLetters};
use crate::batch::Prepare;
use crate::disk::blocking;
use crate::mutex::lock;
use crate::spill_map::SpillMap;

/// The keys of a view's dead letters go to a temporary file beyond this size, and are read in such parts.
const KEY_BYTES: usize = 256 << 10;

/// The open dead letters of one view by their ledger keys.
pub(super) struct Letters {
    newest: Refusals,
    /// The others, by a digest of their key and time.
    older: SpillMap<4>,
    /// Each key once, after its length.
    keys: Mutex<SpooledTempFile>,
    committed: Frontier,
}

/// One [`Refusal`] for each of some ledger keys.
#[derive(Default)]
pub(super) struct Refusals(SpillMap<4>);

impl Refusals {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Refusal> {
        self.0.get(xxh3_128(key)).map(Refusal::unpack)
    }

    pub(super) fn insert(&mut self, key: &[u8], refusal: Refusal) {
        self.0.insert(xxh3_128(key), refusal.pack());
    }
}

/// What the ledger needs to know of a dead letter.
#[derive(Clone, Copy)]
pub(super) struct Refusal {
    pub(super) time: Timestamp,
    /// The [digest](Entry::row_digest) of a put's row, or `None` for a delete.
    row: Option<u128>,
    awaits_record: bool,
}

impl Refusal {
    fn of(entry: &Entry) -> Self {
        Self {
            time: entry.change.time,
            row: entry.row_digest().map(u128::from_le_bytes),
            awaits_record: entry.category == AWAITS_RECORD,
        }
    }

    fn pack(self) -> [u64; 4] {
        let row = self.row.unwrap_or_default();
        let flags = u64::from(self.is_put()) | u64::from(self.awaits_record) << 1;
        [self.time, (row >> 64) as u64, row as u64, flags]
    }

    fn unpack([time, high, low, flags]: [u64; 4]) -> Self {
        Self {
            time,
            row: (flags & 1 != 0).then_some(u128::from(high) << 64 | u128::from(low)),
            awaits_record: flags & 2 != 0,
        }
    }

    pub(super) fn is_put(&self) -> bool {
        self.row.is_some()
    }

    /// Whether the dead letter has the given change of its key, at any timestamp.
    pub(super) fn has_row(&self, view: &View, chunk: &Chunk, row: usize) -> bool {
        self.row == row_digest(view, chunk, row).map(u128::from_le_bytes)
    }
}

impl Letters {
    fn new(committed: Frontier) -> Self {
        Self {
            newest: Refusals::default(),
            older: SpillMap::default(),
            keys: Mutex::new(tempfile::spooled_tempfile(KEY_BYTES)),
            committed,
        }
    }

    fn add(&mut self, key: &[u8], refusal: Refusal) -> io::Result<()> {
        let Some(other) = self.newest.get(key) else {
            self.newest.insert(key, refusal);
            let record = [&(key.len() as u32).to_le_bytes(), key].concat();
            return lock(&self.keys).write_all(&record);
        };
        let older = if other.time <= refusal.time {
            self.newest.insert(key, refusal);
            other
        } else {
            refusal
        };
        self.older
            .insert(xxh3_128_with_seed(key, older.time), older.pack());
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.newest.is_empty()
    }

    /// Returns some keys in order, each with its newest dead letter, or nothing after the last one.
    /// `offset` must start at zero.
    pub(super) fn next_keys(&self, offset: &mut u64) -> Result<Vec<(Vec<u8>, Refusal)>, Error> {
        let read = |offset: &mut u64| {
            let mut file = lock(&self.keys);
            let end = file.seek(SeekFrom::End(0))?.min(*offset + KEY_BYTES as u64);
            file.seek(SeekFrom::Start(*offset))?;
            let mut file = BufReader::new(&mut *file);
            let mut keys = Vec::new();
            while *offset < end {
                let mut length = [0; 4];
                file.read_exact(&mut length)?;
                let mut key = vec![0; u32::from_le_bytes(length) as usize];
                file.read_exact(&mut key)?;
                *offset += (length.len() + key.len()) as u64;
                keys.extend(self.newest.get(&key).map(|refusal| (key, refusal)));
            }
            keys.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            io::Result::Ok(keys)
        };
        blocking(|| read(offset)).map_err(|error| Error::DeadLetters(error.to_string()))
    }

    /// Returns the dead letter of this very change, or else the newest one of its `key`.
    pub(super) fn find(
        &self,
        key: &[u8],
        view: &View,
        chunk: &Chunk,
        row: usize,
    ) -> Option<Letter> {
        let time = chunk.timestamps[row];
        let mut letter = self.newest.get(key)?;
        if letter.time != time
            && let Some(own) = self.older.get(xxh3_128_with_seed(key, time))
        {
            letter = Refusal::unpack(own);
        }
        Some(Letter {
            time: letter.time,
            has_row: letter.has_row(view, chunk, row),
            is_final: letter.awaits_record && letter.time >= self.committed,
        })
    }
}

/// Returns what `select` takes from each stored dead letter of `view`.
pub(super) fn letters_of<T>(
    read: &ReadDeadLetters,
    view: &View,
    mut select: impl FnMut(Entry) -> Option<T>,
) -> Result<Vec<T>, Error> {
    let mut selected = Vec::new();
    let mut visit = |letter: Entry| {
        if letter.view == view.name {
            selected.extend(select(letter));
        }
    };
    blocking(|| read(&mut visit)).map_err(Error::DeadLetters)?;
    Ok(selected)
}

/// Returns the ledger key of the row in `letter`.
pub(super) fn key_of(letter: &Entry, view: &View, codec: &RowCodec) -> Option<Vec<u8>> {
    codec.key_of_texts(view, letter.text.as_ref()?)
}

impl Ledger {
    /// Returns the dead letters that concern each view of a batch: all for a view in `resync_of`, and
    /// otherwise those of earlier attempts. If they cannot be read, their rows are only sent again.
    pub(super) fn read_letters(
        &self,
        prepare: &Prepare,
        write: &Write,
        resync_of: &[u32],
    ) -> Vec<Letters> {
        // A scheduled view's snapshot can be older than the committed frontier.
        let committed = write
            .info
            .lower
            .min(write.info.committed.unwrap_or_default());
        let codec = |view| RowCodec::new(view, &Layout::of(view, Envelope::Upsert), 0);
        let codecs = Vec::from_iter(write.views.iter().map(codec));
        let none = || Vec::from_iter(write.views.iter().map(|_| Letters::new(committed)));
        let mut letters = none();
        let mut is_complete = true;
        let read = blocking(|| {
            let is_open = prepare.open_letters.as_ref().map(|open| open.filter());
            (self.dead_letters)(&mut |entry| {
                let Some(index) = write.views.iter().position(|view| view.name == entry.view)
                else {
                    return;
                };
                let is_new = entry.change.time >= committed;
                // An event's own dead letter counts in its batch, even if a later one supersedes it.
                let counts = (is_new && self.mode.sends_events())
                    || is_open.as_ref().is_none_or(|is_open| is_open(&entry));
                if counts
                    && entry.category != KEY_VIOLATION
                    && (is_new || resync_of.contains(&(index as u32)))
                    && let Some(key) = key_of(&entry, &write.views[index], &codecs[index])
                {
                    is_complete &= letters[index].add(&key, Refusal::of(&entry)).is_ok();
                }
            })
        });
        if read.is_ok() && is_complete {
            letters
        } else {
            none()
        }
    }
}
