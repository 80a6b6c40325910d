//! Decodes the text rows of a SUBSCRIBE into typed changes, matching columns by *name*, never by
//! position.
//!
//! Positions are unreliable because, as recordings show, the upsert envelope moves the key columns
//! to the front, in the order of `KEY (...)`. The only use of order is that the protocol's own
//! columns come first, which distinguishes them from an object's column that is also called
//! `mz_timestamp`.

use crate::chunk::Chunk;
use crate::ordinals::{BUCKET_COLUMN, BucketOrdinals};
use crate::text::{self, parse_signed, parse_unsigned};
use crate::types::{CLOSED, ColumnType, Envelope, Op, Timestamp, View};

#[cfg(test)]
pub(crate) mod tests;

/// A result row as received from the server: text values, with `None` for NULL.
pub trait Fields {
    /// Number of values.
    fn len(&self) -> usize;
    /// Returns whether there are no values.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Returns the value at `index`, or `None` for NULL.
    fn get(&self, index: usize) -> Option<&[u8]>;
}

impl Fields for [Option<&[u8]>] {
    fn len(&self) -> usize {
        <[_]>::len(self)
    }
    fn get(&self, index: usize) -> Option<&[u8]> {
        self[index]
    }
}

/// The stream violates the SUBSCRIBE protocol or contradicts the catalog. The error never contains
/// row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// A column that every SUBSCRIBE has, or that the catalog listed, is not in the result.
    #[error("the SUBSCRIBE result has no column {0:?}")]
    MissingColumn(String),
    /// Two columns have the same name, so they cannot be distinguished.
    #[error("the SUBSCRIBE result has two columns named {0:?}; rename one in the object")]
    DuplicateColumn(String),
    /// The number of values in a row differs from the number of columns.
    #[error("a row has {found} values, but the result has {expected} columns")]
    WrongWidth {
        /// The number of columns in the result.
        expected: usize,
        /// The number of values in the row.
        found: usize,
    },
    /// A column that must have a value, such as `mz_timestamp`, is NULL.
    #[error("column {0:?} is unexpectedly NULL")]
    UnexpectedNull(String),
    /// A value cannot be parsed as its column's type.
    #[error("column {column:?} holds a value that is not a valid {ty}")]
    BadValue {
        /// The name of the column.
        column: String,
        /// The expected type.
        ty: String,
    },
    /// An `mz_state` that this version does not know.
    #[error("mz_state has the unknown value {0:?}")]
    UnknownState(String),
    /// A change of multiplicity zero.
    #[error("mz_diff is 0, which is not a valid change")]
    ZeroDiff,
}

/// The kind of row that [`Decoder::decode`] decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// A progress row. If its time is after AS OF, all earlier timestamps are closed.
    Progress(Timestamp),
    /// A change at this time, which was appended to the chunk.
    Change(Timestamp),
    /// Several rows had the same key at this time. The key was appended to the chunk as a `Delete`
    /// row. The caller reports the key, and either keeps or removes that row.
    KeyViolation(Timestamp),
}

/// Decodes the rows of one subscription, using column positions that it resolves once by name.
#[derive(Clone, Debug)]
pub struct Decoder {
    envelope: Envelope,
    width: usize,
    timestamp: usize,
    progressed: usize,
    /// The position of the `mz_state` or `mz_diff` column.
    change: usize,
    data: Vec<DataColumn>,
    /// The position of the column that holds each row's hash bucket. The column is present only
    /// when an event sink reads a timestamp in slices.
    bucket: Option<usize>,
    /// Whether the sink gets a key violation as a delete with count 2, which tells it from a real delete.
    pub(crate) marks_violations: bool,
    /// See [`Self::set_constant_time`].
    constant_time: Timestamp,
}

#[derive(Clone, Debug)]
struct DataColumn {
    position: usize,
    name: String,
    ty: ColumnType,
    nullable: bool,
    is_key: bool,
}

impl Decoder {
    /// Creates a decoder for a result whose columns are `names`.
    ///
    /// # Errors
    /// Returns an error if a column is missing, or if two columns have the same name.
    pub fn new(view: &View, envelope: Envelope, names: &[String]) -> Result<Self, DecodeError> {
        let own = |name: &str| {
            let found = names.iter().position(|n| n == name);
            found.ok_or_else(|| DecodeError::MissingColumn(name.into()))
        };
        let timestamp = own("mz_timestamp")?;
        let progressed = own("mz_progressed")?;
        let change = own(match envelope {
            Envelope::Upsert => "mz_state",
            Envelope::Diff => "mz_diff",
        })?;
        let find = |name: &str| {
            let named = names.iter().enumerate().filter(|(_, n)| *n == name);
            let mut found = named.filter(|(i, _)| ![timestamp, progressed, change].contains(i));
            match (found.next(), found.next()) {
                (Some((i, _)), None) => Ok(i),
                (None, _) => Err(DecodeError::MissingColumn(name.into())),
                _ => Err(DecodeError::DuplicateColumn(name.into())),
            }
        };
        let data = view
            .columns
            .iter()
            .enumerate()
            .map(|(i, column)| {
                Ok(DataColumn {
                    position: find(&column.name)?,
                    name: column.name.clone(),
                    ty: column.ty.clone(),
                    nullable: column.nullable,
                    is_key: view.key.contains(&i),
                })
            })
            .collect::<Result<_, _>>()?;
        Ok(Self {
            envelope,
            width: names.len(),
            timestamp,
            progressed,
            change,
            data,
            bucket: find(BUCKET_COLUMN).ok(),
            marks_violations: false,
            constant_time: CLOSED,
        })
    }

