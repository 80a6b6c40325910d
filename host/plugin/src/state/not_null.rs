//! Withholds the rows that have a NULL in a column that the sink declares `not null`.
//!
//! The positions of a chunk are consecutive, so the guest numbers the rows as if the withheld ones
//! were not in the batch.

use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::declared::DeclaredColumns;
use mz_sink_core::types::{Envelope, Op, View};

/// A column that the view allows to be NULL, and the sink does not.
struct RequiredColumn {
    view: u32,
    position: usize,
    /// With the upsert envelope, a delete has values only in its key.
    is_in_deletes: bool,
    message: String,
}

/// The columns to check, in all views of a sink. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct RequiredColumns(Arc<[RequiredColumn]>);

impl RequiredColumns {
    pub(crate) fn new(declaration: &DeclaredColumns, envelope: Envelope, views: &[View]) -> Self {
        let columns = views.iter().zip(0..).flat_map(|(view, index)| {
            let positions = declaration.unproved_not_null(view).into_iter();
            positions.map(move |position| RequiredColumn {
                view: index,
                position,
                is_in_deletes: envelope == Envelope::Diff || view.key.contains(&position),
                message: format!(
                    "the column {:?} is NULL, but the sink declares it not null",
                    view.columns[position].name
                ),
            })
        });
        Self(columns.collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rows for the guest, and the index of each other row with the reason.
    pub(super) fn split(&self, chunk: Arc<Chunk>) -> (Arc<Chunk>, Vec<(usize, &str)>) {
        let of_view = self.0.iter().filter(|column| column.view == chunk.view);
        let with_nulls: Vec<_> = of_view
            .filter_map(|column| Some((column, chunk.columns.get(column.position)?)))
            .filter(|(_, data)| data.validity.is_some())
            .collect();
        let violation = |row| {
            let (column, _) = with_nulls.iter().find(|(column, data)| {
                data.is_null(row) && (column.is_in_deletes || chunk.op(row) == Op::Put)
            })?;
            Some((row, column.message.as_str()))
        };
        let violations: Vec<_> = (0..chunk.rows()).filter_map(violation).collect();
        if violations.is_empty() {
            return (chunk, violations);
        }
        let mut kept = chunk.empty_like();
        let mut start = 0;
        for end in violations.iter().map(|(row, _)| *row).chain([chunk.rows()]) {
            kept.extend_from(&chunk, start..end);
            start = end + 1;
        }
        (Arc::new(kept), violations)
    }
}

/// The withheld rows of a batch, in order: the position of each, and how many rows the guest gets
/// before it. `limits.reject_rows` bounds their number.
#[derive(Default)]
pub(super) struct WithheldRows(Vec<(u64, u64)>);

impl WithheldRows {
    /// Ignores a row that is seen again after a rewind.
    pub(super) fn insert(&mut self, row: u64) {
        if self.0.last().is_none_or(|(last, _)| *last < row) {
            self.0.push((row, row - self.0.len() as u64));
        }
    }

    /// The guest's position for the first row that it gets at or after `row` of the batch.
    pub(super) fn guest_position(&self, row: u64) -> u64 {
        row - self.0.partition_point(|(withheld, _)| *withheld < row) as u64
    }

    /// The position in the batch of the guest's `row`.
    pub(super) fn batch_position(&self, row: u64) -> u64 {
        row.saturating_add(self.0.partition_point(|(_, before)| *before <= row) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_skip_the_withheld_rows_also_after_a_rewind() {
        let mut withheld = WithheldRows::default();
        for row in [0, 2, 3, 0, 2, 3, 6] {
            withheld.insert(row);
        }
        for (guest, batch) in (0..).zip([1, 4, 5, 7]) {
            assert_eq!(withheld.batch_position(guest), batch);
            assert_eq!(withheld.guest_position(batch), guest);
        }
        assert_eq!(withheld.guest_position(2), 1);
    }
}
