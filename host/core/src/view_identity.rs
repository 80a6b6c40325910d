//! What identifies a subscribed view and its history. The catalog derives it, and checkpoints store it.

use serde::{Deserialize, Serialize};

use crate::types::Envelope;

/// What was subscribed, precisely enough to notice that it is no longer the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewIdentity {
    /// The view's name in the configuration.
    pub name: String,
    /// The object's full name.
    pub object: String,
    /// Its catalog id, such as `u7`. A replacement changes it.
    pub id: String,
    /// Its storage shard; the same shard means the same history.
    pub shard: Option<String>,
    /// How changes are asked for.
    pub envelope: Envelope,
    /// Key columns, in order.
    pub key: Vec<String>,
    /// Column names and SQL types, in order.
    pub columns: Vec<(String, String)>,
    /// Somebody has asked to replace the rows in the target by those of a new snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_snapshot: bool,
}

/// In the place of a shard, a view has its catalog id: it cannot be altered, and refers to its inputs
/// by id, so no swap changes it.
const VIEW: &str = "view:";

/// A query has a digest of its text and of the name and history of each input.
const QUERY: &str = "query:";

/// Whether `shard` stands for a plain view or a query.
pub(crate) fn is_computed(shard: &str) -> bool {
    shard.starts_with(VIEW) || is_query(shard)
}

pub(crate) fn is_query(shard: &str) -> bool {
    shard.starts_with(QUERY)
}

pub(crate) fn view_shard(id: &str) -> String {
    format!("{VIEW}{id}")
}

pub(crate) fn query_shard(digest: &[u8]) -> String {
    format!("{QUERY}{}", hex::encode(digest))
}
