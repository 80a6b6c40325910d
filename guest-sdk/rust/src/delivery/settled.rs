//! Remembers which rows need not be sent again if the host repeats a batch.

use super::{EventReader, ViewState};

/// A row's view index, and the row's index among the rows of that view. Unlike a position in the
/// batch, the id stays the same when the host adds rows to a deferred batch.
pub type RowId = (usize, usize);

/// The rows of the current batch that were accepted or became dead letters.
#[derive(Default)]
pub struct SettledRows {
    start: [u64; 2],
    end: [u64; 2],
    /// The state of each view in the batch, used to recognise a repeated batch. The time interval
    /// alone is not enough, because a resync, a view swap or a replay can have different rows for
    /// the same interval.
    views: Vec<ViewState>,
    /// For each view, a bit set of the indexes of its settled rows.
    bits: Vec<Vec<u64>>,
}

impl SettledRows {
    /// Starts a write attempt, and returns whether it has the same batch as the previous attempt.
    /// If the batch differs, forgets all settled rows. If `was_deferred` is true, a batch to which
    /// the host has added rows counts as the same batch.
    pub fn begin(&mut self, reader: &EventReader, was_deferred: bool) -> bool {
        let info = &reader.info;
        let (start, end) = ([info.generation, info.lower], [info.upper, info.rows]);
        let may_grow = was_deferred && info.snapshot_of.is_empty();
        let is_same =
            start == self.start && reader.states == self.views && (end == self.end || may_grow);
        if !is_same {
            self.start = start;
            self.views.clone_from(&reader.states);
            self.bits = vec![Vec::new(); self.views.len()];
        }
        self.end = end;
        is_same
    }

    /// Returns whether the row is settled.
    pub fn contains(&self, (view, index): RowId) -> bool {
        let word = self.bits.get(view).and_then(|words| words.get(index / 64));
        word.is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    /// Marks the row as settled.
    pub fn insert(&mut self, (view, index): RowId) {
        if let Some(words) = self.bits.get_mut(view) {
            words.resize(words.len().max(index / 64 + 1), 0);
            words[index / 64] |= 1 << (index % 64);
        }
    }
}
