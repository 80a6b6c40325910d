//! Writes values into JSON, for sinks that encode many rows.

use serde_json::Value;

use crate::chunk::ValueRef;
use crate::text;
use crate::view::ColumnType;

/// The largest integer that every JSON reader keeps exact: 2^53. Larger integers are strings.
pub const MAX_EXACT: u64 = 1 << 53;

/// How to format a column's values as text, for column types that the host does not pass as
/// strings. The format is Materialize's own text form, except that booleans are `true` and `false`
/// and bytes are base64. The text never needs escaping in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainText {
    /// `true` or `false`.
    Bool,
    /// A decimal integer.
    Integer,
    /// A 64-bit float as the shortest digits that round-trip, or `NaN`, `Infinity` or `-Infinity`.
    Float,
    /// Like [`Self::Float`], for a 32-bit float.
    Float32,
    /// A date, such as `2024-03-02`.
    Date,
    /// A time of day, such as `12:00:00.25`.
    Time,
    /// A timestamp, such as `2024-03-02 12:00:00.25`.
    Timestamp,
    /// A timestamp in UTC, such as `2024-03-02 12:00:00.25+00`.
    TimestampTz,
    /// Bytes in base64, with the standard alphabet and padding.
    Base64,
}

impl PlainText {
    /// Returns the text form of a column type, or `None` if its values already arrive as strings.
    #[must_use]
    pub fn of(ty: &ColumnType) -> Option<Self> {
        Some(match ty {
            ColumnType::Boolean => PlainText::Bool,
            ColumnType::Int16
            | ColumnType::Int32
            | ColumnType::Int64
            | ColumnType::Uint16
            | ColumnType::Uint32
            | ColumnType::Uint64
            | ColumnType::MzTimestamp => PlainText::Integer,
            ColumnType::Float32 => PlainText::Float32,
            ColumnType::Float64 => PlainText::Float,
            ColumnType::Date => PlainText::Date,
            ColumnType::Time => PlainText::Time,
            ColumnType::Timestamp => PlainText::Timestamp,
            ColumnType::TimestampTz => PlainText::TimestampTz,
            ColumnType::Bytes => PlainText::Base64,
            ColumnType::Numeric(_)
            | ColumnType::Text
            | ColumnType::Uuid
            | ColumnType::Json
            | ColumnType::Interval
            | ColumnType::Other(_) => return None,
        })
    }

    /// Appends the text of a value, without quotes. Returns false when the value has another type.
    pub fn push(self, value: ValueRef<'_>, out: &mut Vec<u8>) -> bool {
        match (self, value) {
            (PlainText::Bool, ValueRef::Bool(value)) => push_bool(value, out),
            (PlainText::Integer, ValueRef::Int(value)) => {
                text::append(itoa::Buffer::new().format(value).as_bytes(), out);
            }
            (PlainText::Integer, ValueRef::Uint(value)) => {
                text::append(itoa::Buffer::new().format(value).as_bytes(), out);
            }
            (PlainText::Float, ValueRef::Float(value)) => text::write_float64(value, out),
            (PlainText::Float32, ValueRef::Float(value)) => text::write_float32(value, out),
            (PlainText::Date, ValueRef::Int(value)) => text::write_date(value, out),
            (PlainText::Time, ValueRef::Int(value)) => text::write_time(value, out),
            (PlainText::Timestamp, ValueRef::Int(value)) => {
                text::write_timestamp(value, false, out);
            }
            (PlainText::TimestampTz, ValueRef::Int(value)) => {
                text::write_timestamp(value, true, out);
            }
            (PlainText::Base64, ValueRef::Bytes(value)) => text::write_base64(value, out),
            _ => return false,
        }
        true
    }
}

/// Appends the text of a value, without quotes. `plain` is the result of [`PlainText::of`] for the
/// column's type. Returns false and appends nothing if the value is null or does not have that
/// type. `-0.0` is written like `0.0`.
pub fn push_plain(
    value: Option<ValueRef<'_>>,
    plain: Option<PlainText>,
    out: &mut Vec<u8>,
) -> bool {
    match (value, plain) {
        (Some(ValueRef::Text(value)), None) => out.extend_from_slice(value.as_bytes()),
        (Some(ValueRef::Float(value)), Some(plain)) => {
            return plain.push(ValueRef::Float(value + 0.0), out);
        }
        (Some(value), Some(plain)) => return plain.push(value, out),
        _ => return false,
    }
    true
}

/// Appends `true` or `false`.
pub fn push_bool(value: bool, out: &mut Vec<u8>) {
    text::append(if value { b"true" } else { b"false" }, out);
}

/// Appends UTF-8 text as a JSON string.
pub fn push_text(text: &[u8], out: &mut Vec<u8>) {
    text::write_json_string(text, out);
}

/// Turns an integer beyond [`MAX_EXACT`] into a string, and returns any other value as it is.
pub fn exact(value: Value) -> Value {
    match value.as_u64().or(value.as_i64().map(i64::unsigned_abs)) {
        Some(magnitude) if magnitude > MAX_EXACT => Value::String(value.to_string()),
        _ => value,
    }
}
