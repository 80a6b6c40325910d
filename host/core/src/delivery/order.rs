//! Sorts the rows of a batch without holding them in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::Rank;

/// A permutation of a batch's rows. Every attempt at the batch has the same one, because settled rows
/// are known by their positions.
pub struct Order(pub Vec<Selection>);

/// Rows of one part that are consecutive in an [`Order`].
pub struct Selection {
    /// The index of the part.
    pub part: usize,
    /// The positions of the part's rows in the unsorted batch.
    positions: Range<u64>,
    /// The indexes of the rows within the part, or `None` for all of them in their order.
    pub rows: Option<Arc<[u32]>>,
}

impl Order {
    /// Returns each row's position in the unsorted batch.
    fn positions(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|selection| {
            let Selection {
                positions, rows, ..
            } = selection;
            let selected = rows.iter().flat_map(|rows| rows.iter());
            let whole = rows.is_none().then(|| positions.clone());
            (selected.map(|row| positions.start + u64::from(*row)))
                .chain(whole.into_iter().flatten())
        })
    }

    /// Converts positions in the unsorted batch to positions in this order.
    pub(super) fn sorted(&self, rows: &RangeSet<u64>) -> RangeSet<u64> {
        if rows.is_empty() {
            return RangeSet::new();
        }
        let found = (0..).zip(self.positions());
        let found = found.filter(|(_, unsorted)| rows.contains(unsorted));
        found.map(|(row, _)| row..row + 1).collect()
    }

    /// The inverse of [`Self::sorted`].
    pub(super) fn unsorted(&self, rows: &RangeSet<u64>) -> RangeSet<u64> {
        let found = (0..).zip(self.positions());
        let found = found.filter(|(sorted, _)| rows.contains(sorted));
        found.map(|(_, row)| row..row + 1).collect()
    }
}

/// The rows of one part that have the same rank. `rows` is empty if that is the whole part.
struct Group {
    rank: Rank,
    part: usize,
    rows: Vec<u32>,
}

/// Builds the stable [`Order`] by rank, from one part of a batch at a time.
#[derive(Default)]
pub struct OrderBuilder {
    parts: Vec<Range<u64>>,
    groups: Vec<Group>,
}

impl OrderBuilder {
    /// Adds the part with the rows at `positions`. `ranks` has one rank for each row, or one for all.
    pub fn push(&mut self, positions: Range<u64>, ranks: impl IntoIterator<Item = Rank>) {
        let mut by_rank = BTreeMap::<_, Vec<_>>::new();
        for (rank, row) in ranks.into_iter().zip(0..) {
            by_rank.entry(rank).or_default().push(row);
        }
        let part = self.parts.len();
        let is_whole = by_rank.len() == 1;
        self.groups.extend(by_rank.into_iter().map(|(rank, rows)| {
            let rows = if is_whole { Vec::new() } else { rows };
            Group { rank, part, rows }
        }));
        self.parts.push(positions);
    }

    /// Returns the order, or `None` if the rows are in that order already.
    pub fn finish(mut self) -> Option<Order> {
        self.groups.sort_by_key(|group| group.rank);
        let selection = |groups: &[Group]| {
            let part = groups[0].part;
            let positions = self.parts[groups[0].part].clone();
            let rows = groups.iter().flat_map(|group| &group.rows);
            let rows: Arc<[u32]> = rows.copied().collect();
            let has_all = rows.len() as u64 == positions.end - positions.start;
            let is_whole = rows.is_empty() || (has_all && rows.is_sorted());
            Selection {
                part,
                positions,
                rows: (!is_whole).then_some(rows),
            }
        };
        let selections =
            Vec::from_iter(self.groups.chunk_by(|a, b| a.part == b.part).map(selection));
        let is_sorted = selections.iter().all(|selection| selection.rows.is_none())
            && selections.is_sorted_by_key(|selection| selection.part);
        (!is_sorted).then_some(Order(selections))
    }
}
