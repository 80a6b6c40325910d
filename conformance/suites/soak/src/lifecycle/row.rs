//! A row of the view or of a target.

use std::fmt;

use anyhow::{Context, Result};
use serde_json::Value;

// A view of constants cannot choose the names of its columns.
pub const KEY: &str = "column1";
pub const VALUE: &str = "column2";
pub const EXTRA: &str = "column3";

/// Stands for the key NULL, which only views of a target that [can store it](super::targets::Traits) have.
pub const NULL_KEY: i64 = -1;

/// The last digits of a `numeric` in [`EXTRA`], which a float cannot keep.
pub const ROUNDED_DIGITS: &str = "0000000000000000001";

/// The name of [`VALUE`] in targets whose changed setting is `rename`.
pub const RENAMED: &str = "renamed";

/// Sinks reject larger rows until the cause is fixed. No sink accepts a lower limit than this.
pub const SIZE_LIMIT: usize = 65_536;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub key: i64,
    pub value: String,
    pub extra: Option<String>,
}

impl Row {
    /// Reads an object whose value is in the field `value`. Numbers may be strings.
    pub fn from_json(object: &Value, value: &str) -> Result<Self> {
        let text = |name: &str| match &object[name] {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        };
        object
            .get(KEY)
            .with_context(|| format!("a row has no key:\n{object}"))?;
        Ok(Self {
            key: text(KEY).map_or(Ok(NULL_KEY), |key| key.parse())?,
            value: text(value).unwrap_or_default(),
            extra: text(EXTRA),
        })
    }

    pub fn without_extra(self) -> Self {
        Self {
            extra: None,
            ..self
        }
    }

    /// Whether a sink has a reason to reject it.
    pub fn is_bad(&self) -> bool {
        self.value.len() > SIZE_LIMIT
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {:.12}", self.key, self.value)?;
        if let Some(extra) = &self.extra {
            write!(f, ", {extra}")?;
        }
        write!(f, ")")
    }
}

/// A key as an SQL literal.
pub fn key_sql(key: i64) -> String {
    if key == NULL_KEY {
        "NULL".into()
    } else {
        key.to_string()
    }
}

/// The multiset difference.
pub fn subtract(rows: &[Row], others: &[Row]) -> Vec<Row> {
    let mut rest = rows.to_vec();
    for other in others {
        if let Some(at) = rest.iter().position(|row| row == other) {
            rest.remove(at);
        }
    }
    rest
}
