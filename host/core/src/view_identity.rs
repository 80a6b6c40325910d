//! The identity of a subscribed view and its history, as derived from the catalog and stored in
//! checkpoints.

use serde::{Deserialize, Serialize};

use crate::types::{Envelope, is_zero};

/// Describes a subscribed object precisely enough to detect that it was replaced or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewIdentity {
    /// The view's name in the configuration.
    pub name: String,
    /// The object's full name.
    pub object: String,
    /// The object's catalog id, such as `u7`. A replacement changes the id.
    pub id: String,
    /// The object's storage shard. Objects with the same shard have the same history.
    pub shard: Option<String>,
    /// The envelope of the subscription.
    pub envelope: Envelope,
    /// Key columns, in order.
    pub key: Vec<String>,
    /// How many columns at the end of `key` are there only because they choose the destination.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub joined: usize,
    /// Column names and SQL types, in order.
    pub columns: Vec<(String, String)>,
    /// Whether a new snapshot was requested to replace the view's rows in the target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_snapshot: bool,
}

impl ViewIdentity {
    /// Returns the key columns that were configured or inferred.
    pub fn own_key(&self) -> &[String] {
        &self.key[..self.key.len().saturating_sub(self.joined)]
    }
}

/// The prefix of a non-materialized view's pseudo-shard, `view:<catalog id>`. The id alone
/// identifies the view's contents: such a view cannot be altered, and a swap cannot change its
/// inputs because it refers to them by id.
const VIEW: &str = "view:";

/// The prefix of a query's pseudo-shard, `query:<digest>`. The digest covers the query's text, and
/// the name and history of each input.
const QUERY: &str = "query:";

/// Returns whether `shard` is the pseudo-shard of a non-materialized view or a query.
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
