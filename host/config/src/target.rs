//! What a leased sink may assume about its target.

use mz_sink_core::other_rows::OtherRows;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::json_schema::variants;

/// What a leased sink may assume about its target.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(crate) struct TargetSection {
    /// What to do with rows that the sink has not written. Default: a first start stops if it finds any.
    #[schemars(schema_with = "variants::<OtherRows>")]
    pub(crate) other_rows: Option<OtherRows>,
}
