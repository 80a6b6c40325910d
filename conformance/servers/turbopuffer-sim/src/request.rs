//! The body of a write, as the client sends it.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value as Json;

use crate::error::{Refusal, Result};
use crate::schema::DistanceMetric;
use crate::settings::{Encryption, Sharding};
use crate::table::{Columns, Rows, Sent};
use crate::value::Value;

/// The body of a write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WriteRequest {
    pub(crate) upsert_rows: Option<Rows>,
    pub(crate) upsert_columns: Option<Columns>,
    pub(crate) patch_rows: Option<Rows>,
    pub(crate) patch_columns: Option<Columns>,
    pub(crate) deletes: Option<Vec<Value>>,
    pub(crate) upsert_condition: Option<Json>,
    pub(crate) patch_condition: Option<Json>,
    pub(crate) delete_condition: Option<Json>,
    pub(crate) delete_by_filter: Option<Json>,
    #[serde(default)]
    pub(crate) delete_by_filter_allow_partial: bool,
    pub(crate) patch_by_filter: Option<PatchByFilter>,
    #[serde(default)]
    pub(crate) patch_by_filter_allow_partial: bool,
    pub(crate) schema: Option<BTreeMap<String, Json>>,
    pub(crate) distance_metric: Option<DistanceMetric>,
    pub(crate) create_namespace: Option<bool>,
    #[serde(default)]
    pub(crate) return_affected_ids: bool,
    disable_backpressure: Option<bool>,
    pub(crate) encryption: Option<Encryption>,
    copy_from_namespace: Option<Sent>,
    branch_from_namespace: Option<Sent>,
    pub(crate) sharding: Option<Sharding>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PatchByFilter {
    pub(crate) filters: Json,
    pub(crate) patch: BTreeMap<String, Value>,
}

impl WriteRequest {
    /// Rejects features that the emulator does not have.
    pub(crate) fn is_supported(&self) -> Result<()> {
        for (sent, what) in [
            (&self.copy_from_namespace, "copy_from_namespace"),
            (&self.branch_from_namespace, "branch_from_namespace"),
        ] {
            if sent.is_some() {
                return Err(Refusal::unsupported(what));
            }
        }
        Ok(())
    }

    /// Only unconditional upserts and deletes can disable backpressure.
    pub(crate) fn ignores_backlog(&self) -> bool {
        self.disable_backpressure == Some(true)
            && self.upsert_condition.is_none()
            && self.delete_condition.is_none()
            && self.delete_by_filter.is_none()
            && self.patch_by_filter.is_none()
            && self.patch_rows.is_none()
            && self.patch_columns.is_none()
    }

    /// Whether this request may create the namespace.
    pub(crate) fn creates_namespace(&self) -> Result<bool> {
        let rows = self.upsert_rows.iter().map(|rows| rows.0.ids.len());
        let columns = self
            .upsert_columns
            .iter()
            .map(|columns| columns.0.ids.len());
        let writes_documents = rows.chain(columns).sum::<usize>() > 0;
        match self.create_namespace {
            Some(false) => Ok(false),
            None => Ok(writes_documents),
            Some(true) => {
                let declares_id = self.schema.as_ref().is_some_and(|s| s.contains_key("id"));
                if !writes_documents && !declares_id {
                    return Err(Refusal::bad(
                        "creating an empty namespace requires the type of `id` in schema",
                    ));
                }
                Ok(true)
            }
        }
    }
}
