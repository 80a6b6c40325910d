//! Statements for the key watch, which detects keys that several rows share and looks up their
//! rows.

use super::{LiveSubscribe, identifier, identifiers, in_buckets, literal, subscribe_live};
use crate::catalog::Object;
use crate::duplicates::may_be_rounded;
use crate::types::{Timestamp, View};

/// Returns the statements that subscribe to the keys that occur in several rows of `relation`.
pub fn subscribe_duplicates(relation: &str, key: &[String], as_of: Timestamp) -> [String; 2] {
    let key = identifiers(key, ", ");
    subscribe_to(&select_groups(&key, relation, &key), as_of)
}

/// Like [`subscribe_duplicates`], but keys with the same text form count as equal, as they do in a
/// target.
///
/// If columns have [joined](View::joined) the key, a last column is 0 for such a key. It is 1 for a duplicate
/// of the view's own key, which has NULL in the joined columns.
pub(crate) fn subscribe_duplicated_texts(
    object: &Object,
    view: &View,
    as_of: Timestamp,
) -> [String; 2] {
    let expression = |at: &usize| {
        let column = &view.columns[*at];
        let cast = may_be_rounded(&column.ty).then_some("::text");
        identifier(&column.name) + cast.unwrap_or_default()
    };
    let list = |columns: &[usize]| Vec::from_iter(columns.iter().map(expression)).join(", ");
    let names = view.key_names();
    let relation = object.relation(&names);
    let key = list(&view.key);
    let own_columns = view.key.len().saturating_sub(view.joined);
    if view.joined == 0 {
        return subscribe_to(&select_groups(&key, &relation, &key), as_of);
    }
    let own_key = list(&view.key[..own_columns]);
    let mut values = own_key.clone();
    for name in &names[own_columns..] {
        let column = object
            .columns
            .iter()
            .find(|(column, _)| column.name == *name);
        let ty = column.map_or("text", |(_, ty)| ty);
        values += &format!(", CAST(NULL AS {ty})");
    }
    let in_destinations = select_groups(&format!("{key}, 0"), &relation, &key);
    let in_view = select_groups(&format!("{values}, 1"), &relation, &own_key);
    subscribe_to(&format!("{in_destinations} UNION ALL {in_view}"), as_of)
}

/// Returns a relation with the keys that occur in several rows of `relation`.
pub(crate) fn duplicated_keys(relation: &str, key: &[String]) -> String {
    let key = identifiers(key, ", ");
    format!("({})", select_groups(&key, relation, &key))
}

fn select_groups(values: &str, from: &str, key: &str) -> String {
    format!("SELECT {values} FROM {from} GROUP BY {key} HAVING count(*) > 1")
}

fn subscribe_to(query: &str, as_of: Timestamp) -> [String; 2] {
    subscribe_live(&LiveSubscribe {
        of: format!("({query})"),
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
