//! Typed rows for a sink that declares the columns that it reads.
//!
//! ```
//! use mz_sink_guest::columns::Columns;
//!
//! mz_sink_guest::columns! {
//!     pub struct Customer {
//!         id: i64,
//!         email: Option<String>,
//!         balance: String = "numeric",
//!         signed_up as "Signed Up": String = "timestamptz",
//!     }
//! }
//!
//! #[derive(schemars::JsonSchema)]
//! #[schemars(extend("mz:typed-values" = true, "mz:columns" = Customer::declaration()))]
//! struct Settings {}
//! ```
//!
//! [`Document::parse`](crate::documents::Document::parse) and
//! [`Event::parse`](crate::events::Event::parse) then return a `Customer`.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::{Error, Result};

/// The values of a row by column name.
pub type RawRow<'a> = BTreeMap<String, &'a RawValue>;

/// A struct with one field for each column that the sink declares. The
/// [`columns!`](crate::columns!) macro implements this trait.
pub trait Columns: Sized {
    /// Returns the SQL type of each column by name, as the value for the schema keyword
    /// `mz:columns`.
    fn declaration() -> BTreeMap<&'static str, String>;

    /// Converts a row that has the declared columns.
    fn from_row(row: &RawRow) -> Result<Self>;
}

/// A Rust type that a field of a [`Columns`] struct can have.
#[diagnostic::on_unimplemented(
    note = "use bool, an integer, a float, String, Box<RawValue> or serde_json::Value, or an Option, \
            Vec or BTreeMap of those"
)]
pub trait Field: Sized {
    /// Whether the column may be NULL.
    const NULLABLE: bool = false;

    /// The SQL type that a column of this Rust type has by default.
    fn sql_type() -> String;

    /// Parses a typed JSON value. Returns `None` if it does not fit this type.
    fn from_json(json: &str) -> Option<Self>;

    /// Returns the column's definition in the declaration, with `sql_type` in place of the default.
    fn definition(sql_type: Option<&str>) -> String {
        let constraint = if Self::NULLABLE { "" } else { " not null" };
        sql_type.map_or_else(Self::sql_type, String::from) + constraint
    }

    /// Reads `column` from `row`.
    fn read(row: &RawRow, column: &str) -> Result<Self> {
        let value = row.get(column).and_then(|json| Self::from_json(json.get()));
        value.ok_or_else(|| {
            let message = format!(
                "the column {column} does not fit {}; a delete has only its key, and the elements \
                 of a collection can be NULL",
                std::any::type_name::<Self>()
            );
            Error::permanent("unexpected-json", message)
        })
    }
}

macro_rules! scalar_fields {
    ($parse:path: $($ty:ty = $sql:literal),+) => {$(
        impl Field for $ty {
            fn sql_type() -> String {
                $sql.into()
            }

            fn from_json(json: &str) -> Option<Self> {
                $parse(json).ok()
            }
        }
    )+};
}

/// Parses a JSON number that may be quoted: integers beyond 2^53, NaN and the infinities arrive as
/// strings.
fn number<T: std::str::FromStr>(json: &str) -> Result<T, T::Err> {
    json.trim_matches('"').parse()
}

scalar_fields!(number: i16 = "smallint", i32 = "integer", i64 = "bigint");
scalar_fields!(number: u16 = "uint2", u32 = "uint4", u64 = "uint8");
scalar_fields!(number: f32 = "real", f64 = "double precision");
scalar_fields!(serde_json::from_str: bool = "boolean", String = "text");
scalar_fields!(serde_json::from_str: Value = "jsonb", Box<RawValue> = "jsonb");

impl<T: Field> Field for Option<T> {
    const NULLABLE: bool = true;

    fn sql_type() -> String {
        T::sql_type()
    }

    fn from_json(json: &str) -> Option<Self> {
        if json == "null" {
            Some(None)
        } else {
            T::from_json(json).map(Some)
        }
    }
}

impl<T: Field> Field for Vec<T> {
    fn sql_type() -> String {
        // An SQL array type has a single `[]`, however many dimensions the array has.
        format!("{}[]", T::sql_type().trim_end_matches("[]"))
    }

    fn from_json(json: &str) -> Option<Self> {
        let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
        items.iter().map(|item| T::from_json(item.get())).collect()
    }
}

impl<T: Field> Field for BTreeMap<String, T> {
    fn sql_type() -> String {
        format!("map[text=>{}]", T::sql_type())
    }

    fn from_json(json: &str) -> Option<Self> {
        let members = serde_json::from_str::<RawRow>(json).ok()?.into_iter();
        members
            .map(|(name, value)| Some((name, T::from_json(value.get())?)))
            .collect()
    }
}

/// Defines a struct that implements [`Columns`](crate::columns::Columns).
///
/// A field is `NAME: TYPE`. `NAME as "COLUMN"` reads a column with another name, and
/// `TYPE = "SQL TYPE"` replaces the SQL type that the Rust type implies. Only an `Option` is
/// nullable.
#[macro_export]
macro_rules! columns {
    (@column $field:ident) => { stringify!($field).trim_start_matches("r#") };
    (@column $field:ident $column:literal) => { $column };
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field:ident $(as $column:literal)?: $ty:ty $(= $sql:literal)?),+ $(,)?
        }
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $($(#[$field_attribute])* pub $field: $ty),+
        }

        impl $crate::columns::Columns for $name {
            fn declaration() -> ::std::collections::BTreeMap<&'static str, String> {
                [$((
                    $crate::columns!(@column $field $($column)?),
                    <$ty as $crate::columns::Field>::definition([$($sql)?].first().copied()),
                )),+]
                .into()
            }

            fn from_row(row: &$crate::columns::RawRow) -> $crate::Result<Self> {
                Ok(Self {
                    $($field: $crate::columns::Field::read(row, $crate::columns!(@column $field $($column)?))?),+
                })
            }
        }
    };
}
