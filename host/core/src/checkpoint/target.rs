//! The record of a leased sink's target in its checkpoint.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What a leased sink does with rows that it has not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OtherRows {
    /// A first snapshot stops if the target has rows.
    Refuse,
    /// The target is shared, so the sink deletes only keys that it has put.
    Keep,
    /// The target belongs to the sink alone.
    Replace,
}

/// The target that a worker has claimed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClaimedTarget {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) other_rows: Option<OtherRows>,
    /// A digest of the settings that may locate the target.
    pub(crate) settings: String,
    /// The views that may have rows there. This includes a view whose first snapshot is unfinished.
    pub(crate) views: BTreeSet<String>,
}