    /// Sets the timestamp to assign to the rows of a constant plain view. The server sends such
    /// rows at the maximum timestamp, regardless of AS OF (recording `constant_plain_view`).
    pub fn set_constant_time(&mut self, time: Timestamp) {
        self.constant_time = time;
    }

    /// Returns the timestamp of a row, or `None` if the row's width or timestamp is invalid.
    pub(crate) fn time_of(&self, row: &(impl Fields + ?Sized)) -> Option<Timestamp> {
        if row.len() != self.width {
            return None;
        }
        parse_unsigned(row.get(self.timestamp)?)
    }

    /// Returns the ordinal of a decoded change. Normally this is `position`, the index of the
    /// change within its timestamp. If the result has a bucket column, the ordinal comes from
    /// [`BucketOrdinals`] instead.
    ///
    /// # Errors
    /// Returns an error if the bucket is invalid.
    pub fn ordinal(
        &self,
        row: &(impl Fields + ?Sized),
        position: u32,
        buckets: &mut BucketOrdinals,
    ) -> Result<u32, DecodeError> {
        let Some(column) = self.bucket else {
            return Ok(position);
        };
        if self.envelope == Envelope::Upsert {
            // An upsert delete has no bucket value, so use a constant ordinal. The key alone
            // identifies an upsert change within its timestamp.
            return Ok(BucketOrdinals::FIRST);
        }
        let bucket = row.get(column).and_then(parse_unsigned);
        bucket
            .and_then(|bucket| buckets.next(bucket))
            .ok_or_else(|| DecodeError::BadValue {
                column: BUCKET_COLUMN.into(),
                ty: "bucket".into(),
            })
    }

    /// Decodes one row; a change is appended to `chunk` with ordinal 0, for the caller to set.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] for an invalid row. The chunk may then hold a partial row, and
    /// must be discarded.
    pub fn decode(
        &self,
        row: &(impl Fields + ?Sized),
        chunk: &mut Chunk,
    ) -> Result<Decoded, DecodeError> {
        if row.len() != self.width {
            return Err(DecodeError::WrongWidth {
                expected: self.width,
                found: row.len(),
            });
        }
        let needed = |i: usize, name: &str| {
            row.get(i)
                .ok_or_else(|| DecodeError::UnexpectedNull(name.into()))
        };
        let bad = |column: &str, ty: &str| DecodeError::BadValue {
            column: column.into(),
            ty: ty.into(),
        };
        let time = parse_unsigned(needed(self.timestamp, "mz_timestamp")?)
            .ok_or_else(|| bad("mz_timestamp", "time in milliseconds"))?;
        let time = if time == CLOSED {
            self.constant_time
        } else {
            time
        };
        match needed(self.progressed, "mz_progressed")? {
            b"t" => return Ok(Decoded::Progress(time)),
            b"f" => {}
            _ => return Err(bad("mz_progressed", "boolean")),
        }
        let at = chunk.rows();
        let mut key_only = false;
        let mut violation = false;
        let op;
        match self.envelope {
            Envelope::Upsert => match needed(self.change, "mz_state")? {
                b"upsert" => op = Op::Put,
                b"delete" => (op, key_only) = (Op::Delete, true),
                b"key_violation" => (op, key_only, violation) = (Op::Delete, true, true),
                other => {
                    let shown: String = String::from_utf8_lossy(other).chars().take(40).collect();
                    return Err(DecodeError::UnknownState(shown));
                }
            },
            Envelope::Diff => {
                let diff = parse_signed(needed(self.change, "mz_diff")?)
                    .ok_or_else(|| bad("mz_diff", "bigint"))?;
                op = match diff {
                    0 => return Err(DecodeError::ZeroDiff),
                    1.. => Op::Put,
                    _ => Op::Delete,
                };
                chunk.push_count(at, diff.unsigned_abs());
            }
        }
        if self.marks_violations && self.envelope == Envelope::Upsert {
            chunk.push_count(at, 1 + u64::from(violation));
        }
        chunk.timestamps.push(time);
        chunk.ops.push(op as u8);
        chunk.ordinals.push(0);
        for (column, data) in self.data.iter().zip(&mut chunk.columns) {
            let value = match row.get(column.position) {
                _ if key_only && !column.is_key => None,
                None if column.nullable || key_only => None,
                None => return Err(DecodeError::UnexpectedNull(column.name.clone())),
                some => some,
            };
            match value {
                Some(value) => {
                    // Avoid `ok_or_else`, which is not inlined here and would cost a call for each
                    // value.
                    if text::push(&mut data.values, &column.ty, value).is_none() {
                        return Err(bad(&column.name, &type_name(&column.ty)));
                    }
                }
                None => data.values.push_null(),
            }
            data.mark(at, value.is_none());
        }
        Ok(if violation {
            Decoded::KeyViolation(time)
        } else {
            Decoded::Change(time)
        })
    }
}

/// Returns the type's name for error messages.
fn type_name(ty: &ColumnType) -> String {
    match ty {
        ColumnType::Other(name) => name.clone(),
        other => format!("{other:?}").to_lowercase(),
    }
}
