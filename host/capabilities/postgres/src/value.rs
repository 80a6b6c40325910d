//! Parameters and results, as PostgreSQL sends them.

use std::borrow::Cow;
use std::error::Error;

use tokio_postgres::Row;
use tokio_postgres::types::private::BytesMut;
use tokio_postgres::types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};

use crate::bindings::wire::Value;

/// About how many bytes a value takes in memory, apart from its text.
const VALUE: usize = size_of::<Value>();

/// The type of a result column that the contract cannot represent.
#[derive(Debug, thiserror::Error)]
#[error("a result column has the unsupported type {0}: cast it to text in the statement")]
pub(super) struct Unreadable(String);

/// A parameter. It is sent as text, and the server reads it as the type that the statement needs
/// there; only bytes have a type of their own.
pub(super) struct Param<'a>(pub &'a Value);

impl Param<'_> {
    pub(super) fn ty(&self) -> Type {
        match self.0 {
            Value::Bytes(_) => Type::BYTEA,
            _ => Type::UNKNOWN,
        }
    }

    /// The bytes that are sent, or `None` for NULL.
    pub(super) fn bytes(&self) -> Option<Cow<'_, [u8]>> {
        Some(match self.0 {
            Value::Null => return None,
            Value::Boolean(value) => Cow::Borrowed(if *value { b"t" } else { b"f" }),
            Value::Int(value) => value.to_string().into_bytes().into(),
            // The shortest text that gives the same number again; `inf` and `NaN` are understood.
            Value::Float(value) => value.to_string().into_bytes().into(),
            Value::Text(text) => text.as_bytes().into(),
            Value::Bytes(bytes) => bytes.into(),
        })
    }
}

// `ToSql` requires `Debug`. Parameters hold row values, which must not be shown.
impl std::fmt::Debug for Param<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Param")
    }
}

impl ToSql for Param<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let Some(bytes) = self.bytes() else {
            return Ok(IsNull::Yes);
        };
        out.extend_from_slice(&bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        match self.0 {
            Value::Bytes(_) => Format::Binary,
            _ => Format::Text,
        }
    }

    to_sql_checked!();
}

/// A value of a result.
struct Read(Value);

impl<'a> FromSql<'a> for Read {
    fn from_sql(ty: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        let text = |raw: &[u8]| Ok(Value::Text(std::str::from_utf8(raw)?.into()));
        Ok(Self(match *ty {
            Type::BOOL => Value::Boolean(bool::from_sql(ty, raw)?),
            Type::INT2 => Value::Int(i16::from_sql(ty, raw)?.into()),
            Type::INT4 => Value::Int(i32::from_sql(ty, raw)?.into()),
            Type::INT8 => Value::Int(i64::from_sql(ty, raw)?),
            Type::OID => Value::Int(u32::from_sql(ty, raw)?.into()),
            Type::FLOAT4 => Value::Float(f32::from_sql(ty, raw)?.into()),
            Type::FLOAT8 => Value::Float(f64::from_sql(ty, raw)?),
            Type::BYTEA => Value::Bytes(raw.into()),
            Type::VOID => Value::Null,
            // The binary format of `jsonb` starts with a version byte.
            Type::JSONB => return text(raw.get(1..).unwrap_or_default()).map(Self),
            Type::TEXT
            | Type::VARCHAR
            | Type::BPCHAR
            | Type::NAME
            | Type::UNKNOWN
            | Type::JSON
            | Type::XML
            | Type::CHAR => return text(raw).map(Self),
            _ => match ty.kind() {
                Kind::Domain(inner) => return Self::from_sql(inner, raw),
                Kind::Enum(_) => return text(raw).map(Self),
                _ => return Err(Unreadable(ty.name().into()).into()),
            },
        }))
    }

    fn from_sql_null(_: &Type) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(Value::Null))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// The values of a row, and about how many bytes of memory they take.
pub(super) fn read(row: &Row) -> Result<(Vec<Value>, usize), tokio_postgres::Error> {
    let mut values = Vec::with_capacity(row.len());
    for column in 0..row.len() {
        values.push(row.try_get::<_, Read>(column)?.0);
    }
    let bytes = size_of::<Vec<Value>>() + values.iter().map(size).sum::<usize>();
    Ok((values, bytes))
}

/// About how many bytes of memory a value takes.
pub(super) fn size(value: &Value) -> usize {
    VALUE
        + match value {
            Value::Text(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
}
