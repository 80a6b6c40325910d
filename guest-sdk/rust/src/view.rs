//! The subscribed views and their columns.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::json::PlainText;
use crate::text::Type;

thread_local! {
    /// The full type of each column, by view name and column name. This is a thread-local because
    /// sinks construct [`View`] and [`Column`] themselves, so adding a field to either would be a
    /// breaking change.
    static VALUE_TYPES: RefCell<BTreeMap<String, BTreeMap<String, Type>>> = RefCell::default();
}

/// A Materialize object that the sink subscribes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The view's name in the configuration.
    pub name: String,
    /// The view's columns, in the order in which chunks carry them.
    pub columns: Vec<Column>,
    /// The key columns, as indexes into `columns`; empty when the object has no key.
    pub key: Vec<usize>,
}

impl View {
    /// Returns the full type of a column, including its element types. Returns `None` unless the
    /// sink declares `mz:typed-values` and the operator has set `source.typed_values`.
    #[must_use]
    pub fn value_type(&self, column: &Column) -> Option<Type> {
        VALUE_TYPES.with_borrow(|views| views.get(&self.name)?.get(&column.name).cloned())
    }

    pub(crate) fn set_value_types<'a>(&self, sql_types: impl Iterator<Item = &'a str>) {
        let names = self.columns.iter().map(|column| column.name.clone());
        let types = names.zip(sql_types.map(Type::parse)).collect();
        VALUE_TYPES.with_borrow_mut(|views| views.insert(self.name.clone(), types));
    }

    /// Looks up a per-column setting with `find`, first under the name `view.column` and then under
    /// `column`.
    pub fn setting<'c, T: ?Sized>(
        &self,
        column: &Column,
        find: impl Fn(&str) -> Option<&'c T>,
    ) -> Option<&'c T> {
        let qualified = format!("{}.{}", self.name, column.name);
        find(&qualified).or_else(|| find(&column.name))
    }

    /// Returns whether `name`, written as `column` or `view.column`, refers to a column of this
    /// view.
    #[must_use]
    pub fn has_setting(&self, name: &str) -> bool {
        let is_named = |column: &Column| {
            let rest = name.strip_prefix(&self.name);
            let rest = rest.and_then(|rest| rest.strip_prefix('.'));
            name == column.name || rest == Some(&column.name)
        };
        self.columns.iter().any(is_named)
    }
}

/// One column of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// The column's name in Materialize.
    pub name: String,
    /// The column's type in Materialize.
    pub ty: ColumnType,
    /// False only when Materialize knows that no value is NULL.
    pub nullable: bool,
}

/// A Materialize type. The documentation of each variant says which kind of
/// [`Values`](crate::Values) carries it in a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ColumnType {
    /// `boolean`, as booleans.
    Boolean,
    /// `smallint`, as ints.
    Int16,
    /// `integer`, as ints.
    Int32,
    /// `bigint`, as ints.
    Int64,
    /// `uint2`, as uints.
    Uint16,
    /// `uint4`, as uints.
    Uint32,
    /// `uint8`, as uints.
    Uint64,
    /// `real`, as floats.
    Float32,
    /// `double precision`, as floats.
    Float64,
    /// `numeric`, as exact text with up to 39 digits, or `NaN`. The variant carries the scale if
    /// the column has a fixed scale.
    Numeric(Option<u8>),
    /// `text` and similar types, as text.
    Text,
    /// `bytea`, as bytes.
    Bytes,
    /// `uuid`, as text.
    Uuid,
    /// `jsonb`, as text.
    Json,
    /// `date`, as ints: days since 1970-01-01.
    Date,
    /// `time`, as ints: microseconds since midnight.
    Time,
    /// `timestamp`, as ints: microseconds since 1970-01-01.
    Timestamp,
    /// `timestamp with time zone`, as ints: microseconds since 1970-01-01 UTC.
    TimestampTz,
    /// `interval`, as text.
    Interval,
    /// `mz_timestamp`, as uints: milliseconds since 1970-01-01.
    MzTimestamp,
    /// Any other type by its SQL name, as text.
    Other(String),
}

impl ColumnType {
    /// Returns whether the type is a signed or unsigned integer, or `mz_timestamp`.
    pub fn is_integer(&self) -> bool {
        PlainText::of(self) == Some(PlainText::Integer)
    }

    /// Returns the scalar type with this name in Materialize's catalog.
    pub fn from_catalog_name(name: &str) -> Option<Self> {
        Some(match name {
            "boolean" => Self::Boolean,
            "smallint" => Self::Int16,
            "integer" => Self::Int32,
            "bigint" => Self::Int64,
            "uint2" => Self::Uint16,
            "uint4" | "oid" => Self::Uint32,
            "uint8" => Self::Uint64,
            "real" => Self::Float32,
            "double precision" => Self::Float64,
            "text" | "character varying" | "character" => Self::Text,
            "bytea" => Self::Bytes,
            "uuid" => Self::Uuid,
            "jsonb" => Self::Json,
            "date" => Self::Date,
            "time" => Self::Time,
            "timestamp without time zone" => Self::Timestamp,
            "timestamp with time zone" => Self::TimestampTz,
            "interval" => Self::Interval,
            "mz_timestamp" => Self::MzTimestamp,
            "numeric" => Self::Numeric(None),
            _ => return None,
        })
    }
}
