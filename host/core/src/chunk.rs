//! Columnar chunks: the single representation in which rows are buffered, spilled to disk and
//! passed to guests.
//!
//! ```text
//!   text row ──decode──> open Chunk ──seal──> shared Chunk ──> guest (packed columns, or JSON)
//!                                                  └─────────> spill file and back
//! ```

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::types::{ColumnType, Op, Timestamp};

#[cfg(test)]
mod tests;

/// Strings or byte strings back to back: value `i` is `data[offsets[i]..offsets[i + 1]]`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed {
    /// The start offset of each value in `data`, followed by the end offset. The first entry is 0.
    pub offsets: Vec<u32>,
    /// The concatenated bytes of all values.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

impl Default for Packed {
    fn default() -> Self {
        Self {
            offsets: vec![0],
            data: Vec::new(),
        }
    }
}

impl Packed {
    /// Appends a value.
    #[inline]
    pub fn push(&mut self, value: &[u8]) {
        self.data.extend_from_slice(value);
        self.offsets.push(self.data.len() as u32);
    }

    fn extend_from(&mut self, other: &Self, rows: Range<usize>) {
        let from = other.offsets[rows.start];
        let to = other.offsets[rows.end];
        let start = self.data.len() as u32;
        self.data
            .extend_from_slice(&other.data[from as usize..to as usize]);
        let ends = &other.offsets[rows.start + 1..=rows.end];
        self.offsets
            .extend(ends.iter().map(|end| start + (end - from)));
    }

    /// Returns the value at `row`.
    ///
    /// # Panics
    /// Panics if `row` is out of range.
    #[inline]
    pub fn get(&self, row: usize) -> &[u8] {
        &self.data[self.offsets[row] as usize..self.offsets[row + 1] as usize]
    }
}

/// The values of one column. A NULL occupies a slot with an arbitrary value.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Values {
    /// One byte per row, 0 or 1.
    Booleans(Vec<u8>),
    /// int16 to int64; date: days since 1970-01-01; time: microseconds since midnight;
    /// timestamps: microseconds since 1970-01-01 (UTC).
    Ints(Vec<i64>),
    /// Values of the types uint16 to uint64, oid and mz_timestamp.
    Uints(Vec<u64>),
    /// Values of the types double precision and real, which is widened to `f64`.
    Floats(Vec<f64>),
    /// Values of text, json, uuid, numeric, interval and all other types, as UTF-8 in Materialize's
    /// text format.
    Texts(Packed),
    /// Values of the type bytea.
    Bytes(Packed),
}

