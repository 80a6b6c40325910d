//! Selects the rows of a generated table that are in a slice.
//!
//! A real cluster hashes every row for every slice, on its own machines. The simulator shares its cores
//! with the client under test, so it keeps the hashes for as long as the same contents are read.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use super::Bench;
use crate::clock::lock;
use crate::slice::Slice;

/// Rows that are hashed together, when a slice first reaches them.
const BLOCK_ROWS: u64 = 1024;

/// The CRC-32 of some columns of every row, after a number of updates.
pub(super) struct Hashes {
    columns: Vec<usize>,
    updates: u64,
    blocks: Vec<OnceLock<Vec<u32>>>,
}

impl Hashes {
    fn shared(bench: &Bench, columns: &[usize], updates: u64) -> Arc<Self> {
        let mut last = lock(&bench.hashes);
        last.take_if(|hashes| hashes.columns != columns || hashes.updates != updates);
        let new = || {
            Arc::new(Self {
                columns: columns.to_vec(),
                updates,
                blocks: vec![OnceLock::new(); bench.rows.div_ceil(BLOCK_ROWS) as usize],
            })
        };
        last.get_or_insert_with(new).clone()
    }

    /// The hashes from row `id` to the end of its block.
    fn starting_at(&self, id: u64, bench: &Bench, slice: &Slice<usize>) -> &[u32] {
        let first = id - id % BLOCK_ROWS;
        let block = self.blocks[(id / BLOCK_ROWS) as usize].get_or_init(|| {
            let mut row = Vec::new();
            let mut text = Vec::new();
            let mut crc = flate2::Crc::new();
            let hash = |id| {
                let values =
                    bench.values(id, bench.version(id, self.updates), &self.columns, &mut row);
                text.clear();
                slice
                    .format
                    .write(self.columns.iter().copied(), |at| values[at], &mut text);
                crc.reset();
                crc.update(&text);
                crc.sum()
            };
            (first..bench.rows.min(first + BLOCK_ROWS))
                .map(hash)
                .collect()
        });
        &block[(id - first) as usize..]
    }
}

/// The rows of one subscription.
pub(super) struct Selection {
    bench: Arc<Bench>,
    slice: Option<Slice<usize>>,
    /// The columns that the slice reads.
    needed: Vec<usize>,
    hashes: Option<Arc<Hashes>>,
    /// Buffers for a row and for the text that is hashed.
    row: Vec<u8>,
    text: Vec<u8>,
}

impl Selection {
    pub(super) fn new(bench: Arc<Bench>, slice: Option<Slice<usize>>) -> Self {
        Self {
            needed: slice.iter().flat_map(Slice::inputs).collect(),
            bench,
            slice,
            hashes: None,
            row: Vec::new(),
            text: Vec::new(),
        }
    }

    pub(super) fn contains(&mut self, id: u64, version: u64) -> bool {
        self.slice.as_ref().is_none_or(|slice| {
            let values = self.bench.values(id, version, &self.needed, &mut self.row);
            slice.select(|at| values[at], &mut self.text).is_some()
        })
    }

    /// The first selected row of the snapshot among `ids`. All calls must pass the same `updates`.
    pub(super) fn first_in(&mut self, mut ids: Range<u64>, updates: u64) -> Option<u64> {
        let is_by_hash =
            |slice: &&Slice<usize>| slice.bitmap.is_none() && slice.modulus.is_power_of_two();
        let Some(slice) = self.slice.as_ref().filter(is_by_hash) else {
            return ids.find(|id| self.contains(*id, self.bench.version(*id, updates)));
        };
        while !ids.is_empty() {
            let shared = || Hashes::shared(&self.bench, &slice.columns, updates);
            let hashes = self.hashes.get_or_insert_with(shared);
            let hashes = hashes.starting_at(ids.start, &self.bench, slice);
            match hashes
                .iter()
                .position(|hash| hash & (slice.modulus - 1) == slice.index)
            {
                Some(skipped) => return ids.nth(skipped),
                None => ids.start += hashes.len() as u64,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BenchOptions;
    use crate::record::RecordFormat;

    #[test]
    fn shared_hashes_select_the_same_rows_as_the_predicate() {
        let rows = 2 * BLOCK_ROWS + 7;
        let bench = Arc::new(Bench::new(BenchOptions {
            rows,
            ..BenchOptions::default()
        }));
        let all = Vec::from_iter(0..8);
        for (columns, updates) in [(&all[..1], 0), (&all[..2], 0), (&all, 0), (&all, rows + 9)] {
            for (modulus, index) in [(2, 0), (8, 5), (3, 1)] {
                let slice = Slice {
                    columns: columns.to_vec(),
                    modulus,
                    index,
                    format: RecordFormat::new(&bench.columns),
                    ..Slice::default()
                };
                let mut selection = Selection::new(bench.clone(), Some(slice.clone()));
                let first = selection.first_in(0..rows, updates);
                let found =
                    std::iter::successors(first, |id| selection.first_in(id + 1..rows, updates));
                let row = |id| bench.row(id, updates / rows + u64::from(id < updates % rows));
                assert!(found.eq((0..rows).filter(|id| slice.select_row(&row(*id)).is_some())));
            }
        }
    }
}
