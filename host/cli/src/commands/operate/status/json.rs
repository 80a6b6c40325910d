//! The output of `status --json`.

use std::collections::BTreeMap;

use mz_sink_admin::health::Health;
use mz_sink_admin::{LastVerification, Pause};
use serde::Serialize;
use serde_json::Value;

use crate::commands::operate::locations::Locations;

/// The status of a sink, whichever source it comes from. A value that is unknown is `null`.
#[derive(Default, Serialize)]
pub(super) struct StatusJson<'a> {
    pub(super) sink_id: &'a str,
    pub(super) summary: Value,
    pub(super) health: Option<&'a Health>,
    pub(super) pause: Option<&'a Pause>,
    /// Why the checkpoint could not be read.
    pub(super) error: Option<ReadError>,
    pub(super) frontier: Option<String>,
    pub(super) lag_ms: Option<u64>,
    pub(super) history_margin_ms: Option<i64>,
    pub(super) history_left_ms: Option<i64>,
    pub(super) unfinished_batch: Option<UnfinishedBatch>,
    pub(super) last_gap: Value,
    pub(super) epoch: Option<u64>,
    pub(super) generation: Option<u64>,
    pub(super) component: Option<&'a str>,
    pub(super) is_given_component: Option<bool>,
    pub(super) held_by_command: Option<bool>,
    pub(super) views: Option<Vec<ViewJson<'a>>>,
    pub(super) rows: Option<BTreeMap<String, u64>>,
    pub(super) dead_letters: Option<usize>,
    pub(super) is_view_missing: Option<bool>,
    pub(super) stale: Value,
    pub(super) last_verification: Option<LastVerification>,
    pub(super) state: Option<&'a Locations>,
    pub(super) worker: Option<Value>,
}

#[derive(Serialize)]
pub(super) struct ReadError {
    pub(super) code: String,
    pub(super) text: String,
}

#[derive(Serialize)]
pub(super) struct UnfinishedBatch {
    pub(super) delivered: u64,
    pub(super) rows: u64,
}

#[derive(Serialize)]
pub(super) struct ViewJson<'a> {
    pub(super) name: &'a str,
    pub(super) object: &'a str,
    pub(super) needs_snapshot: bool,
}