/// A borrowed value of a column.
#[derive(Clone, Copy, PartialEq)]
#[non_exhaustive]
pub enum Value<'a> {
    /// SQL NULL.
    Null,
    /// See [`Values::Booleans`].
    Boolean(bool),
    /// See [`Values::Ints`].
    Int(i64),
    /// See [`Values::Uints`].
    Uint(u64),
    /// See [`Values::Floats`].
    Float(f64),
    /// See [`Values::Texts`].
    Text(&'a [u8]),
    /// See [`Values::Bytes`].
    Bytes(&'a [u8]),
}

impl Values {
    /// Creates an empty column for values of type `ty`.
    pub fn for_type(ty: &ColumnType) -> Self {
        use ColumnType as T;
        match ty {
            T::Boolean => Self::Booleans(Vec::new()),
            T::Int16 | T::Int32 | T::Int64 | T::Date | T::Time | T::Timestamp | T::TimestampTz => {
                Self::Ints(Vec::new())
            }
            T::Uint16 | T::Uint32 | T::Uint64 | T::MzTimestamp => Self::Uints(Vec::new()),
            T::Float32 | T::Float64 => Self::Floats(Vec::new()),
            T::Bytes => Self::Bytes(Packed::default()),
            T::Numeric(_) | T::Text | T::Uuid | T::Json | T::Interval | T::Other(_) => {
                Self::Texts(Packed::default())
            }
        }
    }

    fn empty_like(&self) -> Self {
        match self {
            Self::Booleans(_) => Self::Booleans(Vec::new()),
            Self::Ints(_) => Self::Ints(Vec::new()),
            Self::Uints(_) => Self::Uints(Vec::new()),
            Self::Floats(_) => Self::Floats(Vec::new()),
            Self::Texts(_) => Self::Texts(Packed::default()),
            Self::Bytes(_) => Self::Bytes(Packed::default()),
        }
    }

    /// Appends the placeholder value that occupies the slot of a NULL.
    pub(crate) fn push_null(&mut self) {
        match self {
            Self::Booleans(v) => v.push(0),
            Self::Ints(v) => v.push(0),
            Self::Uints(v) => v.push(0),
            Self::Floats(v) => v.push(0.0),
            Self::Texts(p) | Self::Bytes(p) => p.push(b""),
        }
    }

    fn push_from(&mut self, other: &Self, row: usize) {
        match (self, other) {
            (Self::Booleans(a), Self::Booleans(b)) => a.push(b[row]),
            (Self::Ints(a), Self::Ints(b)) => a.push(b[row]),
            (Self::Uints(a), Self::Uints(b)) => a.push(b[row]),
            (Self::Floats(a), Self::Floats(b)) => a.push(b[row]),
            (Self::Texts(a), Self::Texts(b)) | (Self::Bytes(a), Self::Bytes(b)) => {
                a.push(b.get(row));
            }
            _ => unreachable!("chunks of one view share their column types"),
        }
    }

    fn extend_from(&mut self, other: &Self, rows: Range<usize>) {
        match (self, other) {
            (Self::Booleans(a), Self::Booleans(b)) => a.extend_from_slice(&b[rows]),
            (Self::Ints(a), Self::Ints(b)) => a.extend_from_slice(&b[rows]),
            (Self::Uints(a), Self::Uints(b)) => a.extend_from_slice(&b[rows]),
            (Self::Floats(a), Self::Floats(b)) => a.extend_from_slice(&b[rows]),
            (Self::Texts(a), Self::Texts(b)) | (Self::Bytes(a), Self::Bytes(b)) => {
                a.extend_from(b, rows);
            }
            _ => unreachable!("chunks of one view share their column types"),
        }
    }

    fn byte_len(&self) -> usize {
        match self {
            Self::Booleans(v) => v.len(),
            Self::Ints(v) => v.len() * 8,
            Self::Uints(v) => v.len() * 8,
            Self::Floats(v) => v.len() * 8,
            Self::Texts(p) | Self::Bytes(p) => p.data.len() + p.offsets.len() * 4,
        }
    }

    fn truncate(&mut self, rows: usize) {
        match self {
            Self::Booleans(v) => v.truncate(rows),
            Self::Ints(v) => v.truncate(rows),
            Self::Uints(v) => v.truncate(rows),
            Self::Floats(v) => v.truncate(rows),
            Self::Texts(p) | Self::Bytes(p) => {
                p.offsets.truncate(rows + 1);
                p.data.truncate(p.offsets[rows] as usize);
            }
        }
    }

    #[inline(always)]
    fn get(&self, row: usize) -> Value<'_> {
        match self {
            Self::Booleans(v) => Value::Boolean(v[row] != 0),
            Self::Ints(v) => Value::Int(v[row]),
            Self::Uints(v) => Value::Uint(v[row]),
            Self::Floats(v) => Value::Float(v[row]),
            Self::Texts(p) => Value::Text(p.get(row)),
            Self::Bytes(p) => Value::Bytes(p.get(row)),
        }
    }
}

/// One column of a chunk.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct ColumnData {
    /// The validity bitmap, least significant bit first, where 1 means not NULL. `None` if no value
    /// is NULL.
    pub validity: Option<Vec<u8>>,
    /// One value per row.
    pub values: Values,
}

impl ColumnData {
    /// Creates an empty column for values of type `ty`.
    pub fn for_type(ty: &ColumnType) -> Self {
        Self {
            validity: None,
            values: Values::for_type(ty),
        }
    }

    /// Returns whether the value at `row` is NULL.
    #[inline]
    pub fn is_null(&self, row: usize) -> bool {
        self.validity
            .as_ref()
            .is_some_and(|bits| bits[row / 8] & (1 << (row % 8)) == 0)
    }

