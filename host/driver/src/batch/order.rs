//! Sorts the rows of a batch without holding them in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use mz_sink_protocol::batch::PullError;
use mz_sink_protocol::types::{Op, Timestamp};

use super::part::load;
use super::{BatchReader, Loaded, Placed};

/// A permutation of a batch's rows. Every attempt at the batch has the same one, because settled rows
/// are known by their positions.
pub(crate) struct Order(Vec<Selection>);

/// Rows of one part that are consecutive in an [`Order`].
struct Selection {
    /// The index of the part, and the position of its first row in the unsorted batch.
    part: usize,
    origin: u64,
    /// The indexes of the rows within the part, or `None` for all `len` of them in their order.
    rows: Option<Arc<[u32]>>,
    len: u64,
}

impl Order {
    /// Returns each row's position in the unsorted batch.
    pub(super) fn positions(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|selection| {
            let rows = selection.rows.as_ref();
            let row = move |index| rows.map_or(index, |rows| u64::from(rows[index as usize]));
            (0..selection.len).map(move |index| selection.origin + row(index))
        })
    }
}

impl BatchReader {
    /// Returns the stable order by `rank`, or `None` if the rows are in that order already. `rank` gets
    /// a row's position, view, operation and timestamp.
    pub(crate) fn sort<R: Ord>(
        &self,
        rank: impl Fn(u64, u32, Op, Timestamp) -> R,
    ) -> Result<Option<Order>, PullError> {
        let mut groups = Vec::new();
        for (index, placed) in self.parts.iter().enumerate() {
            let (first, view) = (placed.first, placed.part.view());
            // A streamed snapshot has only puts, and cannot be read in another order.
            if placed.part.is_streamed() {
                groups.push((rank(first, view, Op::Put, 0), index, None));
                continue;
            }
            let chunk = load(&placed.part, &self.prepare.spill)?;
            let mut by_rank = BTreeMap::<_, Vec<_>>::new();
            for row in 0..chunk.rows() {
                let rank = rank(
                    first + row as u64,
                    view,
                    chunk.op(row),
                    chunk.timestamps[row],
                );
                by_rank.entry(rank).or_default().push(row as u32);
            }
            let is_whole = by_rank.len() == 1;
            let group = |(rank, rows)| (rank, index, (!is_whole).then_some(rows));
            groups.extend(by_rank.into_iter().map(group));
        }
        groups.sort_by(|a, b| a.0.cmp(&b.0));
        let selection = |groups: &[(R, usize, Option<Vec<u32>>)]| {
            let (part, placed) = (groups[0].1, &self.parts[groups[0].1]);
            let rows = groups.iter().flat_map(|group| group.2.iter().flatten());
            let rows: Arc<[u32]> = rows.copied().collect();
            let is_whole =
                rows.is_empty() || (rows.len() as u64 == placed.rows() && rows.is_sorted());
            Selection {
                part,
                origin: placed.first,
                len: if is_whole {
                    placed.rows()
                } else {
                    rows.len() as u64
                },
                rows: (!is_whole).then_some(rows),
            }
        };
        let selections = Vec::from_iter(groups.chunk_by(|a, b| a.1 == b.1).map(selection));
        let is_sorted = selections.iter().all(|selection| selection.rows.is_none())
            && selections.is_sorted_by_key(|selection| selection.part);
        Ok((!is_sorted).then_some(Order(selections)))
    }

    /// Puts the rows in `order`, which must come from [`Self::sort`] for the same batch.
    pub(crate) fn arrange(&mut self, Order(selections): &Order) {
        let place = |selection: &Selection| {
            let placed = self.parts[selection.part].clone();
            match &selection.rows {
                Some(rows) => Placed::new(placed.part.selected(rows.clone()), None),
                None => placed,
            }
        };
        self.parts = selections.iter().map(place).collect();
        self.pulls = Loaded::default();
        self.reorder();
    }
}
