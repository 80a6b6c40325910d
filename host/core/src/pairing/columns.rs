//! The columns that pairing adds to a view.

use std::collections::BTreeMap;

use crate::types::{Column, ColumnType, View};

/// The columns that follow those of the view: name, type, and whether they are nullable.
pub(super) const COLUMNS: [(&str, ColumnType, bool); 3] = [
    ("mz_kind", ColumnType::Text, false),
    ("mz_before", ColumnType::Json, true),
    ("mz_changed", ColumnType::Json, true),
];

/// The position of `mz_before` in [`COLUMNS`].
pub(crate) const BEFORE: usize = 1;

/// The view as a sink sees it.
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

/// The first column whose name [`extended`] needs for itself.
pub fn reserved_column(view: &View) -> Option<&str> {
    let mut names = view.columns.iter().map(|column| column.name.as_str());
    names.find(|name| COLUMNS.iter().any(|(reserved, ..)| reserved == name))
}

/// Whether the values of a dead letter are those of an update.
pub fn is_update(values: &BTreeMap<String, Option<String>>) -> bool {
    let (kind, ..) = &COLUMNS[0];
    values.get(*kind).and_then(Option::as_deref) == Some("update")
}

/// Removes the columns that [`extended`] has added, and returns whether there were any.
pub(crate) fn strip(columns: &mut Vec<Column>) -> bool {
    let own = columns.len().saturating_sub(COLUMNS.len());
    let names = columns[own..].iter().map(|column| column.name.as_str());
    let is_extended = names.eq(COLUMNS.map(|(name, ..)| name));
    if is_extended {
        columns.truncate(own);
    }
    is_extended
}
