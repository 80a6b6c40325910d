//! The sink's configuration, as an operator writes it.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::Names;
use mz_sink_guest::embeddings::Transform;
use mz_sink_guest::row_loss::OnRejectedSnapshot;
use mz_sink_guest::wording::check_range;
pub(crate) use mz_sink_guest::wording::invalid;
use mz_sink_guest::{Error, View};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The settings that only a snapshot applies to all documents.
const STORED_SETTINGS: &[&str] = &[
    "fields/{column}",
    "rename/{column}",
    "routing",
    "settings/analysis",
    "settings/index/analysis",
    "settings/index.analysis",
];

/// Configuration of the sink for OpenSearch and Elasticsearch.
///
/// `fields`, `rename` and `routing` name columns: `"column"` in every view that has it, or
/// `"view.column"`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:reads-by-key" = true))]
#[schemars(extend("mz:typed-values" = true))]
#[schemars(extend("mz:native-types" = [
    "bytea", "jsonb", "timestamp with time zone", "timestamp without time zone"
]))]
#[schemars(extend("mz:schema-changes" = true, "mz:stored-settings" = STORED_SETTINGS))]
#[schemars(extend("mz:embeddings" = "transforms", "mz:prepares-repairs" = true))]
#[schemars(extend("mz:routing" = { "template": "index" }))]
pub struct Config {
    /// The URL of the server, such as `https://search.example.com:9200`.
    pub url: String,
    /// The alias that readers search. With several views, it is `<index>-<view>`. The sink creates it,
    /// and the indices behind it. With a column in braces, as in `orders-{month}`, each of its values
    /// gets an index under that alias, and `orders` covers them all.
    pub index: String,
    /// With a column in braces, as in `products-{tenant}`, each of its values gets an alias of that name,
    /// which shows only its rows. All rows stay in one index.
    pub alias: Option<String>,
    /// The maximum number of indices that the values of one view may have, if `index` names a column.
    #[serde(default = "default_max_indices")]
    #[schemars(range(min = 1, max = 2000))]
    pub max_indices: u32,
    /// The alias of the index with the checkpoint; `<index>-control` when absent.
    pub control_index: Option<String>,
    /// Headers of every request, such as `authorization = "Basic {{secret:opensearch}}"`. The host
    /// inserts the value of the secret.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Index settings for each view's index, such as `number_of_shards = 3`.
    #[serde(default)]
    pub settings: Map<String, Value>,
    /// Field mappings that replace the defaults, such as `{ type = "text", analyzer = "english" }`.
    #[serde(default)]
    pub fields: BTreeMap<String, Map<String, Value>>,
    /// Names of fields that replace the column names.
    #[serde(default)]
    pub rename: BTreeMap<String, String>,
    /// The column whose value routes a document to its shard. It must be in the key.
    pub routing: Option<String>,
    /// When a batch becomes visible to searches.
    #[serde(default)]
    pub refresh: Refresh,
    /// What happens to a row that the server rejects because of its values.
    #[serde(default)]
    pub refused_rows: RefusedRows,
    /// What to do with a snapshot whose rejected rows would take over a tenth of a view's documents from readers.
    #[serde(default)]
    pub on_rejected_snapshot: OnRejectedSnapshot,
    /// The maximum number of bytes in one request. A row that does not fit into a request is rejected.
    #[serde(default = "default_max_request_bytes")]
    #[schemars(range(min = 65536, max = 104857600))]
    pub max_request_bytes: u32,
    /// The maximum number of requests in flight. The sink uses fewer while the server is overloaded.
    #[serde(default = "default_requests_in_flight")]
    #[schemars(range(min = 1, max = 64))]
    pub requests_in_flight: u32,
    /// The timeout of each request, in milliseconds.
    #[serde(default = "default_timeout_ms")]
    #[schemars(range(min = 1))]
    pub timeout_ms: u32,
    /// How long an index is kept after a newer snapshot has replaced it, such as `30min`. Searches
    /// that began before may still use it during this time.
    #[serde(default = "default_retired_grace")]
    pub retired_grace: String,
    /// How long the tombstone of a deleted row is kept, such as `48h`; forever when absent. This must
    /// be longer than the longest pause of a worker: an older write could bring a deleted row back.
    pub tombstone_grace: Option<String>,
    /// Vectors that an embeddings service computes from columns.
    #[serde(default)]
    pub transforms: Vec<Transform>,
}

/// When a batch becomes visible to searches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Refresh {
    /// When it is committed: the sink refreshes the index once for each batch.
    #[default]
    Batch,
    /// When `index.refresh_interval` has passed.
    Interval,
}

