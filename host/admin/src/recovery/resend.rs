//! The request and the result of `resend`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The rows or events to send again. It needs `where` or `since`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResendOptions {
    /// The view. Required if the sink has several.
    pub view: Option<String>,
    /// Comparisons of the view's columns with values, such as `customer_id = 7`. Requires a recovery
    /// token or the socket.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// Send an event sink the changes from this time on, in milliseconds since the Unix epoch, instead
    /// of the current rows.
    pub since: Option<u64>,
    /// Send only the changes before this time.
    pub until: Option<u64>,
    /// Count the rows or events without sending them.
    pub dry_run: bool,
}

/// The result of a resend.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ResendReport {
    /// The view's name.
    pub view: String,
    /// The number of rows or events that matched.
    pub selected: u64,
    /// The number of them that the sink has accepted. A row that has left the view meanwhile is not sent.
    pub sent: u64,
    /// The number of current rows and deletes that have followed outdated events.
    pub followed: u64,
    /// The number of rows or events that could not be sent, by reason.
    pub left: BTreeMap<String, usize>,
}
