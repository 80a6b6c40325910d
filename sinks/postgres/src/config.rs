//! The sink's configuration, as an operator writes it.

use std::collections::BTreeMap;

use mz_sink_guest::embeddings::Transform;
use mz_sink_guest::row_loss::OnRejectedSnapshot;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings that only a snapshot applies to a table.
pub(crate) const TABLE_NAME: &str = "tables/{view}/name";
pub(crate) const RENAME: &str = "tables/{view}/rename/{column}";
const TYPES: &str = "tables/{view}/types/{column}";

/// The settings that determine how rows are stored.
const STORED_SETTINGS: [&str; 8] = [
    TABLE_NAME,
    RENAME,
    TYPES,
    "transforms/*/attribute",
    "transforms/*/sources",
    "transforms/*/model",
    "transforms/*/dimensions",
    "transforms/*/element",
];

/// Configuration of the PostgreSQL sink.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:reads-by-key" = true))]
#[schemars(extend("mz:typed-values" = true))]
#[schemars(extend("mz:native-types" = [
    "array", "bytea", "jsonb", "timestamp with time zone", "timestamp without time zone"
]))]
#[schemars(extend("mz:key-violations" = true, "mz:schema-changes" = true))]
#[schemars(extend("mz:stored-settings" = STORED_SETTINGS))]
#[schemars(extend("mz:embeddings" = "transforms", "mz:prepares-repairs" = true))]
#[schemars(extend("mz:keeps-deleted-rows" = "soft_delete_column"))]
#[schemars(extend("mz:history" = "tables/{view}/history"))]
#[schemars(extend("mz:optional-capabilities" = ["http"]))]
#[non_exhaustive]
pub struct Settings {
    /// The name of the connection: `main` refers to `[postgres.main]` in the configuration.
    #[serde(default = "default_connection")]
    pub connection: String,
    /// The schema that holds the sink's tables. It must exist.
    #[serde(default = "default_schema")]
    pub schema: String,
    /// Table settings, by view name. By default, a table has the name of its view.
    #[serde(default)]
    pub tables: BTreeMap<String, TableSettings>,
    /// What to do at the first start with a table that has rows or belongs to another sink.
    #[serde(default)]
    pub on_existing: OnExisting,
    /// What to do with a row that the database refuses because of a constraint, a trigger or a value
    /// that does not fit.
    #[serde(default)]
    pub on_violation: OnViolation,
    /// What to do with the character U+0000, which PostgreSQL cannot store in text.
    #[serde(default)]
    pub on_nul: OnNul,
    /// What to do with a column that was removed from its view.
    #[serde(default)]
    pub on_removed_column: OnRemovedColumn,
    /// What to do with a snapshot whose rejected rows would take over a tenth of a table's rows from readers.
    #[serde(default)]
    pub on_rejected_snapshot: OnRejectedSnapshot,
    /// A timestamp column, such as `deleted_at`. A row that leaves its view is then not deleted, and gets
    /// the time in this column. The sink adds the column to its tables.
    #[serde(default)]
    pub soft_delete_column: Option<String>,
    /// How long a schema change waits for its table's lock before it is retried, in milliseconds.
    /// Readers queue behind it meanwhile.
    #[serde(default = "default_lock_timeout_ms")]
    #[schemars(range(min = 1, max = 3600000))]
    pub lock_timeout_ms: u32,
    /// The table that stores checkpoints, in the same schema. Several sinks can share it.
    #[serde(default = "default_checkpoint_table")]
    pub checkpoint_table: String,
    /// Vectors that an embeddings service computes from columns.
    #[serde(default)]
    pub transforms: Vec<Transform>,
}

impl Settings {
    /// The settings of a view's table, or the defaults.
    pub(crate) fn table(&self, view: &str) -> TableSettings {
        self.tables.get(view).cloned().unwrap_or_default()
    }
}

/// The table of a view.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TableSettings {
    /// The table's name. Defaults to the name of the view.
    pub name: Option<String>,
    /// Maps view columns to table columns: `{ id = "order_id" }`.
    #[serde(default)]
    pub rename: BTreeMap<String, String>,
    /// Column types that replace the defaults, by the name of the
    /// column in the view: `{ embedding = "vector(384)" }`.
    #[serde(default)]
    pub types: BTreeMap<String, String>,
    /// Makes the table keep every version of a row, instead of the current one.
    pub history: Option<History>,
}

/// How a table keeps the versions of its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum History {
    /// A row for each version, with `valid_from` and `valid_to`.
    Scd2,
    /// A row for each change, with `mz_op` and `mz_time`.
    Log,
}

/// What to do at the first start with a table that has rows or belongs to another sink.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnExisting {
    /// Stop.
    #[default]
    Refuse,
    /// Replace the rows with those of the view. Another sink that writes the table stops.
    Replace,
}

/// What to do with a row that the database refuses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnViolation {
    /// Stop.
    #[default]
    Stop,
    /// Write all other rows. The row becomes a dead letter. An older row of its key is deleted,
    /// unless a foreign key refers to the table or the table has columns that the sink does not write.
    Reject,
}

/// What to do with the character U+0000.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OnNul {
    /// The row becomes a dead letter. An older row of its key is deleted,
    /// unless a foreign key refers to the table or the table has columns that the sink does not write.
    #[default]
    Reject,
    /// Store U+FFFD in its place. A row with U+0000 in its key is still rejected.
    Replace,
}

/// What to do with a column that was removed from its view.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum OnRemovedColumn {
    /// Make it nullable, and set it to NULL in the sink's rows that are not marked as deleted.
    #[default]
    Clear,
    /// Keep it with its last values, and make it nullable.
    Keep,
    /// Drop it.
    Drop,
}

fn default_lock_timeout_ms() -> u32 {
    5_000
}

pub(crate) fn default_connection() -> String {
    "main".into()
}

pub(crate) fn default_schema() -> String {
    "public".into()
}

pub(crate) fn default_checkpoint_table() -> String {
    "mz_wasm_sink".into()
}
