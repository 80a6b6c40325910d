//! [`Chunk`]: rows in columnar form, which are validated once and then read without copying.

mod slice;

use mz_sink_text as text;
pub(crate) use slice::bitmap;

use crate::error::PullError;
use crate::view::ColumnType;

/// Whether a change adds or removes a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Op {
    /// The row exists (upsert envelope), or its multiplicity increased (diff envelope).
    Put,
    /// The row was deleted, and only its key columns have values (upsert envelope), or its
    /// multiplicity decreased (diff envelope).
    Delete,
}

impl Op {
    /// Returns `put` or `delete`.
    pub fn name(self) -> &'static str {
        match self {
            Op::Put => "put",
            Op::Delete => "delete",
        }
    }
}

/// One value, borrowed from its chunk. [`ColumnType`](crate::ColumnType) says which variant a
/// column has.
#[derive(Clone, Copy, PartialEq)]
pub enum ValueRef<'a> {
    /// A boolean.
    Bool(bool),
    /// A signed integer, or a date or time as a number of days or microseconds.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A float, possibly NaN or infinite.
    Float(f64),
    /// Text.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
}

impl ValueRef<'_> {
    /// Returns the value in Materialize's own text form, as the server prints it. `ty` is the type
    /// of the value's column.
    #[must_use]
    pub fn text(self, ty: &ColumnType) -> String {
        if let ValueRef::Text(value) = self {
            return value.to_owned();
        }
        let mut text = Vec::new();
        self.write_text(ty, &mut text);
        String::from_utf8(text).unwrap_or_default()
    }

    /// Appends the result of [`Self::text`].
    #[inline]
    pub fn write_text(self, ty: &ColumnType, out: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        match (self, ty) {
            (Self::Bool(value), _) => out.push(if value { b't' } else { b'f' }),
            (Self::Int(days), ColumnType::Date) => text::write_date(days, out),
            (Self::Int(micros), ColumnType::Time) => text::write_time(micros, out),
            (Self::Int(micros), ColumnType::Timestamp | ColumnType::TimestampTz) => {
                text::write_timestamp(micros, matches!(ty, ColumnType::TimestampTz), out);
            }
            (Self::Int(value), _) => out.extend_from_slice(digits.format(value).as_bytes()),
            (Self::Uint(value), _) => out.extend_from_slice(digits.format(value).as_bytes()),
            (Self::Float(value), ColumnType::Float32) => text::write_float32(value, out),
            (Self::Float(value), _) => text::write_float64(value, out),
            (Self::Text(value), _) => out.extend_from_slice(value.as_bytes()),
            (Self::Bytes(value), _) => text::write_bytes(value, out),
        }
    }
}

/// Strings back to back: value `i` is `data[offsets[i]..offsets[i + 1]]`.
#[derive(Clone, PartialEq, Eq)]
pub struct PackedTexts {
    offsets: Vec<u32>,
    data: String,
}

/// Byte strings back to back: value `i` is `data[offsets[i]..offsets[i + 1]]`.
#[derive(Clone, PartialEq, Eq)]
pub struct PackedBytes {
    offsets: Vec<u32>,
    data: Vec<u8>,
}

/// All values of one column in a chunk. Each NULL also has an entry, whose value is meaningless.
#[derive(Clone, PartialEq)]
pub enum Values {
    /// One byte per row, 0 or 1.
    Booleans(Vec<u8>),
    /// Signed integers and counts of days or microseconds.
    Ints(Vec<i64>),
    /// Unsigned integers.
    Uints(Vec<u64>),
    /// Floating-point numbers, with `real` values widened to 64 bits.
    Floats(Vec<f64>),
    /// UTF-8 strings.
    Texts(PackedTexts),
    /// Byte strings.
    Bytes(PackedBytes),
}

/// One column of a chunk.
#[derive(Clone, PartialEq)]
pub struct ColumnData {
    validity: Option<Vec<u8>>,
    values: Values,
}

/// The unvalidated contents of a chunk, which [`Chunk::new`] checks.
#[derive(Clone, PartialEq)]
pub struct ChunkParts {
    /// Index of the view the rows belong to.
    pub view: u32,
    /// Number of rows.
    pub rows: u32,
    /// Position in the batch of the first row.
    pub first_row: u64,
    /// Materialize time of each row, in milliseconds.
    pub timestamps: Vec<u64>,
    /// The operation of each row: 0 is a put, and 1 is a delete.
    pub ops: Vec<u8>,
    /// The multiplicity of each row (diff envelope). Empty if every multiplicity is 1.
    pub counts: Vec<u64>,
    /// The position of each row among the changes that have the same timestamp.
    pub ordinals: Vec<u32>,
    /// The columns of the view, in order.
    pub columns: Vec<ColumnData>,
}

