//! The attribute types that each column type can have, and how its values are written.

use mz_sink_guest::ColumnType;
use mz_sink_guest::json::PlainText;
use schemars::JsonSchema;
use serde::Deserialize;

/// An attribute's type in turbopuffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AttributeType {
    /// Text, exact for every type.
    String,
    /// Signed 64 bits.
    Int,
    /// Unsigned 64 bits; a row with a negative value is rejected.
    Uint,
    /// 64 bits; numeric values are rounded, and a row with NaN or an infinity is rejected.
    Float,
    /// True or false.
    Bool,
    /// 128 bits.
    Uuid,
    /// Milliseconds: microseconds are truncated. A row outside the years 1 to 9999 is rejected.
    Datetime,
}

/// How a value is written into JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Bool,
    /// Digits.
    Integer,
    /// Digits, never negative.
    Unsigned,
    Float,
    /// A float with 32 bits, which needs fewer digits to be exact.
    Float32,
    /// Decimal text as a number.
    NumericAsFloat,
    /// Text that may need to be escaped.
    Text,
    /// The type's text form, which never needs to be escaped.
    Plain(PlainText),
    /// ISO 8601.
    Datetime {
        has_zone: bool,
    },
    /// An array or list with this many numbers.
    Vector {
        dimensions: u32,
    },
}

/// The default attribute type, which keeps every value exactly, and whether values may be long.
pub(crate) fn usual(ty: &ColumnType) -> (AttributeType, bool) {
    match ty {
        ColumnType::Boolean => (AttributeType::Bool, false),
        ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64 => (AttributeType::Int, false),
        ColumnType::Uint16 | ColumnType::Uint32 | ColumnType::Uint64 | ColumnType::MzTimestamp => {
            (AttributeType::Uint, false)
        }
        ColumnType::Float32 | ColumnType::Float64 => (AttributeType::Float, false),
        ColumnType::Uuid => (AttributeType::Uuid, false),
        ColumnType::Numeric(_)
        | ColumnType::Date
        | ColumnType::Time
        | ColumnType::Timestamp
        | ColumnType::TimestampTz
        | ColumnType::Interval => (AttributeType::String, false),
        ColumnType::Text | ColumnType::Json | ColumnType::Bytes | ColumnType::Other(_) => {
            (AttributeType::String, true)
        }
    }
}

/// How values of a column type are written into an attribute type; `None` if that is not possible.
pub(crate) fn encoding(ty: &ColumnType, attribute: AttributeType) -> Option<Encoding> {
    use AttributeType as To;
    Some(match (ty, attribute) {
        (_, To::String) => PlainText::of(ty).map_or(Encoding::Text, Encoding::Plain),
        (ColumnType::Boolean, To::Bool) => Encoding::Bool,
        (ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64, To::Int | To::Float)
        | (ColumnType::Uint16 | ColumnType::Uint32, To::Int | To::Uint | To::Float)
        | (ColumnType::Uint64 | ColumnType::MzTimestamp, To::Uint | To::Float) => Encoding::Integer,
        (ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64, To::Uint) => Encoding::Unsigned,
        (ColumnType::Float64, To::Float) => Encoding::Float,
        (ColumnType::Float32, To::Float) => Encoding::Float32,
        (ColumnType::Numeric(_), To::Float) => Encoding::NumericAsFloat,
        (ColumnType::Uuid, To::Uuid) => Encoding::Text,
        (ColumnType::Timestamp | ColumnType::TimestampTz, To::Datetime) => Encoding::Datetime {
            has_zone: *ty == ColumnType::TimestampTz,
        },
        _ => return None,
    })
}

/// Whether an attribute type rounds or cuts values of a column type.
pub(crate) fn is_lossy(ty: &ColumnType, attribute: AttributeType) -> bool {
    use ColumnType as From;
    match attribute {
        AttributeType::Datetime => true,
        AttributeType::Float => matches!(
            ty,
            From::Numeric(_) | From::Int64 | From::Uint64 | From::MzTimestamp
        ),
        _ => false,
    }
}

pub(crate) fn is_number(ty: &ColumnType) -> bool {
    encoding(ty, AttributeType::Float).is_some()
}

pub(crate) fn type_name(ty: AttributeType) -> &'static str {
    match ty {
        AttributeType::String => "string",
        AttributeType::Int => "int",
        AttributeType::Uint => "uint",
        AttributeType::Float => "float",
        AttributeType::Bool => "bool",
        AttributeType::Uuid => "uuid",
        AttributeType::Datetime => "datetime",
    }
}
