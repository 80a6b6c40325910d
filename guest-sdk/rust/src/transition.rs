//! A change with its previous row, for sinks that declare `mz:previous-rows`.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error::PullError;
use crate::view::View;

/// The columns that the host appends to each view, in order.
const COLUMNS: [&str; 3] = ["mz_kind", "mz_before", "mz_changed"];

/// What happened to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Kind {
    /// It was added.
    Insert,
    /// It replaced another row with its key.
    Update,
    /// It was removed.
    Delete,
    /// It is part of a snapshot, so what preceded it is unknown.
    Snapshot,
    /// It is a dead letter from before the sink asked for previous rows.
    #[serde(other)]
    Unknown,
}

impl Kind {
    /// Its name in events.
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

/// A change with its previous row. Rows are JSON objects, as in [`JsonRow::row`](crate::JsonRow::row).
#[derive(Clone)]
#[non_exhaustive]
pub struct Transition {
    /// What happened.
    pub kind: Kind,
    /// The view's own columns: the new row, or the removed one.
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

    /// Splits the JSON of a row into the view's own columns and those that the host has appended.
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
        // Nested values can have members with the same names, so only the parser can find the position.
        let kind = appended.kind.get();
        let head = row.get(..kind.as_ptr().addr() - row.as_ptr().addr())?;
        let (own, _) = head.rsplit_once(r#""mz_kind":"#)?;
        let changed = appended
            .changed
            .map(|it| serde_json::from_str(&unquoted(it)?));
        Some(Self {
            kind: serde_json::from_str(kind).ok()?,
            row: format!("{}}}", own.trim_end_matches(',')),
            before: appended.before.map(unquoted).transpose().ok()?,
            changed: changed.transpose().ok()?,
        })
    }
}

/// JSON that is nested in the typed form, and inside a string in the text form.
fn unquoted(json: &RawValue) -> serde_json::Result<String> {
    if json.get().starts_with('"') {
        serde_json::from_str(json.get())
    } else {
        Ok(json.get().into())
    }
}

/// The view without the columns that the host has appended; `None` if it lacks them.
pub(crate) fn own_columns(view: &View) -> Option<View> {
    let (own, appended) = view.columns.split_last_chunk::<3>()?;
    let names = appended.iter().map(|column| column.name.as_str());
    names.eq(COLUMNS).then(|| View {
        columns: own.to_vec(),
        ..view.clone()
    })
}
