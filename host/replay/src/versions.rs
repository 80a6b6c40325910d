//! Replays the rejected versions of [a history](View::keeps_history), each with its own timestamp.

use std::collections::BTreeMap;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::keys;
use mz_sink_core::types::{ColumnType, Envelope, View};

use super::{Replayed, Stays, kept};

/// Removes the versions from `letters`, which belong to the view at `index`, and returns them in their
/// original order. Returns `None` if there are none.
pub(crate) fn take(
    letters: &mut Vec<Entry>,
    sink_id: &str,
    index: u32,
    view: &View,
) -> Option<Replayed> {
    let mut versions = Vec::from_iter(letters.extract_if(.., |letter| letter.version));
    if versions.is_empty() {
        return None;
    }
    versions.sort_by_key(|version| (version.change.time, version.change.ordinal));
    let mut rows = Chunk::new(index, view.columns.iter().map(|column| &column.ty));
    let mut stays = BTreeMap::new();
    let mut stands_for = BTreeMap::<_, Vec<_>>::new();
    for version in &mut versions {
        if let Err(why) = push(&mut rows, view, version) {
            stays.insert(version.id.clone(), why);
            continue;
        }
        let id = keys::idempotency_key(sink_id, view, &rows, rows.rows() - 1, false);
        stands_for.entry(id).or_default().push(version.id.clone());
    }
    let mut replayed = Replayed::new(index, versions, vec![rows], stays);
    replayed.stands_for = stands_for;
    Some(replayed)
}

/// Appends a version to `rows`. A column that the view has gained since is NULL, as in the stored versions.
fn push(rows: &mut Chunk, view: &View, version: &mut Entry) -> Result<(), Stays> {
    // An old row must not replace the current one in a target that has only those.
    if !view.keeps_history || kept::key(view, version).is_none() {
        return Err(Stays::OtherColumns);
    }
    let values = version.text.get_or_insert_default();
    // The dead letter has the only copy of a value whose column has left the view.
    let is_in_view = |name: &String| view.columns.iter().any(|column| column.name == *name);
    if (values.iter()).any(|(name, value)| value.is_some() && !is_in_view(name)) {
        return Err(Stays::OtherColumns);
    }
    for column in &view.columns {
        let value = values.entry(column.name.clone()).or_default();
        // Of all widened types, only a date has another text than its wider type.
        if let Some(date) = value
            && column.ty == ColumnType::Timestamp
            && !date.contains(':')
        {
            date.insert_str(date.find(' ').unwrap_or(date.len()), " 00:00:00");
        }
    }
    kept::push_change(rows, view, Envelope::Upsert, version)
}
