//! Typed values: nested JSON that a sink can receive instead of Materialize's text form.
//!
//! Rows stay in text form throughout the host, so keys, ledgers, spill files and dead letters do
//! not depend on the [`ValueForm`]. Only [`RowWriter`](crate::json::RowWriter) converts them, when
//! a component pulls JSON. For a typed sink, [`ColumnType::Other`] has a full name such as
//! `integer list` instead of `list`.

mod encode;
#[cfg(test)]
mod tests;

use std::mem::discriminant;

pub use encode::{map_elements, to_text, unquote};
pub use mz_sink_text::{Type, catalog_name};

use crate::types::{Column, ColumnType};

/// The setting that turns typed values on. Checkpoints record the form under this name.
pub const SETTING: &str = "source.typed_values";

/// The form in which a sink gets its values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueForm {
    /// Materialize's text form.
    #[default]
    Text,
    /// Text form, because [`SETTING`] is omitted, although the component supports typed values.
    TextByDefault,
    /// Text form, because the component does not support typed values, although [`SETTING`]
    /// requests them.
    Unsupported,
    /// Typed values: containers as nested JSON, timestamps in RFC 3339, and bytes in base64.
    Typed,
}

impl ValueForm {
    /// Chooses the form from the value of [`SETTING`] and whether the component declares
    /// `mz:typed-values`.
    pub fn resolve(setting: Option<bool>, is_declared: bool) -> Self {
        match (setting, is_declared) {
            (Some(true), true) => Self::Typed,
            (Some(true), false) => Self::Unsupported,
            (None, true) => Self::TextByDefault,
            _ => Self::Text,
        }
    }

    /// Returns whether values are converted from text form to typed JSON.
    pub fn is_typed(self) -> bool {
        self == Self::Typed
    }
}

/// Each scalar type as a column type, as an element type, and by its SQL name.
pub(crate) static SCALARS: [(ColumnType, Type, &str); 20] = [
    (ColumnType::Boolean, Type::Boolean, "boolean"),
    (ColumnType::Int16, Type::Int16, "smallint"),
    (ColumnType::Int32, Type::Int32, "integer"),
    (ColumnType::Int64, Type::Int64, "bigint"),
    (ColumnType::Uint16, Type::Uint16, "uint2"),
    (ColumnType::Uint32, Type::Uint32, "uint4"),
    (ColumnType::Uint64, Type::Uint64, "uint8"),
    (ColumnType::Float32, Type::Float32, "real"),
    (ColumnType::Float64, Type::Float64, "double precision"),
    (ColumnType::Numeric(None), Type::Numeric, "numeric"),
    (ColumnType::Text, Type::Text, "text"),
    (ColumnType::Bytes, Type::Bytes, "bytea"),
    (ColumnType::Uuid, Type::Uuid, "uuid"),
    (ColumnType::Json, Type::Json, "jsonb"),
    (ColumnType::Date, Type::Date, "date"),
    (ColumnType::Time, Type::Time, "time"),
    (
        ColumnType::Timestamp,
        Type::Timestamp,
        "timestamp without time zone",
    ),
    (
        ColumnType::TimestampTz,
        Type::TimestampTz,
        "timestamp with time zone",
    ),
    (ColumnType::Interval, Type::Interval, "interval"),
    (ColumnType::MzTimestamp, Type::MzTimestamp, "mz_timestamp"),
];

impl ColumnType {
    /// Returns the type's SQL name, without a modifier such as a scale.
    pub fn sql_name(&self) -> &str {
        if let Self::Other(name) = self {
            return name;
        }
        let found = SCALARS
            .iter()
            .find(|(column_type, _, _)| discriminant(column_type) == discriminant(self));
        found.map_or("text", |(_, _, name)| *name)
    }

    /// Returns the parsed type, including its element types as far as they are known.
    pub fn value_type(&self) -> Type {
        Type::parse(self.sql_name())
    }

    /// Returns the column type that corresponds to a scalar element type, or `Text` for any other
    /// type.
    pub fn of_element(ty: &Type) -> Self {
        let found = SCALARS.iter().find(|(_, scalar, _)| scalar == ty);
        found.map_or(Self::Text, |(column_type, _, _)| column_type.clone())
    }
}

/// Returns whether this catalog type name omits its element types, which only `pg_typeof` reports.
pub(crate) fn lacks_element_types(sql: &str) -> bool {
    matches!(sql.trim_end_matches("[]"), "list" | "map" | "record")
}

/// Returns whether the SQL type `to` can represent every value of the type `from`.
pub(crate) fn widens(from: &str, to: &str) -> bool {
    let wider: &[&str] = match from {
        "smallint" => &["integer", "real"],
        "integer" => &["bigint", "double precision"],
        "uint2" => &["uint4", "integer", "real"],
        "uint4" => &["uint8", "bigint", "double precision"],
        "bigint" | "uint8" => &["numeric"],
        "real" => &["double precision"],
        "character" => &["character varying"],
        "character varying" => &["text"],
        "date" => &["timestamp without time zone"],
        _ => &[],
    };
    let elements = |suffix: &str| from.strip_suffix(suffix).zip(to.strip_suffix(suffix));
    match elements("[]").or_else(|| elements(" list")) {
        Some((from, to)) => widens(from, to),
        None => is_same_type(from, to) || wider.iter().any(|step| widens(step, to)),
    }
}

/// Returns whether two SQL types are equal. Element types are compared only if both names have
/// them.
pub(crate) fn is_same_type(a: &str, b: &str) -> bool {
    a == b
        || (catalog_name(a) == catalog_name(b)
            && (lacks_element_types(a)
                || lacks_element_types(b)
                || Type::parse(a) == Type::parse(b)))
}

/// Returns whether two lists of columns have the same names and SQL types, in the same order.
pub(crate) fn are_same_columns(a: &[(String, String)], b: &[(String, String)]) -> bool {
    a.len() == b.len()
        && a.iter()
            .zip(b)
            .all(|(a, b)| a.0 == b.0 && is_same_type(&a.1, &b.1))
}

/// Replaces the type of the column `name` with the full type `sql`, such as `integer list`, if the
/// column has the matching catalog type, such as `list`.
pub fn add_element_types(columns: &mut [Column], name: &str, sql: &str) {
    for column in columns {
        if let ColumnType::Other(known) = &mut column.ty
            && column.name == name
            && *known == catalog_name(sql)
        {
            sql.clone_into(known);
        }
    }
}
