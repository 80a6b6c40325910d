//! A change with its previous row, for sinks that declare `mz:previous-rows`.

use serde::Deserialize;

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
        struct Appended {
            #[serde(rename = "mz_kind")]
            kind: Kind,
            #[serde(rename = "mz_before")]
            before: Option<String>,
            #[serde(rename = "mz_changed")]
            changed: Option<String>,
        }
        // The values that follow are strings, in which every quote is escaped.
        let (own, appended) = row.split_at(row.rfind(r#""mz_kind":"#)?);
        let appended: Appended = serde_json::from_str(&format!("{{{appended}")).ok()?;
        let changed = appended.changed.as_deref().map(serde_json::from_str);
        Some(Self {
            kind: appended.kind,
            row: format!("{}}}", own.trim_end_matches(',')),
            before: appended.before,
            changed: changed.transpose().ok()?,
        })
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