    /// Returns the value at `row`.
    ///
    /// # Panics
    /// Panics if `row` is out of range.
    #[inline(always)]
    pub fn get(&self, row: usize) -> Value<'_> {
        if self.is_null(row) {
            Value::Null
        } else {
            self.values.get(row)
        }
    }

    /// Keeps only the first `rows` values.
    pub fn truncate(&mut self, rows: usize) {
        self.values.truncate(rows);
        if let Some(bits) = &mut self.validity {
            bits.truncate(rows.div_ceil(8));
            if !rows.is_multiple_of(8) {
                bits[rows / 8] &= (1u8 << (rows % 8)) - 1;
            }
        }
    }

    /// Updates the validity bitmap for the value that was just appended at index `row`.
    #[inline]
    pub(crate) fn mark(&mut self, row: usize, null: bool) {
        if null || self.validity.is_some() {
            self.push_validity(row, null);
        }
    }

    fn push_validity(&mut self, row: usize, null: bool) {
        let Some(bits) = &mut self.validity else {
            // This is the first NULL, so mark all earlier rows as valid.
            let mut bits = vec![0xff; row / 8];
            bits.push((1u8 << (row % 8)) - 1);
            self.validity = Some(bits);
            return;
        };
        if row / 8 == bits.len() {
            bits.push(0);
        }
        if !null {
            bits[row / 8] |= 1 << (row % 8);
        }
    }
}

/// Rows of one view, ordered by timestamp.
///
/// Every list has one entry per row. `Debug` prints sizes only, never values.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Chunk {
    /// Index of the view.
    pub view: u32,
    /// The timestamp of each row, in non-decreasing order.
    pub timestamps: Vec<Timestamp>,
    /// The [`Op`] of each row, as a byte.
    #[serde(with = "serde_bytes")]
    pub ops: Vec<u8>,
    /// Absolute multiplicities (diff envelope); empty means 1 for every row.
    pub counts: Vec<u64>,
    /// Position of each row among all rows of its view and timestamp.
    pub ordinals: Vec<u32>,
    /// The data columns, in the order of the view.
    pub columns: Vec<ColumnData>,
}

impl std::fmt::Debug for Chunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunk")
            .field("view", &self.view)
            .field("rows", &self.rows())
            .field("bytes", &self.byte_len())
            .finish_non_exhaustive()
    }
}

