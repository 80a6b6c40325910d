//! Reads the open dead letters, which are the record of the last row that the target has refused for
//! each key. The ledger itself only records that it was refused.

use std::collections::HashMap;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION, row_digest};
use mz_sink_core::delivery::{AWAITS_RECORD, Letter};
use mz_sink_core::ledger::{Layout, RowCodec};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Envelope, Frontier, Timestamp, View};

use super::{Error, Ledger, ReadDeadLetters};
use crate::batch::Prepare;
use crate::disk::blocking;

/// The open dead letters of one view by their ledger keys, the oldest first.
#[derive(Default)]
pub(super) struct Letters {
    pub(super) by_key: HashMap<Vec<u8>, Vec<Refusal>>,
    committed: Frontier,
}

/// What the ledger needs to know of a dead letter.
#[derive(Clone, Copy)]
pub(super) struct Refusal {
    pub(super) time: Timestamp,
    /// The [digest](Entry::row_digest) of a put's row, or `None` for a delete.
    row: Option<[u8; 16]>,
    awaits_record: bool,
}

impl Refusal {
    fn of(entry: &Entry) -> Self {
        Self {
            time: entry.change.time,
            row: entry.row_digest(),
            awaits_record: entry.category == AWAITS_RECORD,
        }
    }

    pub(super) fn is_put(&self) -> bool {
        self.row.is_some()
    }

    /// Whether the dead letter has the given change of its key, at any timestamp.
    pub(super) fn has_row(&self, view: &View, chunk: &Chunk, row: usize) -> bool {
        self.row == row_digest(view, chunk, row)
    }
}

impl Letters {
    /// Returns the dead letter of this very change, or else the newest one of its `key`.
    pub(super) fn find(
        &self,
        key: &[u8],
        view: &View,
        chunk: &Chunk,
        row: usize,
    ) -> Option<Letter> {
        let letters = self.by_key.get(key)?;
        let own = letters.binary_search_by_key(&chunk.timestamps[row], |letter| letter.time);
        let letter = &letters[own.unwrap_or(letters.len() - 1)];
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
        let none = |_| Letters {
            by_key: HashMap::new(),
            committed,
        };
        let mut letters = Vec::from_iter(write.views.iter().map(none));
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
                    let of_key = letters[index].by_key.entry(key);
                    let of_key = of_key.or_insert_with(|| Vec::with_capacity(1));
                    let at = of_key.partition_point(|other| other.time <= entry.change.time);
                    of_key.insert(at, Refusal::of(&entry));
                }
            })
        });
        if read.is_err() {
            letters.iter_mut().for_each(|view| view.by_key.clear());
        }
        letters
    }
}
