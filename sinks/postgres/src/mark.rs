//! The note in a column's comment which says that its values are the sink's and not the application's.
//!
//! A column gets it when it leaves its view. It is never removed, because it stays true if the column returns.

use crate::catalog::Column;
use crate::names::{literal, quoted};

const PREFIX: &str = "(written by mz-wasm-sink as ";

/// Splits a comment into the text before the mark, the type in it, and the text after it.
fn split(comment: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = comment.split_once(PREFIX)?;
    let (ty, after) = rest.split_once(')')?;
    Some((before, ty, after))
}

/// The type of the values that the sink has left in a column. `None` if it has no mark.
pub(crate) fn written_type(column: &Column) -> Option<&str> {
    split(column.comment.as_deref()?).map(|(_, ty, _)| ty)
}

/// The statement that marks a column. The rest of its comment stays.
pub(crate) fn statement(table: &str, column: &Column, ty: &str) -> String {
    let old = column.comment.as_deref().unwrap_or_default();
    let comment = match split(old) {
        Some((before, _, after)) => format!("{before}{PREFIX}{ty}){after}"),
        None if old.is_empty() => format!("{PREFIX}{ty})"),
        None => format!("{old} {PREFIX}{ty})"),
    };
    format!(
        "COMMENT ON COLUMN {table}.{} IS {}",
        quoted(&column.name),
        literal(&comment)
    )
}