/// What happens to a row that the server rejects because of its values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RefusedRows {
    /// It becomes a dead letter, and the rest is committed.
    #[default]
    Reject,
    /// The sink stops.
    Stop,
}

fn default_max_request_bytes() -> u32 {
    5 << 20
}

/// A node allows 1,000 shards by default. Each index has a replica, and a snapshot doubles the indices.
fn default_max_indices() -> u32 {
    200
}

fn default_requests_in_flight() -> u32 {
    4
}

fn default_timeout_ms() -> u32 {
    60_000
}

fn default_retired_grace() -> String {
    "1h".into()
}

/// The longest name of an index, in bytes.
pub(crate) const MAX_NAME_LEN: usize = 255;

/// The most bytes after the base of a name: the suffix of an incarnation, and that of its alias for
/// rows.
const MAX_SUFFIX_LEN: usize = Names::MAX_SUFFIX_LEN + "-rows".len();

impl Config {
    /// Checks what the JSON Schema cannot express.
    pub(crate) fn check(&self) -> Result<(), Error> {
        check_range(
            "max_request_bytes",
            self.max_request_bytes,
            64 << 10..=100 << 20,
        )?;
        check_range("requests_in_flight", self.requests_in_flight, 1..=64)?;
        check_range("max_indices", self.max_indices, 1..=2000)?;
        check_range("timeout_ms", self.timeout_ms, 1..=u32::MAX)?;
        if !self.url.starts_with("https://") && !self.url.starts_with("http://") {
            return Err(invalid("`url` must start with https:// or http://"));
        }
        if self.url.contains('@') {
            return Err(invalid("`url` must not contain a user or password")
                .advise("use `headers` with a secret"));
        }
        for (name, value) in &self.headers {
            let is_secret = value.contains("{{secret:") || value.contains("{{sign:");
            if name.eq_ignore_ascii_case("authorization") && !is_secret {
                return Err(invalid(
                    "`headers.authorization` must not contain the password or key itself",
                )
                .advise("use `{{secret:NAME}}` or `{{sign:NAME}}`"));
            }
        }
        check_name("index", &self.index)?;
        check_name("control_index", &self.control_index())?;
        if self.control_index() == self.index {
            return Err(
                invalid("`control_index` is the same as `index`").advise("give it another name")
            );
        }
        Ok(())
    }

    /// Without a slash at the end.
    pub(crate) fn url(&self) -> &str {
        self.url.trim_end_matches('/')
    }

    /// The alias for each view. With several views, the view's name is part of it.
    pub(crate) fn aliases(&self, views: &[View]) -> Result<Vec<String>, Error> {
        if views.len() == 1 {
            return Ok(vec![self.index.clone()]);
        }
        let mut aliases: Vec<String> = Vec::with_capacity(views.len());
        for view in views {
            let alias = alias(&self.index, &view.name, views.len());
            check_name("index", &alias)?;
            if aliases.contains(&alias) || alias == self.control_index() {
                return Err(invalid(format!("the alias `{alias}` would be used twice"))
                    .advise(format!("rename view `{}`", view.name)));
            }
            aliases.push(alias);
        }
        Ok(aliases)
    }

    pub(crate) fn control_index(&self) -> String {
        self.control_index
            .clone()
            .unwrap_or_else(|| format!("{}-control", self.index))
    }
}

/// The alias of a view in a sink with this many views.
pub(crate) fn alias(index: &str, view: &str, views: usize) -> String {
    if views == 1 {
        return index.to_owned();
    }
    format!(
        "{index}-{}",
        view.to_lowercase().replace(|c| !is_allowed(c), "-")
    )
}

/// Whether the servers refuse a character in the names of both indices and aliases.
pub(crate) fn is_forbidden(c: char) -> bool {
    " \"*\\<|,>/?#:".contains(c)
}

fn is_allowed(c: char) -> bool {
    !c.is_uppercase() && !is_forbidden(c)
}

/// Checks a part of the names of indices that the configuration gives.
pub(crate) fn check_name(field: &str, name: &str) -> Result<(), Error> {
    let most = MAX_NAME_LEN - MAX_SUFFIX_LEN;
    if name.is_empty()
        || name.len() > most
        || name.starts_with(['_', '-', '+', '.'])
        || !name.chars().all(is_allowed)
    {
        return Err(invalid(format!(
            "`{field}` is `{name}`: it must have 1 to {most} bytes, no upper case, none of \
             `\" * \\ < | , > / ? # :` and no space, and not start with `_`, `-`, `+` or `.`"
        )));
    }
    Ok(())
}
