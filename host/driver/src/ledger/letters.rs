//! Reads the open dead letters, which are the record of the last row that the target has refused for
//! each key. The ledger itself only records that it was refused.

use std::collections::HashMap;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION};
use mz_sink_core::delivery::{AWAITS_RECORD, Letter};
use mz_sink_core::ledger::{Layout, RowCodec};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Envelope, Frontier, View};

use super::{Error, Ledger, ReadDeadLetters};
use crate::batch::Prepare;
use crate::disk::blocking;

/// The open dead letters of one view by their ledger keys, the oldest first.
#[derive(Default)]
pub(super) struct Letters {
    pub(super) by_key: HashMap<Vec<u8>, Vec<Entry>>,
    committed: Frontier,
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
        let own = letters.binary_search_by_key(&chunk.timestamps[row], |letter| letter.change.time);
        let letter = &letters[own.unwrap_or(letters.len() - 1)];
        Some(Letter {
            time: letter.change.time,
            has_row: letter.has_row(view, chunk, row),
            is_final: letter.category == AWAITS_RECORD && letter.change.time >= self.committed,
        })
    }
}

/// Returns all stored dead letters of `view`.
pub(super) fn letters_of(read: &ReadDeadLetters, view: &View) -> Result<Vec<Entry>, Error> {
    let mut letters = blocking(read).map_err(Error::DeadLetters)?;
    letters.retain(|letter| letter.view == view.name);
    Ok(letters)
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
        let mut entries = blocking(|| {
            let entries = (self.dead_letters)().unwrap_or_default().into_iter();
            // An event's own dead letter counts in its batch, even if a later one supersedes it.
            let is_event =
                |entry: &Entry| self.mode.sends_events() && entry.change.time >= committed;
            let (new, mut old): (Vec<_>, Vec<_>) = entries.partition(is_event);
            (prepare.open_letters.iter()).for_each(|open| open.retain_open(&mut old));
            [old, new].concat()
        });
        entries.sort_by_key(|entry| entry.change.time);
        let of_view = |(view, index): (&View, u32)| {
            let codec = RowCodec::new(view, &Layout::of(view, Envelope::Upsert), 0);
            let mut by_key = HashMap::<_, Vec<_>>::new();
            for entry in entries.extract_if(.., |entry| entry.view == view.name) {
                if let Some(key) = key_of(&entry, view, &codec)
                    && entry.category != KEY_VIOLATION
                    && (resync_of.contains(&index) || entry.change.time >= committed)
                {
                    by_key.entry(key).or_default().push(entry);
                }
            }
            Letters { by_key, committed }
        };
        write.views.iter().zip(0..).map(of_view).collect()
    }
}
