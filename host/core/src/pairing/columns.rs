//! The columns that pairing adds to a view.

use std::collections::BTreeMap;

use crate::types::{Column, ColumnType, View};

/// The name, type and nullability of each column that pairing appends to a view.
pub(super) const COLUMNS: [(&str, ColumnType, bool); 3] = [
    ("mz_kind", ColumnType::Text, false),
    ("mz_before", ColumnType::Json, true),
    ("mz_changed", ColumnType::Json, true),
];

/// The position of `mz_before` in [`COLUMNS`].
pub(crate) const BEFORE: usize = 1;

/// Returns `view` with the pairing columns appended. This is the schema for sinks that receive
/// previous rows.
pub fn extended(view: &View) -> View {
    let mut view = view.clone();
    let added = COLUMNS.map(|(name, ty, nullable)| Column {
        name: name.into(),
        ty,
        nullable,
    });
    view.columns.extend(added);
    view
}

/// Returns the first column of `view` whose name collides with a column that [`extended`] adds.
pub fn reserved_column(view: &View) -> Option<&str> {
    let mut names = view.columns.iter().map(|column| column.name.as_str());
    names.find(|name| COLUMNS.iter().any(|(reserved, ..)| reserved == name))
}

/// Returns whether a dead letter's `values` describe an update, according to their `mz_kind`
/// column.
pub fn is_update(values: &BTreeMap<String, Option<String>>) -> bool {
    let (kind, ..) = &COLUMNS[0];
    values.get(*kind).and_then(Option::as_deref) == Some("update")
}

/// Removes the columns that [`extended`] has added, and returns whether there were any.
pub fn strip(columns: &mut Vec<Column>) -> bool {
    let own = columns.len().saturating_sub(COLUMNS.len());
    let names = columns[own..].iter().map(|column| column.name.as_str());
    let is_extended = names.eq(COLUMNS.map(|(name, ..)| name));
    if is_extended {
        columns.truncate(own);
    }
    is_extended
}
