//! Reads the view schemas that a checkpoint records, for sinks that follow schema changes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::{ColumnType, View};

/// The schema of a view's rows in the target, as the checkpoint records it.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct StoredView {
    /// The name of the view.
    pub name: String,
    /// The fully qualified name of the view's object in Materialize.
    #[serde(default)]
    pub object: String,
    /// The names of the key columns.
    pub key: Vec<String>,
    /// How many columns at the end of `key` the host has added because of `mz:routing`.
    #[serde(default)]
    pub joined: usize,
    /// The name and the SQL type of each column.
    pub columns: Vec<(String, String)>,
    /// Whether a pending snapshot will replace the view's stored rows.
    #[serde(default)]
    pub needs_snapshot: bool,
    /// Digests of the settings that the last worker used, keyed by path in `mz:stored-settings`.
    /// Paths without a value are omitted. To compute a digest, the host removes everything outside
    /// the path from the settings, encodes the rest as canonical JSON, and takes the first 16 hex
    /// digits of its SHA-256. `None` if the checkpoint has no digests. If `needs_snapshot` is set,
    /// the stored rows may have been written with other settings.
    #[serde(skip)]
    pub setting_digests: Option<BTreeMap<String, String>>,
}

impl StoredView {
    /// Returns the views of a checkpoint, or an empty list if the checkpoint is missing or damaged.
    #[must_use]
    pub fn all(checkpoint: Option<&str>) -> Vec<Self> {
        #[derive(Default, Deserialize)]
        struct Checkpoint {
            nonce: String,
            frontier: Option<String>,
            views: Vec<StoredView>,
        }
        let Checkpoint {
            nonce,
            frontier,
            mut views,
        } = serde_json::from_str(checkpoint.unwrap_or_default()).unwrap_or_default();
        for view in &mut views {
            view.needs_snapshot |= frontier.is_none();
        }
        if let Some((_, annotations)) = nonce.split_once(' ')
            && let Ok(annotations) = serde_json::from_str::<Value>(annotations)
            && annotations["paths"].is_string()
        {
            for view in &mut views {
                let digests = BTreeMap::deserialize(&annotations["settings"][&view.name]);
                view.setting_digests = Some(digests.unwrap_or_default());
            }
        }
        views
    }

    /// Returns the view named `name` in a checkpoint.
    #[must_use]
    pub fn find(checkpoint: Option<&str>, name: &str) -> Option<Self> {
        Self::all(checkpoint)
            .into_iter()
            .find(|view| view.name == name)
    }

    /// Returns the views that are in the checkpoint `expected` but not in the checkpoint `next`. A
    /// write with these two checkpoints removes those views from the sink.
    #[must_use]
    pub fn removed(expected: Option<&str>, next: &str) -> Vec<Self> {
        let mut views = Self::all(expected);
        let kept = Self::all(Some(next));
        views.retain(|view| !kept.is_empty() && kept.iter().all(|kept| kept.name != view.name));
        views
    }

    /// Returns whether the setting at `path`, an entry of `mz:stored-settings`, had a value when
    /// the view's rows were written. Returns `None` if this is unknown.
    #[must_use]
    pub fn had_setting(&self, path: &str) -> Option<bool> {
        let digests = self.setting_digests.as_ref()?;
        (!self.needs_snapshot).then(|| digests.contains_key(path))
    }

    /// Returns whether rows of `view` can be added to the stored rows without a snapshot.
    #[must_use]
    pub fn is_current(&self, view: &View) -> bool {
        !self.needs_snapshot
            && self.has_key_of(view)
            && self.columns.len() == view.columns.len()
            && view
                .columns
                .iter()
                .all(|column| match self.column_type(&column.name) {
                    Some(ColumnType::Numeric(_)) => matches!(column.ty, ColumnType::Numeric(_)),
                    stored => stored.as_ref() == Some(&column.ty),
                })
    }

    /// Returns whether `view` has the same key columns as the stored view.
    #[must_use]
    pub fn has_key_of(&self, view: &View) -> bool {
        view.key
            .iter()
            .map(|at| &view.columns[*at].name)
            .eq(&self.key)
    }

    /// Returns the stored type of a column. The scale of a numeric column is not stored.
    #[must_use]
    pub fn column_type(&self, column: &str) -> Option<ColumnType> {
        let (_, ty) = self.columns.iter().find(|(name, _)| name == column)?;
        let other = || ColumnType::Other(crate::text::catalog_name(ty));
        Some(ColumnType::from_catalog_name(ty).unwrap_or_else(other))
    }
}
