//! The `[sink]` table.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

/// Settings of the Redis sink.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:reads-by-key" = true))]
#[schemars(extend("mz:typed-values" = true, "mz:native-types" = ["jsonb"]))]
#[schemars(extend("mz:volatile" = true, "mz:schema-changes" = true))]
#[schemars(extend("mz:stored-settings" = ["format", "views/{view}/key", "views/{view}/format", "views/{view}/column"]))]
#[schemars(extend("mz:routing" = { "template": "views/{view}/key", "member": "views/{view}/member" }))]
pub struct Settings {
    /// The name of the Redis connection. `main` refers to `[capabilities.redis.main]`.
    #[serde(default = "default_connection")]
    pub(crate) connection: String,
    /// How a row is stored.
    #[serde(default)]
    #[schemars(extend("default" = "json"))]
    pub(crate) format: RowFormat,
    /// Expires each key this long after the sink last wrote it, such as `90s` or `24h`. By default, keys do not expire.
    /// Sets never do.
    pub(crate) ttl: Option<String>,
    /// What a snapshot does when a new key template matches existing keys that the sink did not write.
    #[serde(default)]
    #[schemars(extend("default" = "refuse"))]
    pub(crate) existing_keys: ExistingKeys,
    /// The maximum size of a row's key and value, in bytes. A larger row becomes a dead letter.
    #[serde(default = "default_max_row_bytes")]
    #[schemars(range(min = 1, max = 536_870_912))]
    pub(crate) max_row_bytes: usize,
    /// Per-view settings, by view name.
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
    /// The column that is each row's member, for the formats `set` and `zset`.
    pub member: Option<String>,
    /// The column that is each row's score, for the format `zset`: a number or a time.
    pub score: Option<String>,
    /// Overrides `ttl`.
    pub ttl: Option<String>,
    /// The column that holds the time at which each key expires. `ttl` applies to rows where it is NULL.
    pub expires_at: Option<String>,
}

/// How a row is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RowFormat {
    /// As a string that contains a JSON object. Read it with GET.
    #[default]
    Json,
    /// As a hash with one field for each column that is not NULL. Read it with HGETALL.
    Hash,
    /// As a member of a set, which the key template names. Read it with SMEMBERS.
    Set,
    /// As a member of a sorted set, which the key template names. Read it with ZRANGE.
    Zset,
}

/// What to do with keys that match a template, but that the sink has not written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ExistingKeys {
    /// Stop with an error.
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
