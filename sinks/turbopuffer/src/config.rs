//! The sink's configuration, as an operator writes it.

use std::collections::BTreeMap;

use mz_sink_guest::embeddings::check_secret_name;
#[doc(inline)]
pub use mz_sink_guest::embeddings::{Element, Transform};
use mz_sink_guest::row_loss::OnRejectedSnapshot;
pub(crate) use mz_sink_guest::wording::invalid;
use mz_sink_guest::wording::{check_range, report_finding, warning};
use mz_sink_guest::{Error, Level, Log};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::namespace_settings::{Encryption, Pinning, Sharding};
use crate::tenants::template;
use crate::types::AttributeType;

/// The `endpoint` of a transform that turbopuffer computes itself.
pub(crate) const NATIVE_ENDPOINT: &str = "turbopuffer";

/// The settings that only a snapshot applies to all documents.
const STORED_SETTINGS: &[&str] = &[
    "id_type",
    "distance_metric",
    "encryption",
    "sharding",
    "types/{column}",
    "rename/{column}",
    "vectors/{column}",
    "transforms/*/attribute",
    "transforms/*/sources",
    "transforms/*/model",
    "transforms/*/dimensions",
    "transforms/*/element",
];

/// Configuration of the turbopuffer sink.
///
/// `filterable`, `types`, `rename`, `full_text_search`, `schema`, `vectors` and the sources of transforms name
/// columns: `"column"` in every view that has it, or `"view.column"`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("mz:singleton-key" = true))]
#[schemars(extend("mz:reads-by-key" = true))]
#[schemars(extend("mz:native-types" = ["bytea", "jsonb"]))]
#[schemars(extend("mz:schema-changes" = true, "mz:typed-values" = true, "mz:stored-settings" = STORED_SETTINGS))]
#[schemars(extend("mz:former-stored-settings" = ["full_text_search/{column}"]))]
#[schemars(extend("mz:embeddings" = "transforms", "mz:prepares-repairs" = true))]
pub struct Config {
    /// Region, such as `aws-us-east-1`. Set either this or `base_url`.
    pub region: Option<String>,
    /// The URL of the API, such as `https://aws-us-east-1.turbopuffer.com`.
    pub base_url: Option<String>,
    /// The name that namespaces are derived from: letters, digits, `-`, `_`, `.`. With a key column in
    /// braces, as in `docs-{tenant_id}`, each of its values gets a namespace.
    pub namespace: String,
    /// The namespace with the checkpoint; `<namespace>-control` when absent, without the column in braces.
    pub control_namespace: Option<String>,
    /// Name of the secret that holds the API key.
    #[serde(default = "default_api_key_secret")]
    pub api_key_secret: String,
    /// The maximum number of bytes in one request. A row that does not fit into a request is
    /// rejected.
    #[serde(default = "default_max_request_bytes")]
    #[schemars(range(min = 65536, max = 268435456))]
    pub max_request_bytes: u32,
    /// The maximum number of rows in one request.
    #[serde(default = "default_max_request_rows")]
    #[schemars(range(min = 1))]
    pub max_request_rows: u32,
    /// The maximum number of writes in flight. Lookups of stored vectors and requests for embeddings
    /// each have the same limit.
    #[serde(default = "default_requests_in_flight")]
    #[schemars(range(min = 1, max = 64))]
    pub requests_in_flight: u32,
    /// The timeout of each request, in milliseconds.
    #[serde(default = "default_timeout_ms")]
    #[schemars(range(min = 1))]
    pub timeout_ms: u32,
    /// How long a namespace is kept after a newer snapshot has replaced it, such as `30min`.
    /// Readers may still use it during this time.
    #[serde(default = "default_retired_grace")]
    pub retired_grace: String,
    /// How long the tombstone of a deleted row is kept, such as `48h`; forever when absent. This
    /// must be longer than the longest pause of a worker: an older write could bring a deleted row
    /// back.
    pub tombstone_grace: Option<String>,
    /// What to do with a snapshot whose rejected rows would take over a tenth of a view's documents from readers.
    #[serde(default)]
    pub on_rejected_snapshot: OnRejectedSnapshot,
    /// The type of document id for a signed integer key.
    #[serde(default)]
    pub id_type: IdType,
    /// Text and JSON columns that can be filtered on. A row with a value of more than 4 KiB in such
    /// a column is rejected.
    #[serde(default)]
    pub filterable: Vec<String>,
    /// Attribute types that replace the defaults, such as `float` for a numeric column. For an array
    /// with typed values, this is the element type, except that `string` stores its JSON.
    #[serde(default)]
    pub types: BTreeMap<String, AttributeType>,
    /// Attribute names that replace the column names.
    #[serde(default)]
    pub rename: BTreeMap<String, String>,
    /// Text columns with a full-text index: `true`, or the index's options.
    #[serde(default)]
    pub full_text_search: BTreeMap<String, FullText>,
    /// turbopuffer's schema options for a column or for a transform's attribute, such as
    /// `{ fuzzy = true }` or `{ filterable = false }`. They are sent as they are.
    #[serde(default)]
    pub schema: BTreeMap<String, serde_json::Map<String, serde_json::Value>>,
    /// Columns that hold vectors: arrays or lists of numbers.
    #[serde(default)]
    pub vectors: BTreeMap<String, Vector>,
    /// How the distance between two vectors is computed.
    #[serde(default)]
    pub distance_metric: DistanceMetric,
    /// Vectors that an embeddings service computes from columns.
    #[serde(default)]
    pub transforms: Vec<Transform>,
    /// The maximum rate of all transforms together, estimated at four bytes of text per token; unlimited
    /// when absent.
    #[schemars(range(min = 1000))]
    pub embedding_tokens_per_minute: Option<u32>,
    /// A customer-managed key for the namespaces of views. Changing it requires a new snapshot.
    pub encryption: Option<Encryption>,
    /// The number of shards of each view's namespace. Changing it requires a new snapshot.
    pub sharding: Option<Sharding>,
    /// Reserved compute for each view's namespace: `true`, `false` or `{ replicas = 2 }`. When absent,
    /// the sink does not change pinning.
    pub pinning: Option<Pinning>,
}

