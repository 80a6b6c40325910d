//! Resolves the query or object of a subscription that has no checkpoint, as in `tail`.

use mz_sink_core::catalog::{LookUp, ResolvedObject};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements::{by_id, by_query};
use mz_sink_core::types::Column;
use mz_sink_driver::look_up;

use crate::materialize::Materialize;

/// The keywords that a query can begin with.
const QUERY_KEYWORDS: [&str; 5] = ["select", "with", "values", "table", "show"];

/// Returns the relation to subscribe to, and its columns if it is an object.
///
/// # Errors
/// Returns an error if the object cannot be found or read.
pub async fn resolve(
    source: &mut Materialize,
    query_or_name: &str,
    cluster: &str,
) -> Result<(String, Option<Vec<Column>>), SessionError> {
    let found = find(source, query_or_name, cluster).await?;
    Ok(relation(query_or_name, found.as_ref()))
}

/// Looks up an object, or returns `None` for a query. Fails as [`resolve`] does.
pub async fn find(
    source: &mut Materialize,
    query_or_name: &str,
    cluster: &str,
) -> Result<Option<ResolvedObject>, SessionError> {
    if is_query(query_or_name) {
        return Ok(None);
    }
    let mut look_up = LookUp::live(query_or_name)?;
    loop {
        let response = look_up::run(source, &look_up.query()).await?;
        if let Some(found) = look_up.handle(&response, cluster) {
            return Ok(Some(found?));
        }
    }
}

/// Converts the result of [`find`] to that of [`resolve`].
pub fn relation(query: &str, found: Option<&ResolvedObject>) -> (String, Option<Vec<Column>>) {
    let Some(ResolvedObject { object, .. }) = found else {
        return (by_query(query), None);
    };
    let columns = object.columns.iter().map(|(column, _)| column.clone());
    (
        by_id(&object.id, &object.full_name),
        Some(columns.collect()),
    )
}

/// Returns whether `text` is a query rather than the name of an object.
pub fn is_query(text: &str) -> bool {
    let text = text.trim_start();
    let word = text
        .split(|c: char| !c.is_alphanumeric() && c != '_')
        .next();
    let word = word.unwrap_or_default().to_ascii_lowercase();
    // A keyword with nothing after it, such as `values`, is the name of an object.
    let is_alone = text.len() == word.len();
    text.starts_with('(') || (!is_alone && QUERY_KEYWORDS.contains(&word.as_str()))
}

#[cfg(test)]
mod tests {
    use super::is_query;

    #[test]
    fn a_query_is_distinguished_from_a_name() {
        for query in [
            "SELECT 1",
            " select *\nfrom t",
            "(SELECT 1)",
            "VALUES (1)",
            "with a as (select 1) select 2",
            "TABLE t",
        ] {
            assert!(is_query(query), "{query}");
        }
        for name in [
            "t",
            "public.t",
            "selected",
            "show_times",
            "table1",
            "\"select\"",
            "values",
            "db.schema.\"T 1\"",
        ] {
            assert!(!is_query(name), "{name}");
        }
    }
}
