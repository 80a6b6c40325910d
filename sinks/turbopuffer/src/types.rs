//! The attribute types that each column type can have, and how its values are written.

use mz_sink_guest::ColumnType;
use mz_sink_guest::json::PlainText;
use mz_sink_guest::text::Type;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// A `bytea`; not filterable.
    Bytes,
    /// A sparse vector with 16-bit weights, from a `jsonb` object or a map of numbers.
    #[serde(rename = "{}f16")]
    SparseVector,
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
    /// A date as its midnight in UTC.
    Midnight,
    /// A date or timestamp as its string in typed JSON.
    IsoText(PlainText),
    /// A container as a string that holds its typed JSON.
    JsonText,
    /// An array or list with elements of this type.
    Array(AttributeType),
    /// A JSON object or a map of numbers, as an object.
    SparseVector,
    /// An array or list with this many numbers.
    Vector {
        dimensions: u32,
    },
}

impl Encoding {
    /// Whether values are written as strings, or arrays of them.
    pub(crate) fn is_string(self) -> bool {
        use Encoding::{Array, IsoText, JsonText, Plain, Text};
        matches!(
            self,
            Text | Plain(_) | IsoText(_) | JsonText | Array(AttributeType::String)
        )
    }
}

/// How a column that is not a vector is stored.
pub(crate) struct Mapping {
    /// The type of the attribute, or of its elements.
    pub(crate) ty: AttributeType,
    pub(crate) encoding: Encoding,
    pub(crate) rounding: Option<Rounding>,
    /// Whether values may be too long to be filterable.
    pub(crate) may_be_long: bool,
}

/// What an attribute keeps of a more precise value. The names are those of `mz:normalize`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Rounding {
    Float16,
    Float32,
    Float64,
    Milliseconds,
}

impl Mapping {
    /// `typed` is the column's full type if the view has typed values. Fails with the `configured` type if
    /// values cannot be converted to it.
    pub(crate) fn new(
        column: &ColumnType,
        typed: Option<&Type>,
        configured: Option<AttributeType>,
    ) -> Result<Self, AttributeType> {
        let element = if configured == Some(AttributeType::String) {
            None
        } else {
            typed.and_then(element_type)
        };
        let scalar = element.as_ref().unwrap_or(column);
        let (exact, may_be_long) = usual(scalar);
        let ty = configured.unwrap_or(match scalar {
            _ if typed.is_none() => exact,
            ColumnType::Numeric(_) => AttributeType::Float,
            ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz => {
                AttributeType::Datetime
            }
            _ => exact,
        });
        let encoding = match (encoding(scalar, ty).ok_or(ty)?, typed) {
            (Encoding::SparseVector, None) if *column == ColumnType::Json => Encoding::SparseVector,
            (Encoding::SparseVector, Some(Type::Json | Type::Map(_))) => Encoding::SparseVector,
            (Encoding::SparseVector, _) => return Err(ty),
            _ if element.is_some() && ty == AttributeType::Bytes => return Err(ty),
            _ if element.is_some() => Encoding::Array(ty),
            (Encoding::Plain(plain), Some(Type::Date | Type::Timestamp | Type::TimestampTz)) => {
                Encoding::IsoText(plain)
            }
            (_, Some(Type::Array(_) | Type::List(_) | Type::Map(_) | Type::Record(_))) => {
                Encoding::JsonText
            }
            (encoding, _) => encoding,
        };
        Ok(Self {
            ty,
            encoding,
            rounding: rounding(scalar, ty),
            // Arrays of text are usually tags or groups, and the limit applies to each element.
            may_be_long: may_be_long && element != Some(ColumnType::Text),
        })
    }

    /// The attribute's type in a schema.
    pub(crate) fn schema_type(&self) -> String {
        match self.encoding {
            Encoding::Array(element) => format!("[]{}", type_name(element)),
            _ => type_name(self.ty).to_owned(),
        }
    }
}

/// The type of the elements of an array or list, unless they can be nested.
fn element_type(ty: &Type) -> Option<ColumnType> {
    let (Type::Array(element) | Type::List(element)) = ty else {
        return None;
    };
    Some(match **element {
        Type::Boolean => ColumnType::Boolean,
        Type::Int16 | Type::Int32 => ColumnType::Int32,
        Type::Int64 => ColumnType::Int64,
        Type::Uint16 | Type::Uint32 => ColumnType::Uint32,
        Type::Uint64 | Type::MzTimestamp => ColumnType::Uint64,
        Type::Float32 | Type::Float64 => ColumnType::Float64,
        Type::Numeric => ColumnType::Numeric(None),
        Type::Uuid => ColumnType::Uuid,
        Type::Date => ColumnType::Date,
        Type::Timestamp | Type::TimestampTz => ColumnType::Timestamp,
        Type::Bytes => ColumnType::Bytes,
        Type::Text | Type::Time | Type::Interval | Type::Other => ColumnType::Text,
        _ => return None,
    })
}

/// The attribute type that keeps every value exactly, and whether values may be long.
fn usual(ty: &ColumnType) -> (AttributeType, bool) {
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
fn encoding(ty: &ColumnType, attribute: AttributeType) -> Option<Encoding> {
    use AttributeType as To;
    Some(match (ty, attribute) {
        (_, To::String) => PlainText::of(ty).map_or(Encoding::Text, Encoding::Plain),
        (ColumnType::Bytes, To::Bytes) => Encoding::Plain(PlainText::Base64),
        (_, To::SparseVector) => Encoding::SparseVector,
        (ColumnType::Boolean, To::Bool) => Encoding::Bool,
        (ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64, To::Int | To::Float)
        | (ColumnType::Uint16 | ColumnType::Uint32, To::Int | To::Uint | To::Float)
        | (ColumnType::Uint64 | ColumnType::MzTimestamp, To::Uint | To::Float) => Encoding::Integer,
        (ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64, To::Uint) => Encoding::Unsigned,
        (ColumnType::Float64, To::Float) => Encoding::Float,
        (ColumnType::Float32, To::Float) => Encoding::Float32,
        (ColumnType::Numeric(_), To::Float) => Encoding::NumericAsFloat,
        (ColumnType::Date, To::Datetime) => Encoding::Midnight,
        (ColumnType::Uuid, To::Uuid) => Encoding::Text,
        (ColumnType::Timestamp | ColumnType::TimestampTz, To::Datetime) => Encoding::Datetime {
            has_zone: *ty == ColumnType::TimestampTz,
        },
        _ => return None,
    })
}

fn rounding(ty: &ColumnType, attribute: AttributeType) -> Option<Rounding> {
    use ColumnType::{Int64, MzTimestamp, Numeric, Timestamp, TimestampTz, Uint64};
    match (ty, attribute) {
        (Timestamp | TimestampTz, AttributeType::Datetime) => Some(Rounding::Milliseconds),
        (Numeric(_) | Int64 | Uint64 | MzTimestamp, AttributeType::Float) => {
            Some(Rounding::Float64)
        }
        (_, AttributeType::SparseVector) => Some(Rounding::Float16),
        _ => None,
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
        AttributeType::Bytes => "bytes",
        AttributeType::SparseVector => "{}f16",
    }
}
