//! Checks the types and values of a scenario, so that the sink is not blamed for them.

use mz_sink_core::catalog::column_type;
use mz_sink_core::chunk::ColumnData;
use mz_sink_core::text;
use mz_sink_core::types::ColumnType;

use super::ViewSpec;
use crate::materialize::{Column, Row};

/// SQL's aliases of types, each with the name in Materialize's catalog.
const OTHER_NAMES: [(&str, &str); 14] = [
    ("bool", "boolean"),
    ("int", "integer"),
    ("int2", "smallint"),
    ("int4", "integer"),
    ("int8", "bigint"),
    ("float", "double precision"),
    ("float4", "real"),
    ("float8", "double precision"),
    ("decimal", "numeric"),
    ("string", "text"),
    ("varchar", "text"),
    ("json", "jsonb"),
    ("timestamp", "timestamp without time zone"),
    ("timestamptz", "timestamp with time zone"),
];

/// How many characters of a value are shown.
const SHOWN: usize = 40;

impl Column {
    /// Checks the name of the type.
    pub(super) fn check_type(&self) -> Result<(), String> {
        let name = self.ty.to_lowercase();
        match OTHER_NAMES.iter().find(|(other, _)| *other == name) {
            Some((_, right)) => Err(format!(
                "use {right} instead of {} for the column {:?}, as Materialize's catalog does",
                self.ty, self.name
            )),
            None => Ok(()),
        }
    }

    pub(crate) fn check(&self, value: Option<&str>) -> Result<(), String> {
        let Self { name, ty, .. } = self;
        let Some(value) = value else {
            return match self.nullable {
                true => Ok(()),
                false => Err(format!(
                    "the column {name:?} is declared not null, but the row has null"
                )),
            };
        };
        let parsed = column_type(ty, self.type_mod);
        let mut column = ColumnData::for_type(&parsed);
        let is_pushed = text::push(&mut column.values, &parsed, value.as_bytes()).is_some();
        // The host passes numerics through unparsed, so they need a check of their own.
        if is_pushed && (!matches!(parsed, ColumnType::Numeric(_)) || is_numeric(value)) {
            return Ok(());
        }
        let shown: String = value.chars().take(SHOWN).collect();
        Err(format!(
            "{shown:?} is not a valid {ty} for the column {name:?}"
        ))
    }
}

/// Whether Materialize writes a numeric like this.
fn is_numeric(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let (whole, rest) = digits.split_once('.').unwrap_or((digits, "0"));
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    text == "NaN" || digits == "Infinity" || (is_number(whole) && is_number(rest))
}

impl ViewSpec {
    /// Checks a row, or the values of its key.
    ///
    /// # Errors
    /// For the first value that its column cannot have.
    pub(crate) fn check(&self, row: &Row) -> Result<(), String> {
        let mut all = self.columns.iter();
        let mut of_key = self.key.iter().map(|at| &self.columns[*at]);
        let columns: &mut dyn Iterator<Item = &Column> = match row.len() == self.columns.len() {
            true => &mut all,
            false => &mut of_key,
        };
        let mut values = columns.zip(row.iter());
        values.try_for_each(|(column, value)| column.check(value.as_deref()))
    }
}
