//! Marks in SQL comments, which tell the sink's tables and columns from the application's. The rest
//! of a comment is preserved.
//!
//! A column gets its mark when it leaves its view. It is never removed, because it stays true if the column
//! returns. A table has the [identity](crate::checkpoint::identity) of its creator and of its owner. Unlike
//! a row elsewhere, a comment follows its table through a rename or a dump, and disappears with it.

use crate::catalog::{Column, Relation};
use crate::names::{literal, quoted};

const WRITTEN: &str = "(written by mz-wasm-sink as ";
const CREATED: &str = "(created by mz-wasm-sink ";
const OWNED: &str = "(owned by mz-wasm-sink ";

/// Splits a comment into the text before a mark, the value in it, and the text after it.
fn split<'a>(comment: Option<&'a str>, prefix: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = comment?.split_once(prefix)?;
    let (value, after) = rest.split_once(')')?;
    Some((before, value, after))
}

/// A comment with a mark added or replaced.
fn with(comment: Option<&str>, prefix: &str, value: &str) -> String {
    match (split(comment, prefix), comment) {
        (Some((before, _, after)), _) => format!("{before}{prefix}{value}){after}"),
        (None, Some(old)) => format!("{old} {prefix}{value})"),
        (None, None) => format!("{prefix}{value})"),
    }
}

/// The type of the values that the sink has left in a column. `None` if it has no mark.
pub(crate) fn written_type(column: &Column) -> Option<&str> {
    Some(split(column.comment.as_deref(), WRITTEN)?.1)
}

/// The statement that marks a column.
pub(crate) fn statement(table: &str, column: &Column, ty: &str) -> String {
    format!(
        "COMMENT ON COLUMN {table}.{} IS {}",
        quoted(&column.name),
        literal(&with(column.comment.as_deref(), WRITTEN, ty))
    )
}

/// The sink that created a table.
pub(crate) fn creator(found: &Relation) -> Option<&str> {
    Some(split(found.comment.as_deref(), CREATED)?.1)
}

/// The sink that has last claimed a table. It stays recorded after it is retired, so that a sink it has
/// displaced cannot resume on its rows.
pub(crate) fn owner(found: &Relation) -> Option<&str> {
    Some(split(found.comment.as_deref(), OWNED)?.1)
}

/// The statement that marks a new table. `open` does not claim one, because `check` opens the sink too.
pub(crate) fn set_creator(table: &str, identity: &str, is_claimed: bool) -> String {
    let created = with(None, CREATED, identity);
    if is_claimed {
        comment_on(table, &with(Some(&created), OWNED, identity))
    } else {
        comment_on(table, &created)
    }
}

/// The statement that keeps `retire` from dropping a table. `None` if it has no creator.
pub(crate) fn remove_creator(table: &str, found: &Relation) -> Option<String> {
    let (before, _, after) = split(found.comment.as_deref(), CREATED)?;
    Some(comment_on(table, format!("{before}{after}").trim()))
}

/// The statement that records the owner of a table.
pub(crate) fn set_owner(table: &str, found: &Relation, identity: &str) -> String {
    comment_on(table, &with(found.comment.as_deref(), OWNED, identity))
}

fn comment_on(table: &str, comment: &str) -> String {
    format!("COMMENT ON TABLE {table} IS {}", literal(comment))
}
