//! Document ids: equal for equal keys, different for different ones, at most 64 bytes.
//!
//! | key | id |
//! | --- | --- |
//! | unsigned integer | itself |
//! | uuid | itself |
//! | anything else | a text: see [`TextKey`] |
//!
//! The rule depends on the types of the key columns, never on a row. So all ids of a namespace have
//! the same form.

use mz_sink_guest::convergent::TextKey;
use mz_sink_guest::json::push_text;
use mz_sink_guest::{Chunk, ColumnType, Error, ValueRef, View};

use crate::config::{Config, IdType, invalid};
use crate::scalar::push_integer;

/// turbopuffer's limit in bytes.
pub(crate) const MAX_LEN: usize = 64;

/// How a document's id is computed. The types of the key columns decide this.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IdRule {
    /// The unsigned integer itself.
    Uint { column: usize },
    /// A signed integer that must not be negative.
    NonNegative { column: usize },
    /// The uuid itself.
    Uuid { column: usize },
    /// The text of the key.
    Text(TextKey),
}

/// The rule for a view; an error when it has no key.
pub(crate) fn rule(config: &Config, view: &View) -> Result<IdRule, Error> {
    let text = TextKey::new(view, &view.key, MAX_LEN).ok_or_else(|| {
        invalid(format!(
            "view `{}` has no key, and a document needs an id",
            view.name
        ))
        .advise("give the view a unique key")
    })?;
    let &[column] = view.key.as_slice() else {
        return Ok(IdRule::Text(text));
    };
    Ok(match view.columns[column].ty {
        ColumnType::Uint16 | ColumnType::Uint32 | ColumnType::Uint64 | ColumnType::MzTimestamp => {
            IdRule::Uint { column }
        }
        ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64
            if config.id_type == IdType::Uint =>
        {
            IdRule::NonNegative { column }
        }
        ColumnType::Uuid => IdRule::Uuid { column },
        _ => IdRule::Text(text),
    })
}

/// Appends the id of a row as JSON. `scratch` is overwritten. Returns false when the chunk's values
/// do not have the types of the key.
pub(crate) fn push_id(
    rule: &IdRule,
    chunk: &Chunk,
    row: usize,
    scratch: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> bool {
    let value = |column: usize| chunk.columns().get(column)?.get(row);
    match rule {
        IdRule::Uint { column } => match value(*column) {
            Some(ValueRef::Uint(id)) => push_integer(id, out),
            _ => return false,
        },
        IdRule::NonNegative { column } => match value(*column) {
            Some(ValueRef::Int(id)) if id >= 0 => push_integer(id, out),
            _ => return false,
        },
        IdRule::Uuid { column } => match value(*column) {
            Some(ValueRef::Text(id)) => push_text(id.as_bytes(), out),
            _ => return false,
        },
        IdRule::Text(text) => return text.push(chunk, row, scratch, out),
    }
    true
}
