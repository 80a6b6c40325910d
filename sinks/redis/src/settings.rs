//! The `[sink]` table.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

/// Settings of the Redis sink.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:volatile" = true, "mz:schema-changes" = true))]
#[schemars(extend("mz:stored-settings" = ["format", "views/{view}/key", "views/{view}/format", "views/{view}/column"]))]
pub struct Settings {
    /// The connection: `main` stands for `[capabilities.redis.main]`.
    #[serde(default = "default_connection")]
    pub(crate) connection: String,
    /// How a row is stored.
    #[serde(default)]
    #[schemars(extend("default" = "json"))]
    pub(crate) format: RowFormat,
    /// What a snapshot does if keys that the sink has not written match a new template.
    #[serde(default)]
    #[schemars(extend("default" = "refuse"))]
    pub(crate) existing_keys: ExistingKeys,
    /// A row whose key and value have more bytes becomes a dead letter.
    #[serde(default = "default_max_row_bytes")]
    #[schemars(range(min = 1, max = 536_870_912))]
    pub(crate) max_row_bytes: usize,
    /// Settings for single views, by name.
    #[serde(default)]
    pub(crate) views: BTreeMap<String, ViewSettings>,
}

/// Settings for one view.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ViewSettings {
    /// The key template, such as `user:{id}`. By default, the view's name and its key columns, joined by colons.
    pub key: Option<String>,
    /// Overrides `format`.
    pub format: Option<RowFormat>,
    /// Stores only this column, as a plain string.
    pub column: Option<String>,
}

/// How a row is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RowFormat {
    /// As a string with a JSON object, for GET.
    #[default]
    Json,
    /// As a hash with one field for each column that is not NULL, for HGETALL.
    Hash,
}

/// What to do with keys that match a template, but that the sink has not written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ExistingKeys {
    /// Stop.
    #[default]
    Refuse,
    /// Overwrite or delete them, and stop a sink that owns them.
    Replace,
}

fn default_connection() -> String {
    "main".into()
}

fn default_max_row_bytes() -> usize {
    4 << 20
}