/// A full-text index.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum FullText {
    /// `true` for an index with turbopuffer's defaults, `false` for none.
    Switch(bool),
    /// An index with these options.
    Options(FullTextOptions),
}

/// Options of a full-text index; turbopuffer's defaults where absent.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
pub struct FullTextOptions {
    /// The language of the text, such as `english`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// Whether words are reduced to their stems.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stemming: Option<bool>,
    /// Whether stop words are removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remove_stopwords: Option<bool>,
    /// Whether matching is case-sensitive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub case_sensitive: Option<bool>,
    /// Whether accents are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ascii_folding: Option<bool>,
    /// How text is split into words, such as `word_v2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokenizer: Option<String>,
    /// BM25's k1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub k1: Option<f64>,
    /// BM25's b.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub b: Option<f64>,
    /// BM25's k3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub k3: Option<f64>,
    /// The length of the longest token that is indexed, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_token_length: Option<u32>,
    // turbopuffer may have options that are newer than this sink, so they are sent as they are.
    #[serde(flatten)]
    unknown: BTreeMap<String, serde_json::Value>,
}

/// A vector's size and precision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Vector {
    /// The number of dimensions. A row whose vector has a different size is rejected.
    #[schemars(range(min = 1, max = 10752))]
    pub dimensions: u32,
    /// The precision of the stored numbers.
    #[serde(default)]
    pub element: Element,
}

/// How the distance between two vectors is computed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DistanceMetric {
    /// One minus the cosine of the angle.
    #[default]
    CosineDistance,
    /// The square of the Euclidean distance.
    EuclideanSquared,
}

/// The type of document id for a signed integer key. Ids are unsigned in turbopuffer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum IdType {
    /// A decimal string, which can represent every value.
    #[default]
    String,
    /// An unsigned integer; a row with a negative key is rejected.
    Uint,
}