impl Chunk {
    /// Creates an empty chunk for the view with index `view`, with columns of the given types.
    pub fn new<'a>(view: u32, types: impl IntoIterator<Item = &'a ColumnType>) -> Self {
        Self {
            view,
            timestamps: Vec::new(),
            ops: Vec::new(),
            counts: Vec::new(),
            ordinals: Vec::new(),
            columns: types.into_iter().map(ColumnData::for_type).collect(),
        }
    }

    /// Creates an empty chunk with the same view and column types.
    pub fn empty_like(&self) -> Self {
        let empty = |column: &ColumnData| ColumnData {
            validity: None,
            values: column.values.empty_like(),
        };
        Self {
            columns: self.columns.iter().map(empty).collect(),
            ..Self::new(self.view, [])
        }
    }

    /// Like [`Self::empty_like`], with room for a little more than this chunk's rows, so that filling it
    /// copies nothing.
    pub(crate) fn successor(&self) -> Self {
        let room = |len: usize| len + len / 4;
        let mut next = self.empty_like();
        let rows = room(self.rows());
        next.timestamps.reserve(rows);
        next.ops.reserve(rows);
        next.ordinals.reserve(rows);
        for (column, full) in next.columns.iter_mut().zip(&self.columns) {
            match &mut column.values {
                Values::Booleans(v) => v.reserve(rows),
                Values::Ints(v) => v.reserve(rows),
                Values::Uints(v) => v.reserve(rows),
                Values::Floats(v) => v.reserve(rows),
                Values::Texts(p) | Values::Bytes(p) => {
                    p.offsets.reserve(rows);
                    p.data
                        .reserve(room(full.values.byte_len() - 4 * self.rows()));
                }
            }
        }
        next
    }

    /// Number of rows.
    pub fn rows(&self) -> usize {
        self.timestamps.len()
    }

    /// Estimates the chunk's memory use in bytes, not counting spare capacity.
    pub fn byte_len(&self) -> usize {
        let fixed = self.timestamps.len() * 13 + self.counts.len() * 8;
        let columns = self
            .columns
            .iter()
            .map(|c| c.values.byte_len() + c.validity.as_ref().map_or(0, Vec::len))
            .sum::<usize>();
        fixed + columns
    }

    /// Returns the largest `end` for which the rows `start..end` fit into `max_bytes`. Returns
    /// `start` if even the first row is too large.
    pub fn end_within(&self, start: usize, max_bytes: usize) -> usize {
        // The size grows with the number of rows, so binary search finds the end.
        let mut fits = start;
        let mut too_much = self.rows() + 1;
        while too_much - fits > 1 {
            let middle = fits.midpoint(too_much);
            match self.bytes_of(start..middle) <= max_bytes {
                true => fits = middle,
                false => too_much = middle,
            }
        }
        fits
    }

    /// Returns the size of `rows` in bytes, counted as in [`Chunk::byte_len`] but without the
    /// validity bitmaps.
    pub fn bytes_of(&self, rows: Range<usize>) -> usize {
        let counts = if self.counts.is_empty() { 0 } else { 8 };
        let columns = self.columns.iter().map(|column| match &column.values {
            Values::Booleans(_) => rows.len(),
            Values::Ints(_) | Values::Uints(_) | Values::Floats(_) => rows.len() * 8,
            Values::Texts(packed) | Values::Bytes(packed) => {
                let data = packed.offsets[rows.end] - packed.offsets[rows.start];
                data as usize + rows.len() * 4
            }
        });
        rows.len() * (13 + counts) + columns.sum::<usize>()
    }

    /// Returns whether the row is a put or a delete.
    #[inline]
    pub fn op(&self, row: usize) -> Op {
        if self.ops[row] == Op::Delete as u8 {
            Op::Delete
        } else {
            Op::Put
        }
    }

    /// Returns the absolute multiplicity of the row.
    #[inline]
    pub fn count(&self, row: usize) -> u64 {
        self.counts.get(row).copied().unwrap_or(1)
    }

    /// Appends the multiplicity of the new row at index `at`. `counts` stays empty while all
    /// multiplicities are 1.
    #[inline]
    pub(crate) fn push_count(&mut self, at: usize, count: u64) {
        if count != 1 && self.counts.is_empty() {
            self.counts = vec![1; at];
        }
        if count != 1 || !self.counts.is_empty() {
            self.counts.push(count);
        }
    }

    /// Removes the last row.
    pub fn pop(&mut self) {
        self.truncate(self.rows().saturating_sub(1));
    }

    /// Keeps the first `rows` rows, without releasing capacity.
    pub fn truncate(&mut self, rows: usize) {
        if rows >= self.rows() {
            return;
        }
        self.timestamps.truncate(rows);
        self.ops.truncate(rows);
        self.counts.truncate(rows);
        self.ordinals.truncate(rows);
        for column in &mut self.columns {
            column.truncate(rows);
        }
    }

    /// Appends row `row` of `other`, a chunk of the same view.
    pub fn push_from(&mut self, other: &Chunk, row: usize) {
        let at = self.rows();
        self.timestamps.push(other.timestamps[row]);
        self.ops.push(other.ops[row]);
        self.ordinals.push(other.ordinals[row]);
        self.push_count(at, other.count(row));
        for (mine, theirs) in self.columns.iter_mut().zip(&other.columns) {
            mine.values.push_from(&theirs.values, row);
            mine.mark(at, theirs.is_null(row));
        }
    }

    /// Appends a range of rows from `other`, a chunk of the same view. This is faster than
    /// appending them one at a time.
    ///
    /// # Panics
    /// Panics if `rows` is out of range for `other`.
    pub fn extend_from(&mut self, other: &Chunk, rows: Range<usize>) {
        let at = self.rows();
        self.timestamps
            .extend_from_slice(&other.timestamps[rows.clone()]);
        self.ops.extend_from_slice(&other.ops[rows.clone()]);
        self.ordinals
            .extend_from_slice(&other.ordinals[rows.clone()]);
        if !self.counts.is_empty() || !other.counts.is_empty() {
            for (row, at) in rows.clone().zip(at..) {
                self.push_count(at, other.count(row));
            }
        }
        for (mine, theirs) in self.columns.iter_mut().zip(&other.columns) {
            mine.values.extend_from(&theirs.values, rows.clone());
            if mine.validity.is_some() || theirs.validity.is_some() {
                for (row, at) in rows.clone().zip(at..) {
                    mine.mark(at, theirs.is_null(row));
                }
            }
        }
    }

    /// Copies the rows in `range` into a new chunk.
    pub fn slice(&self, range: Range<usize>) -> Chunk {
        let mut out = self.empty_like();
        out.extend_from(self, range);
        out
    }
}