/// Rows of one view, stored column by column. Every column has exactly one entry for each row.
#[derive(Clone, PartialEq)]
pub struct Chunk {
    parts: ChunkParts,
}

impl PackedTexts {
    /// Takes offsets (one more than there are values) and UTF-8 data, without copying either.
    pub fn new(offsets: Vec<u32>, data: Vec<u8>) -> Result<Self, PullError> {
        check_offsets(&offsets, data.len())?;
        let data = String::from_utf8(data).map_err(|_| malformed("text is not UTF-8"))?;
        if !offsets
            .iter()
            .all(|&offset| data.is_char_boundary(offset as usize))
        {
            return Err(malformed("a text offset is inside a character"));
        }
        Ok(PackedTexts { offsets, data })
    }

    /// Returns the string at `index`, or an empty string if `index` is out of range.
    #[inline]
    pub fn get(&self, index: usize) -> &str {
        span(&self.offsets, index)
            .and_then(|(start, end)| self.data.get(start..end))
            .unwrap_or_default()
    }

    /// Returns the length of the longest value, in bytes.
    pub fn longest(&self) -> usize {
        longest(&self.offsets)
    }
}

impl PackedBytes {
    /// Takes offsets (one more than there are values) and data, without copying either.
    pub fn new(offsets: Vec<u32>, data: Vec<u8>) -> Result<Self, PullError> {
        check_offsets(&offsets, data.len())?;
        Ok(PackedBytes { offsets, data })
    }

    /// Returns the bytes at `index`, or an empty slice if `index` is out of range.
    #[inline]
    pub fn get(&self, index: usize) -> &[u8] {
        span(&self.offsets, index)
            .and_then(|(start, end)| self.data.get(start..end))
            .unwrap_or_default()
    }

    /// Returns the length of the longest value, in bytes.
    pub fn longest(&self) -> usize {
        longest(&self.offsets)
    }
}

impl Values {
    /// Packs strings into a [`Values::Texts`], for tests and native hosts.
    pub fn texts<S: AsRef<str>>(texts: impl IntoIterator<Item = S>) -> Values {
        let mut packed = PackedTexts {
            offsets: vec![0],
            data: String::new(),
        };
        for text in texts {
            packed.data.push_str(text.as_ref());
            packed.offsets.push(packed.data.len() as u32);
        }
        Values::Texts(packed)
    }

    fn len(&self) -> usize {
        match self {
            Values::Booleans(values) => values.len(),
            Values::Ints(values) => values.len(),
            Values::Uints(values) => values.len(),
            Values::Floats(values) => values.len(),
            Values::Texts(packed) => packed.offsets.len() - 1,
            Values::Bytes(packed) => packed.offsets.len() - 1,
        }
    }
}

impl ColumnData {
    /// Creates a column. `validity` is a bitmap, least significant bit first, in which 1 means not
    /// null. Pass `None` when no value is null.
    pub fn new(validity: Option<Vec<u8>>, values: Values) -> Self {
        ColumnData { validity, values }
    }

    /// Returns all values, including the meaningless entries of null rows.
    #[inline]
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Returns whether the column may contain nulls.
    #[inline]
    pub fn has_nulls(&self) -> bool {
        self.validity.is_some()
    }

    /// Returns whether the value of a row is null.
    #[inline]
    pub fn is_null(&self, row: usize) -> bool {
        match &self.validity {
            None => false,
            Some(bits) => bits
                .get(row / 8)
                .is_none_or(|byte| byte >> (row % 8) & 1 == 0),
        }
    }

    /// Returns the value of a row, or `None` if the value is null or `row` is out of range.
    #[inline]
    pub fn get(&self, row: usize) -> Option<ValueRef<'_>> {
        if self.is_null(row) || row >= self.values.len() {
            return None;
        }
        Some(match &self.values {
            Values::Booleans(values) => ValueRef::Bool(values[row] != 0),
            Values::Ints(values) => ValueRef::Int(values[row]),
            Values::Uints(values) => ValueRef::Uint(values[row]),
            Values::Floats(values) => ValueRef::Float(values[row]),
            Values::Texts(packed) => ValueRef::Text(packed.get(row)),
            Values::Bytes(packed) => ValueRef::Bytes(packed.get(row)),
        })
    }
}

