//! Statements for the key watch, which detects keys that several rows share and looks up their
//! rows.

use super::{LiveSubscribe, identifier, identifiers, in_buckets, literal, subscribe_live};
use crate::duplicates::may_be_rounded;
use crate::types::{Timestamp, View};

/// Returns the statements that subscribe to the keys that occur in several rows of `relation`.
pub fn subscribe_duplicates(relation: &str, key: &[String], as_of: Timestamp) -> [String; 2] {
    subscribe_groups(relation, &identifiers(key, ", "), as_of)
}

/// Like [`subscribe_duplicates`], but keys with the same text form count as equal, as they do in a
/// target.
pub(crate) fn subscribe_duplicated_texts(
    relation: &str,
    view: &View,
    as_of: Timestamp,
) -> [String; 2] {
    let expression = |at: &usize| {
        let column = &view.columns[*at];
        let cast = may_be_rounded(&column.ty).then_some("::text");
        identifier(&column.name) + cast.unwrap_or_default()
    };
    let key: Vec<_> = view.key.iter().map(expression).collect();
    subscribe_groups(relation, &key.join(", "), as_of)
}

fn subscribe_groups(relation: &str, key: &str, as_of: Timestamp) -> [String; 2] {
    subscribe_live(&LiveSubscribe {
        of: format!("(SELECT {key} FROM {relation} GROUP BY {key} HAVING count(*) > 1)"),
        key: &[],
        with_snapshot: true,
        as_of: Some(as_of),
        up_to: None,
    })
}

/// Returns a query for the rows whose `columns` equal one of `keys`, which are in text form.
pub fn rows_by_key(
    relation: &str,
    columns: &[String],
    keys: &[Vec<Option<String>>],
    as_of: Timestamp,
) -> String {
    let filter = has_key(columns, keys);
    format!("SELECT * FROM {relation} WHERE {filter} AS OF {as_of}")
}

/// Returns a predicate that is true if `columns` equal one of `keys`.
pub fn has_key(columns: &[String], keys: &[Vec<Option<String>>]) -> String {
    let equals = |(column, value): (&String, &Option<String>)| match value {
        None => format!("{} IS NULL", identifier(column)),
        // The wire protocol cannot carry NUL in a statement.
        Some(value) if value.contains('\0') => {
            let escaped = value.replace('\\', "\\\\").replace('\0', "\\u0000");
            format!("{} = E{}", identifier(column), literal(&escaped))
        }
        Some(value) => format!("{} = {}", identifier(column), literal(value)),
    };
    let condition = |key: &Vec<Option<String>>| {
        let terms: Vec<_> = columns.iter().zip(key).map(equals).collect();
        format!("({})", terms.join(" AND "))
    };
    let conditions: Vec<_> = keys.iter().map(condition).collect();
    conditions.join(" OR ")
}

/// Returns a query for the rows whose key hashes to a bucket that is set in `bitmap`.
pub(crate) fn rows_by_bucket(
    relation: &str,
    view: &View,
    bitmap: &[u8],
    as_of: Timestamp,
) -> String {
    let filter = in_buckets(view, bitmap);
    format!("SELECT * FROM {relation} WHERE {filter} AS OF {as_of}")
}
