//! Which table and columns a view in a checkpoint was written to.
//!
//! A checkpoint has only digests of the settings, so a name can be confirmed but not read.

use std::collections::BTreeMap;

use mz_sink_guest::StoredView;
use mz_sink_guest::convergent::digest;
use serde_json::{Value, json};

use crate::config::{RENAME, TABLE_NAME};

/// The digest that the host records for one setting in `[sink.tables.VIEW]`.
fn setting_digest(view: &str, setting: &str, value: &Value) -> String {
    digest(&json!({ "tables": { view: { setting: value } } }).to_string())[..16].to_owned()
}

/// Whether the view was written to this table. `None` if its checkpoint has no digests.
pub(crate) fn had_table(view: &StoredView, table: &str) -> Option<bool> {
    Some(match view.setting_digests.as_ref()?.get(TABLE_NAME) {
        Some(stored) => *stored == setting_digest(&view.name, "name", &json!(table)),
        None => view.name == table,
    })
}

/// The `rename` that the view was written with, given the `current` one and the table's `unwritten`
/// columns. `None` if it differs in more than first renames and one other entry.
pub(crate) fn rename(
    view: &StoredView,
    current: &BTreeMap<String, String>,
    unwritten: &[&String],
) -> Option<BTreeMap<String, String>> {
    let mut current = current.clone();
    current.retain(|column, _| view.column_type(column).is_some());
    let Some(digests) = &view.setting_digests else {
        return Some(current);
    };
    let Some(stored) = digests.get(RENAME) else {
        return Some(BTreeMap::new());
    };
    let is_stored =
        |rename: &BTreeMap<_, _>| *stored == setting_digest(&view.name, "rename", &json!(rename));
    let mut applied = current.clone();
    applied.retain(|column, _| !unwritten.contains(&column));
    for base in [current, applied] {
        if is_stored(&base) {
            return Some(base);
        }
        for (column, _) in &view.columns {
            for name in unwritten {
                let mut candidate = base.clone();
                candidate.insert(column.clone(), (*name).clone());
                if is_stored(&candidate) {
                    return Some(candidate);
                }
            }
        }
    }
    None
}
