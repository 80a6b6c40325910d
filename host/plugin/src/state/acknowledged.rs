//! Tracks which rows a guest has acknowledged, because only the first acknowledgement of a row
//! counts as progress.

use std::collections::VecDeque;
use std::ops::Range;

/// Only the newest 4 million rows are remembered, in 512 KiB, because a snapshot can have any size.
const MAX_WORDS: u64 = 1 << 16;

/// A bit for each row of a `write`. Rows that were forgotten count as acknowledged.
#[derive(Default)]
pub(super) struct AcknowledgedRows {
    first_word: u64,
    words: VecDeque<u64>,
}

impl AcknowledgedRows {
    /// Returns whether any of the rows is new.
    pub(super) fn insert(&mut self, rows: Range<u64>) -> bool {
        if rows.is_empty() {
            return false;
        }
        let end_word = rows.end.div_ceil(64);
        let first_word = self.first_word.max(end_word.saturating_sub(MAX_WORDS));
        let forgotten = (first_word - self.first_word).min(self.words.len() as u64);
        self.words.drain(..forgotten as usize);
        self.first_word = first_word;
        let needed = end_word.saturating_sub(first_word) as usize;
        self.words.resize(needed.max(self.words.len()), 0);
        let mut is_new = false;
        for index in first_word.max(rows.start / 64)..end_word {
            let below = rows.start.saturating_sub(index * 64);
            let above = ((index + 1) * 64).saturating_sub(rows.end);
            let mask = (u64::MAX << below) & (u64::MAX >> above);
            let word = &mut self.words[(index - first_word) as usize];
            is_new |= *word & mask != mask;
            *word |= mask;
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_new_once_and_memory_is_bounded() {
        const FAR: u64 = 1 << 40;
        let mut rows = AcknowledgedRows::default();
        for (range, is_new) in [
            (60..130, true),
            (60..130, false),
            (64..128, false),
            (129..131, true),
            (59..60, true),
            (7..7, false),
            (FAR..FAR + 1, true),
            (0..1, false),
            (FAR - 1..FAR, true),
            (FAR - 1..FAR + 1, false),
        ] {
            assert_eq!(rows.insert(range.clone()), is_new, "{range:?}");
            assert!(rows.words.len() as u64 <= MAX_WORDS);
        }
    }
}
