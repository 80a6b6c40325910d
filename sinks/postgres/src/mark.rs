//! Marks in SQL comments, which tell the sink's tables and columns from the application's. The rest
//! of a comment is preserved.
//!
//! A column gets its mark when it leaves its view. It is never removed, because it stays true if the column
//! returns. The column for [soft deletes](crate::soft_delete) has another mark instead, for as long as it is
//! used. A table has the [identity](crate::checkpoint::identity) of its creator and of its owner. Unlike
//! a row elsewhere, a comment follows its table through a rename or a dump, and disappears with it.

use crate::catalog::{Column, Relation};
use crate::names::{literal, quoted};

const WRITTEN: &str = "(written by mz-wasm-sink as ";
const ABANDONED: &str = "(to be cleared by mz-wasm-sink";
const CLEARED: &str = "(cleared by mz-wasm-sink";
const SOFT_DELETE: &str = "(soft deletes of mz-wasm-sink";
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

/// A comment without a mark. `None` if nothing is left.
fn without(comment: Option<&str>, prefix: &str) -> Option<String> {
    let rest = match split(comment, prefix) {
        Some((before, _, after)) => format!("{before}{after}").trim().to_owned(),
        None => comment?.to_owned(),
    };
    (!rest.is_empty()).then_some(rest)
}

/// The type of the values that the sink has left in a column. `None` if it has no mark.
pub(crate) fn written_type(column: &Column) -> Option<&str> {
    Some(split(column.comment.as_deref(), WRITTEN)?.1)
}

/// The comment of a column once it is marked.
fn as_written(column: &Column, ty: &str) -> String {
    with(column.comment.as_deref(), WRITTEN, ty)
}

/// The comment of a column once a snapshot has stopped writing it. With `is_cleared`, a row that returns
/// from a soft delete loses its value there.
pub(crate) fn as_removed(column: &Column, ty: &str, is_cleared: bool) -> String {
    let rest = without(column.comment.as_deref(), ABANDONED);
    let rest = without(rest.as_deref(), CLEARED);
    let comment = with(rest.as_deref(), WRITTEN, ty);
    if is_cleared {
        with(Some(&comment), CLEARED, "")
    } else {
        comment
    }
}

/// Whether only rows that are marked as deleted may still have the sink's values in a column.
pub(crate) fn is_cleared(column: &Column) -> bool {
    written_type(column).is_some() && split(column.comment.as_deref(), CLEARED).is_some()
}

/// Whether a change of settings has left a column behind, which the next snapshot clears.
pub(crate) fn is_abandoned(column: &Column) -> bool {
    split(column.comment.as_deref(), ABANDONED).is_some()
}

/// The statement after which a column [is abandoned](is_abandoned).
pub(crate) fn set_abandoned(table: &str, column: &Column) -> String {
    let comment = with(column.comment.as_deref(), ABANDONED, "");
    comment_on_column(table, &column.name, &comment)
}

/// The statement that marks a column.
pub(crate) fn statement(table: &str, column: &Column, ty: &str) -> String {
    comment_on_column(table, &column.name, &as_written(column, ty))
}

/// Whether a column has the mark for soft deletes. See also [`Relation::marks_deletes_in`].
pub(crate) fn is_soft_delete(column: &Column) -> bool {
    split(column.comment.as_deref(), SOFT_DELETE).is_some()
}

/// The statement that marks the column for soft deletes, which has this `comment`.
pub(crate) fn set_soft_delete(table: &str, name: &str, comment: Option<&str>) -> String {
    let rest = without(comment, WRITTEN);
    comment_on_column(table, name, &with(rest.as_deref(), SOFT_DELETE, ""))
}

/// The statement after which the column for soft deletes is like one that has left its view.
pub(crate) fn end_soft_delete(table: &str, column: &Column) -> String {
    let rest = without(column.comment.as_deref(), SOFT_DELETE);
    let comment = with(rest.as_deref(), WRITTEN, &column.ty.sql());
    comment_on_column(table, &column.name, &comment)
}

pub(crate) fn comment_on_column(table: &str, name: &str, comment: &str) -> String {
    let name = quoted(name);
    let comment = literal(comment);
    format!("COMMENT ON COLUMN {table}.{name} IS {comment}")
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
    let owned = is_claimed.then(|| with(Some(&created), OWNED, identity));
    comment_on(table, &owned.unwrap_or(created))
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
