//! What the checkpoint says about the views in the target, for sinks that follow schema changes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::{ColumnType, View};

/// A view as the target holds it.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct StoredView {
    /// The name of the view.
    pub name: String,
    /// The full name of its object in Materialize.
    #[serde(default)]
    pub object: String,
    /// The names of the key columns.
    pub key: Vec<String>,
    /// The name and the SQL type of each column.
    pub columns: Vec<(String, String)>,
    /// Whether a snapshot will replace its rows.
    #[serde(default)]
    pub needs_snapshot: bool,
    /// For each path in `mz:stored-settings` that had a value for the last worker, its digest: the first 16
    /// hex digits of the SHA-256 of the settings as canonical JSON, reduced to that path. `None` if the
    /// checkpoint has no digests. With `needs_snapshot`, they need not be those of the stored rows.
    #[serde(skip)]
    pub setting_digests: Option<BTreeMap<String, String>>,
}

impl StoredView {
    /// The views of a checkpoint. Empty if there is none, or if it is damaged.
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

    /// The view with this name in a checkpoint.
    #[must_use]
    pub fn find(checkpoint: Option<&str>, name: &str) -> Option<Self> {
        Self::all(checkpoint)
            .into_iter()
            .find(|view| view.name == name)
    }

    /// The views that a write removes from the sink.
    #[must_use]
    pub fn removed(expected: Option<&str>, next: &str) -> Vec<Self> {
        let (mut views, kept) = (Self::all(expected), Self::all(Some(next)));
        views.retain(|view| !kept.is_empty() && kept.iter().all(|kept| kept.name != view.name));
        views
    }

    /// Whether a path in `mz:stored-settings` had a value for this view. `None` if that is unknown.
    #[must_use]
    pub fn had_setting(&self, path: &str) -> Option<bool> {
        let digests = self.setting_digests.as_ref()?;
        (!self.needs_snapshot).then(|| digests.contains_key(path))
    }

    /// Whether rows of `view` can be added to the stored ones without a snapshot.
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

    /// Whether `view` has the same key columns.
    #[must_use]
    pub fn has_key_of(&self, view: &View) -> bool {
        view.key
            .iter()
            .map(|at| &view.columns[*at].name)
            .eq(&self.key)
    }

    /// The type of a column. The scale of a numeric column is not stored.
    #[must_use]
    pub fn column_type(&self, column: &str) -> Option<ColumnType> {
        let (_, ty) = self.columns.iter().find(|(name, _)| name == column)?;
        Some(match ty.as_str() {
            "boolean" => ColumnType::Boolean,
            "smallint" => ColumnType::Int16,
            "integer" => ColumnType::Int32,
            "bigint" => ColumnType::Int64,
            "uint2" => ColumnType::Uint16,
            "uint4" | "oid" => ColumnType::Uint32,
            "uint8" => ColumnType::Uint64,
            "real" => ColumnType::Float32,
            "double precision" => ColumnType::Float64,
            "text" | "character varying" | "character" => ColumnType::Text,
            "bytea" => ColumnType::Bytes,
            "uuid" => ColumnType::Uuid,
            "jsonb" => ColumnType::Json,
            "date" => ColumnType::Date,
            "time" => ColumnType::Time,
            "timestamp without time zone" => ColumnType::Timestamp,
            "timestamp with time zone" => ColumnType::TimestampTz,
            "interval" => ColumnType::Interval,
            "mz_timestamp" => ColumnType::MzTimestamp,
            "numeric" => ColumnType::Numeric(None),
            other => ColumnType::Other(crate::text::catalog_name(other)),
        })
    }
}
