//! A change with its previous row, for sinks that declare `mz:previous-rows`.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error::PullError;
use crate::view::View;

/// The columns that the host appends to each view, in order.
const COLUMNS: [&str; 3] = ["mz_kind", "mz_before", "mz_changed"];

/// The kind of change that a row represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Kind {
    /// The row was added.
    Insert,
    /// The row replaced another row with the same key.
    Update,
    /// The row was removed.
    Delete,
    /// The row is part of a snapshot, so its previous value is unknown.
    Snapshot,
    /// The kind is unknown, because the row is a dead letter from before the sink declared
    /// `mz:previous-rows`.
    #[serde(other)]
    Unknown,
}

impl Kind {
    /// Returns the kind's name as it appears in events.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Snapshot => "snapshot",
            Self::Unknown => "unknown",
        }
    }
}

/// A change with its previous row. Rows are JSON objects, as in
/// [`JsonRow::row`](crate::JsonRow::row).
#[derive(Clone)]
#[non_exhaustive]
pub struct Transition {
    /// The kind of change.
    pub kind: Kind,
    /// The new row, or the removed row of a delete, without the columns that the host appends.
    pub row: String,
    /// The previous row of an update or a delete.
    pub before: Option<String>,
    /// The names of the columns that an update has changed.
    pub changed: Option<Vec<String>>,
}

impl Transition {
    /// Creates a transition without a previous row.
    pub fn new(kind: Kind, row: String) -> Self {
        Self {
            kind,
            row,
            before: None,
            changed: None,
        }
    }

    /// Parses a row's JSON, separating the view's own columns from the columns that the host has
    /// appended.
    ///
    /// # Errors
    /// Returns [`PullError::Malformed`] if the row does not end with the host's columns.
    pub fn parse(row: &str) -> Result<Self, PullError> {
        Self::split(row).ok_or_else(|| {
            PullError::Malformed("a row lacks the columns of mz:previous-rows".into())
        })
    }

    fn split(row: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Appended<'a> {
            #[serde(borrow, rename = "mz_kind")]
            kind: &'a RawValue,
            #[serde(borrow, rename = "mz_before")]
            before: Option<&'a RawValue>,
            #[serde(borrow, rename = "mz_changed")]
            changed: Option<&'a RawValue>,
        }
        let appended: Appended = serde_json::from_str(row).ok()?;
        // Locate `mz_kind` by the address of its parsed value. A text search could match a nested
        // member with the same name.
        let kind = appended.kind.get();
        let head = row.get(..kind.as_ptr().addr() - row.as_ptr().addr())?;
        let (own, _) = head.rsplit_once(r#""mz_kind":"#)?;
        let changed = appended
            .changed
            .map(|json| serde_json::from_str(&unquoted(json)?));
        Some(Self {
            kind: serde_json::from_str(kind).ok()?,
            row: format!("{}}}", own.trim_end_matches(',')),
            before: appended.before.map(unquoted).transpose().ok()?,
            changed: changed.transpose().ok()?,
        })
    }
}

/// Returns the JSON text of a column that the host has appended. With typed values, the column
/// holds the JSON directly. Otherwise it holds a JSON string, which is unquoted here.
fn unquoted(json: &RawValue) -> serde_json::Result<String> {
    if json.get().starts_with('"') {
        serde_json::from_str(json.get())
    } else {
        Ok(json.get().into())
    }
}

/// Returns the view without the columns that the host has appended, or `None` if it lacks them.
pub(crate) fn own_columns(view: &View) -> Option<View> {
    let (own, appended) = view.columns.split_last_chunk::<3>()?;
    let names = appended.iter().map(|column| column.name.as_str());
    names.eq(COLUMNS).then(|| View {
        columns: own.to_vec(),
        ..view.clone()
    })
}
