//! Tracks which rows of a batch the guest has rejected.

use std::collections::BTreeMap;

use crate::budget::Permit;
use crate::limits::Exceeded;

/// The approximate size of one bitmap word in bytes, including the `BTreeMap`'s overhead.
const WORD: usize = 32;

/// A sparse bitmap of row positions, with a 64-bit word for each group of 64 rows that has a
/// rejected row. It takes less than a byte per row even when every row is rejected.
pub(super) struct Refused {
    words: BTreeMap<u64, u64>,
    permit: Permit,
    rows: u64,
    bytes: u64,
}

impl Refused {
    pub(super) fn new(permit: Permit) -> Self {
        Self {
            words: BTreeMap::new(),
            permit,
            rows: 0,
            bytes: 0,
        }
    }

    /// Returns the number of rejected rows.
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the total size of the rejected rows' dead letters, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn contains(&self, row: u64) -> bool {
        let (place, bit) = split(row);
        self.words.get(&place).is_some_and(|word| word & bit != 0)
    }

    /// Adds a row whose dead letter has `bytes` bytes.
    pub(super) fn insert(&mut self, row: u64, bytes: u64) -> Result<(), Exceeded> {
        let (place, bit) = split(row);
        *self.words.entry(place).or_default() |= bit;
        self.rows += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        self.permit.resize(self.words.len() * WORD)
    }
}

fn split(row: u64) -> (u64, u64) {
    (row / 64, 1 << (row % 64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;

    fn nothing() -> Refused {
        Refused::new(Budget::new(1 << 20, Default::default()).nothing())
    }

    #[test]
    fn a_row_is_refused_once_it_was_and_its_neighbours_are_not() {
        let mut refused = nothing();
        let rows = [0, 63, 64, u64::MAX];
        for (i, row) in rows.into_iter().enumerate() {
            assert!(!refused.contains(row));
            refused.insert(row, 10).expect("room");
            assert!(rows[..=i].iter().all(|&row| refused.contains(row)));
        }
        assert!(
            [1, 62, 65, 127, 128, u64::MAX - 1]
                .iter()
                .all(|&row| !refused.contains(row))
        );
    }

    #[test]
    fn refusing_every_row_keeps_a_word_for_64_of_them() {
        let mut refused = nothing();
        (0..6400).for_each(|row| refused.insert(row, 10).expect("room"));
        assert_eq!(refused.words.len(), 100);
        assert_eq!((refused.rows(), refused.bytes()), (6400, 64_000));
    }
}