fn default_api_key_secret() -> String {
    "turbopuffer_api_key".into()
}

fn default_max_request_bytes() -> u32 {
    16 << 20
}

fn default_max_request_rows() -> u32 {
    50_000
}

fn default_requests_in_flight() -> u32 {
    16
}

fn default_timeout_ms() -> u32 {
    60_000
}

fn default_retired_grace() -> String {
    "1h".into()
}

impl Config {
    /// Checks what the JSON Schema cannot express.
    pub(crate) fn check(&self) -> Result<(), Error> {
        check_range(
            "max_request_bytes",
            self.max_request_bytes,
            64 << 10..=256 << 20,
        )?;
        check_range("max_request_rows", self.max_request_rows, 1..=u32::MAX)?;
        check_range("requests_in_flight", self.requests_in_flight, 1..=64)?;
        check_range("timeout_ms", self.timeout_ms, 1..=u32::MAX)?;
        if let Some(rate) = self.embedding_tokens_per_minute {
            check_range("embedding_tokens_per_minute", rate, 1000..=u32::MAX)?;
        }
        if self.control_namespace() == self.namespace {
            return Err(invalid("`control_namespace` is the same as `namespace`")
                .advise("give it another name"));
        }
        if self.pinning.is_some() && template::parse(&self.namespace).is_some() {
            return Err(invalid("`pinning` would reserve compute for every tenant")
                .advise("remove it, or the column in `namespace`"));
        }
        if let Some(encryption) = &self.encryption {
            encryption.check()?;
        }
        check_secret_name("api_key_secret", &self.api_key_secret)?;
        for transform in &self.transforms {
            transform.check(Some(NATIVE_ENDPOINT))?;
        }
        self.base_url().map(drop)
    }

    /// Warns of each full-text option that may be misspelled, because turbopuffer might ignore it.
    pub(crate) fn warn_of_unknown_options(&self, host: &impl Log) {
        for (column, index) in &self.full_text_search {
            let FullText::Options(options) = index else {
                continue;
            };
            for name in options.unknown.keys() {
                let message = warning(
                    format!(
                        "`full_text_search` has the unknown option `{name}` for `{column}`, which \
                         is sent as it is"
                    ),
                    "check its spelling. The known options are `language`, `stemming`, \
                     `remove_stopwords`, `case_sensitive`, `ascii_folding`, `tokenizer`, \
                     `max_token_length`, `k1`, `b` and `k3`",
                );
                report_finding(host, Level::Warn, &message, "");
            }
        }
    }

    /// Without a slash at the end.
    pub(crate) fn base_url(&self) -> Result<String, Error> {
        let url = match (&self.base_url, &self.region) {
            (Some(url), None) => url.trim_end_matches('/').to_owned(),
            (None, Some(region)) => {
                let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
                if region.is_empty() || !region.chars().all(word) {
                    return Err(invalid(
                        "`region` must be a region's name, such as `aws-us-east-1`",
                    ));
                }
                format!("https://{region}.turbopuffer.com")
            }
            (Some(_), Some(_)) => {
                return Err(
                    invalid("`region` and `base_url` are both set").advise("remove one of them")
                );
            }
            (None, None) => {
                return Err(invalid("neither `region` nor `base_url` is set")
                    .advise("add `region = \"aws-us-east-1\"` or another region"));
            }
        };
        if !url.starts_with("https://") && !url.starts_with("http://") {
            return Err(invalid("`base_url` must start with https:// or http://"));
        }
        Ok(url)
    }

    /// `namespace` without its placeholder.
    pub(crate) fn base(&self) -> String {
        template::parse(&self.namespace)
            .map_or_else(|| self.namespace.clone(), |template| template.base)
    }

    pub(crate) fn control_namespace(&self) -> String {
        self.control_namespace
            .clone()
            .unwrap_or_else(|| format!("{}-control", self.base()))
    }
}
