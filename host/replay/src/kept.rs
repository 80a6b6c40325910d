//! Rebuilds rows from the text values that dead letters store.

use std::collections::BTreeMap;

use mz_sink_compare::normal_key;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Change, Entry};
use mz_sink_core::decode::Decoder;
use mz_sink_core::keys;
use mz_sink_core::types::{Envelope, Timestamp, View};

use super::Stays;

/// The category of the synthetic dead letters that [`wrong_row`] creates.
pub(super) const WRONG: &str = "wrong";

/// Creates a synthetic dead letter for a target row that differs from the view, so that a replay
/// rewrites that row. `key` maps the names of the key columns to their text values. Returns `None`
/// if `key` does not match the view's key columns.
pub fn wrong_row(
    sink_id: &str,
    view: &View,
    key: BTreeMap<String, Option<String>>,
) -> Option<Entry> {
    let mut rows = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
    push(&mut rows, view, Envelope::Upsert, &key, 0, "delete").ok()?;
    let name = keys::correlation_key(sink_id, view, &rows, 0);
    Some(wrong_entry(sink_id, &view.name, name, key))
}

/// Creates the [`wrong_row`] whose correlation key is `name`.
pub(super) fn wrong_entry(
    sink_id: &str,
    view: &str,
    name: String,
    key: BTreeMap<String, Option<String>>,
) -> Entry {
    Entry {
        id: name.clone(),
        sink_id: sink_id.into(),
        view: view.into(),
        key: name,
        category: WRONG.into(),
        message: "the row in the target is not that of the view".into(),
        change: Change {
            time: 0,
            ordinal: 0,
            op: "delete".into(),
            count: 1,
        },
        snapshot: false,
        event: false,
        version: false,
        displaced: false,
        text: Some(key),
        line: String::new(),
        position: 0,
    }
}

/// Returns the normalized key of `entry` if it is a [`wrong_row`] marked as a put, which means that
/// the view has the row. Returns `None` for other dead letters, and for keys that normalization
/// cannot change.
pub(super) fn inexact_key(view: &View, entry: &Entry) -> Option<Vec<Option<String>>> {
    let is_put = entry.category == WRONG && entry.change.op == "put";
    if !is_put {
        return None;
    }
    normal_key(view, key(view, entry)?)
}

/// Returns whether a dead letter holds a whole row, as opposed to a delete or a [`wrong_row`].
pub(super) fn has_row(entry: &Entry) -> bool {
    entry.change.op == "put" && entry.category != WRONG
}

/// Returns the values of a dead letter's key, or `None` if a key column is missing.
pub(super) fn key(view: &View, entry: &Entry) -> Option<Vec<Option<String>>> {
    let text = entry.text.as_ref()?;
    let value = |at: &usize| text.get(&view.columns[*at].name).cloned();
    view.key.iter().map(value).collect()
}

/// Appends a dead letter's change to `rows`, with its original timestamp and ordinal.
pub(super) fn push_change(
    rows: &mut Chunk,
    view: &View,
    envelope: Envelope,
    entry: &Entry,
) -> Result<(), Stays> {
    let Change {
        time,
        ordinal,
        op,
        count,
        ..
    } = &entry.change;
    let state_or_diff = match (envelope, op.as_str()) {
        (Envelope::Upsert, "put") => "upsert".into(),
        (Envelope::Upsert, _) => "delete".into(),
        (Envelope::Diff, "put") => count.to_string(),
        (Envelope::Diff, _) => format!("-{count}"),
    };
    let text = entry.text.as_ref().ok_or(Stays::NoValues)?;
    push(rows, view, envelope, text, *time, &state_or_diff)?;
    if let Some(last) = rows.ordinals.last_mut() {
        *last = u32::try_from(*ordinal).unwrap_or(u32::MAX);
    }
    Ok(())
}

/// Appends a row that is built from text values, using the same decoder as a subscription.
/// `state_or_diff` is the value of the `mz_state` (upsert) or `mz_diff` (diff) column.
pub(super) fn push(
    rows: &mut Chunk,
    view: &View,
    envelope: Envelope,
    text: &BTreeMap<String, Option<String>>,
    time: Timestamp,
    state_or_diff: &str,
) -> Result<(), Stays> {
    let change_column = match envelope {
        Envelope::Upsert => "mz_state",
        Envelope::Diff => "mz_diff",
    };
    let mut names = vec![
        "mz_timestamp".into(),
        "mz_progressed".into(),
        change_column.into(),
    ];
    let mut values = vec![
        Some(time.to_string()),
        Some("f".into()),
        Some(state_or_diff.into()),
    ];
    for (column, index) in view.columns.iter().zip(0..) {
        // An upsert delete has values only for the key columns.
        let has_value = state_or_diff != "delete" || view.key.contains(&index);
        let value = match has_value {
            true => text.get(&column.name).ok_or(Stays::OtherColumns)?.clone(),
            false => None,
        };
        names.push(column.name.clone());
        values.push(value);
    }
    let values: Vec<_> = values
        .iter()
        .map(|v| v.as_deref().map(str::as_bytes))
        .collect();
    let decoder = Decoder::new(view, envelope, &names);
    let before = rows.rows();
    let decoded = decoder.and_then(|d| d.decode(&values[..], rows));
    if decoded.is_err() {
        // Remove the partially decoded row.
        while rows.rows() > before {
            rows.pop();
        }
        return Err(Stays::OtherColumns);
    }
    Ok(())
}