impl Chunk {
    /// Creates a chunk, after checking that every list in `parts` has one entry for each row.
    pub fn new(parts: ChunkParts) -> Result<Self, PullError> {
        let rows = parts.rows as usize;
        for (what, len) in [
            ("timestamps", parts.timestamps.len()),
            ("ops", parts.ops.len()),
            ("ordinals", parts.ordinals.len()),
        ] {
            if len != rows {
                return Err(malformed(format!(
                    "the chunk has {rows} rows and {len} {what}"
                )));
            }
        }
        if !parts.counts.is_empty() && parts.counts.len() != rows {
            return Err(malformed("a chunk has counts for some of its rows"));
        }
        for (index, column) in parts.columns.iter().enumerate() {
            let short = column
                .validity
                .as_ref()
                .is_some_and(|bits| bits.len() < rows.div_ceil(8));
            if column.values.len() != rows || short {
                return Err(malformed(format!(
                    "column {index} of the chunk does not have {rows} values"
                )));
            }
        }
        Ok(Chunk { parts })
    }

    /// Returns the index of the view that the rows belong to.
    pub fn view(&self) -> usize {
        self.parts.view as usize
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.parts.rows as usize
    }

    /// Returns whether the chunk has no rows.
    pub fn is_empty(&self) -> bool {
        self.parts.rows == 0
    }

    /// Returns all columns, in the view's order.
    pub fn columns(&self) -> &[ColumnData] {
        &self.parts.columns
    }

    /// Returns the Materialize timestamp of each row, in milliseconds.
    pub fn timestamps(&self) -> &[u64] {
        &self.parts.timestamps
    }

    /// Returns whether a row is a put or a delete.
    ///
    /// # Panics
    ///
    /// Panics if `row` is out of range.
    #[inline]
    pub fn op(&self, row: usize) -> Op {
        if self.parts.ops[row] == 0 {
            Op::Put
        } else {
            Op::Delete
        }
    }

    /// Returns the multiplicity of a row, which is always 1 with the upsert envelope.
    #[inline]
    pub fn count(&self, row: usize) -> u64 {
        self.parts.counts.get(row).copied().unwrap_or(1)
    }

    /// Returns the position of a row in the batch, as [`Batch::reject`](crate::Batch::reject)
    /// expects it.
    #[inline]
    pub fn position(&self, row: usize) -> u64 {
        self.parts.first_row + row as u64
    }

    /// Iterates over the rows.
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        (0..self.len()).map(|index| Row { chunk: self, index })
    }
}

// Written by hand so that row values never reach a log.
impl std::fmt::Debug for Chunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Chunk of {} rows of view {}", self.len(), self.view())
    }
}

/// One row of a chunk.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    chunk: &'a Chunk,
    index: usize,
}

impl<'a> Row<'a> {
    /// Returns the row's position in the batch, for [`Batch::reject`](crate::Batch::reject).
    pub fn position(&self) -> u64 {
        self.chunk.position(self.index)
    }

    /// Returns the row's Materialize timestamp, in milliseconds.
    pub fn timestamp(&self) -> u64 {
        self.chunk.parts.timestamps[self.index]
    }

    /// Returns whether the row is a put or a delete.
    pub fn op(&self) -> Op {
        self.chunk.op(self.index)
    }

    /// Returns the row's multiplicity, which is always 1 with the upsert envelope.
    pub fn count(&self) -> u64 {
        self.chunk.count(self.index)
    }

    /// Returns the row's position among the changes with the same timestamp. Together with the sink
    /// id, view, timestamp and key columns, the ordinal forms an idempotency key.
    pub fn ordinal(&self) -> u32 {
        self.chunk.parts.ordinals[self.index]
    }

    /// Returns the value of a column, or `None` if the value is null or `column` is out of range.
    pub fn value(&self, column: usize) -> Option<ValueRef<'a>> {
        self.chunk.parts.columns.get(column)?.get(self.index)
    }
}

fn malformed(message: impl Into<String>) -> PullError {
    PullError::Malformed(message.into())
}

fn check_offsets(offsets: &[u32], len: usize) -> Result<(), PullError> {
    let inside = offsets.last().is_some_and(|&last| last as usize <= len);
    if inside && offsets.is_sorted() {
        Ok(())
    } else {
        Err(malformed("the offsets of a packed column are out of order"))
    }
}

#[inline]
fn span(offsets: &[u32], index: usize) -> Option<(usize, usize)> {
    Some((
        *offsets.get(index)? as usize,
        *offsets.get(index + 1)? as usize,
    ))
}

fn longest(offsets: &[u32]) -> usize {
    let lengths = offsets.windows(2).map(|pair| (pair[1] - pair[0]) as usize);
    lengths.max().unwrap_or(0)
}
