//! Checks that the target equals the table at the committed frontier.

use std::collections::BTreeMap;

use serde_json::Value;

type Rows = BTreeMap<Vec<Option<String>>, u64>;

/// Compares rows with live documents, in Materialize's text form. Returns the differences, one per
/// line.
#[must_use]
pub fn differences(
    columns: &[String],
    rows: &[Vec<Option<String>>],
    documents: &[Value],
) -> Vec<String> {
    let mut expected = Rows::new();
    for row in rows {
        *expected.entry(row.clone()).or_default() += 1;
    }
    let mut found = Rows::new();
    for document in documents {
        let row = columns.iter().map(|column| text(&document[column]));
        *found.entry(row.collect()).or_default() += 1;
    }
    let missing = expected
        .iter()
        .filter(|(row, n)| found.get(*row) != Some(n));
    let extra = found
        .iter()
        .filter(|(row, n)| expected.get(*row) != Some(n));
    let missing = missing.map(|(row, n)| format!("{n} times in the table: {row:?}"));
    let extra = extra.map(|(row, n)| format!("{n} times in the target: {row:?}"));
    missing.chain(extra).collect()
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::Bool(value) => Some(if *value { "t" } else { "f" }.into()),
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}
