//! The record of a leased sink's target in its checkpoint.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// How a leased sink treats rows in its target that it did not write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OtherRows {
    /// The first snapshot is refused if the target already has rows.
    Refuse,
    /// The target is shared, so the sink deletes only keys that it wrote itself.
    Keep,
    /// The target belongs to the sink alone, so the sink may delete all other rows.
    Replace,
}

/// The target that a worker has claimed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClaimedTarget {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) other_rows: Option<OtherRows>,
    /// A digest of the sink's settings and connections, which identifies the target.
    pub(crate) settings: String,
    /// The views that may have rows in the target, including any whose first snapshot is
    /// unfinished.
    pub(crate) views: BTreeSet<String>,
}
