//! Estimates how long rows are as JSON, before any of them has been read.

use mz_sink_core::chunk::{ColumnData, Values};
use mz_sink_core::types::{Column, View};

/// Bytes of a row in JSON in addition to its columns: position, time, operation and so on.
const ROW: usize = 80;
/// Quotes, colon and comma around a column's name, in bytes.
const NAME: usize = 4;
/// A value in JSON is about this many times as long as in a column: a timestamp has 31 bytes
/// instead of 8.
const VALUE: usize = 4;
/// Bytes that a chunk has per row in addition to the columns: time, operation, ordinal.
const FIXED: usize = 13;

/// Estimates an upper bound on the ratio of JSON size to columnar size for the rows of `view`. It
/// assumes the shortest possible rows, because long strings lower the ratio.
pub(crate) fn factor(view: &View) -> usize {
    let shortest = FIXED + view.columns.iter().map(width).sum::<usize>();
    let names = view.columns.iter().map(|c| c.name.len() + NAME);
    // A typed record repeats the name of each field, whose text may be one digit and a comma.
    let types = view.columns.iter().map(|column| column.ty.sql_name());
    let fields = types.flat_map(|sql| sql.split(['(', ',']));
    let longest_field = fields.filter_map(|field| field.find(": ")).max();
    VALUE + longest_field.unwrap_or(0) / 2 + (ROW + names.sum::<usize>()).div_ceil(shortest)
}

/// Returns the minimum size of a value in a chunk, in bytes. A NULL takes the same space.
fn width(column: &Column) -> usize {
    match ColumnData::for_type(&column.ty).values {
        Values::Booleans(_) => 1,
        Values::Ints(_) | Values::Uints(_) | Values::Floats(_) => 8,
        // The offset; the value may be empty.
        _ => 4,
    }
}
