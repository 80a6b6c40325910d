//! A serde deserializer that reads a row directly from its columns.

use std::io::Cursor;

use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::types::View;
use mz_sink_text::Type;
use serde::de::value::{BorrowedStrDeserializer, SeqDeserializer};
use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::de::IoRead;
use serde_json::{Error, Result};

pub(crate) struct Row<'a> {
    view: &'a View,
    types: &'a [Type],
    chunk: &'a Chunk,
    index: usize,
    column: usize,
}

impl<'a> Row<'a> {
    #[inline]
    pub(crate) fn new(view: &'a View, types: &'a [Type], chunk: &'a Chunk, index: usize) -> Self {
        Self {
            view,
            types,
            chunk,
            index,
            column: 0,
        }
    }
}

impl<'de> Deserializer<'de> for Row<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_seq(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct map struct enum identifier ignored_any
    }
}

impl<'de> SeqAccess<'de> for Row<'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        let Some(column) = self.view.columns.get(self.column) else {
            return Ok(None);
        };
        let cell = Cell {
            value: self.chunk.columns[self.column].get(self.index),
            ty: &self.types[self.column],
        };
        self.column += 1;
        let value = seed.deserialize(cell).map(Some);
        value.map_err(|error| in_column(&column.name, &error))
    }
}

#[cold]
fn in_column(name: &str, error: &Error) -> Error {
    Error::custom(format!("column {name:?}: {error}"))
}

impl<'de> MapAccess<'de> for Row<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        let column = self.view.columns.get(self.column);
        column
            .map(|column| seed.deserialize(BorrowedStrDeserializer::new(&column.name)))
            .transpose()
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        self.next_element_seed(seed)?
            .ok_or_else(|| Error::custom("there are no more columns"))
    }
}

struct Cell<'de> {
    value: Value<'de>,
    ty: &'de Type,
}

/// Whether the typed form is a JSON document rather than a scalar.
#[inline]
pub(crate) fn is_nested(ty: &Type) -> bool {
    matches!(
        ty,
        Type::Json | Type::Array(_) | Type::List(_) | Type::Map(_) | Type::Record(_)
    )
}

#[inline]
fn utf8(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(Error::custom)
}

impl Cell<'_> {
    /// Unlike in the typed form, large integers are numbers, because Rust reads them exactly.
    fn nested(self, text: &[u8]) -> Result<serde_json::Deserializer<IoRead<Cursor<Vec<u8>>>>> {
        let mut write_leaf = |ty: &Type, text: &str, out: &mut Vec<u8>| {
            match ty {
                Type::Int64 | Type::Uint64 | Type::MzTimestamp => out.extend(text.as_bytes()),
                _ => ty.write_json(text, out),
            }
            Some(())
        };
        let mut json = Vec::with_capacity(text.len());
        let written = self
            .ty
            .write_json_with(utf8(text)?, &mut json, &mut write_leaf);
        written.ok_or_else(|| Error::custom("the value does not have the column's type"))?;
        Ok(serde_json::Deserializer::from_reader(Cursor::new(json)))
    }
}

/// Parses a `numeric` for a field that asks for a number. Aggregates such as `sum` have that type.
macro_rules! deserialize_numbers {
    ($($method:ident => $visit:ident,)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match (self.value, self.ty) {
                (Value::Text(text), Type::Numeric) => {
                    visitor.$visit(utf8(text)?.parse().map_err(Error::custom)?)
                }
                (Value::Float(x), _) => visitor.visit_f64(x),
                (Value::Int(n), Type::Int32 | Type::Int64) => visitor.visit_i64(n),
                _ => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Cell<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let mut scratch = Vec::new();
        match (self.value, self.ty) {
            (Value::Int(days), Type::Date) => mz_sink_text::write_iso_date(days, &mut scratch),
            (Value::Int(micros), Type::Time) => mz_sink_text::write_time(micros, &mut scratch),
            (Value::Int(micros), Type::Timestamp | Type::TimestampTz) => {
                scratch = Vec::with_capacity(32);
                let is_utc = matches!(self.ty, Type::TimestampTz);
                mz_sink_text::write_iso_timestamp(micros, is_utc, &mut scratch);
            }
            (Value::Bytes(bytes), _) => mz_sink_text::write_base64(bytes, &mut scratch),
            // As a number, `serde_json::Value` would turn it into null.
            (Value::Float(x), _) if !x.is_finite() => mz_sink_text::write_float64(x, &mut scratch),
            (Value::Float(x), _) => return visitor.visit_f64(x),
            (Value::Null, _) => return visitor.visit_unit(),
            (Value::Boolean(value), _) => return visitor.visit_bool(value),
            (Value::Int(value), _) => return visitor.visit_i64(value),
            (Value::Uint(value), _) => return visitor.visit_u64(value),
            (Value::Text(text), ty) if is_nested(ty) => {
                return self.nested(text)?.deserialize_any(visitor);
            }
            (Value::Text(text), _) => return visitor.visit_borrowed_str(utf8(text)?),
            _ => return Err(Error::custom("the type is not supported")),
        }
        visitor.visit_string(String::from_utf8(scratch).map_err(Error::custom)?)
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.value {
            Value::Text(text) if !is_nested(self.ty) => visitor.visit_borrowed_str(utf8(text)?),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.value {
            Value::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.value {
            Value::Bytes(bytes) => visitor.visit_seq(SeqDeserializer::new(bytes.iter().copied())),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        match self.value {
            // This is how `Box<RawValue>` gets the exact JSON.
            Value::Text(text) if is_nested(self.ty) => {
                self.nested(text)?.deserialize_newtype_struct(name, visitor)
            }
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.value {
            Value::Text(text) if is_nested(self.ty) => {
                self.nested(text)?.deserialize_enum(name, variants, visitor)
            }
            Value::Text(text) => visitor.visit_enum(BorrowedStrDeserializer::new(utf8(text)?)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    deserialize_numbers! {
        deserialize_i8 => visit_i8,
        deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
        deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
        deserialize_f32 => visit_f32,
        deserialize_f64 => visit_f64,
    }

    forward_to_deserialize_any! {
        bool char string unit unit_struct tuple tuple_struct map struct identifier
    }
}
