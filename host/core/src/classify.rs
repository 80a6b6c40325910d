//! Classifies Materialize's errors. All matching of server error messages is in this module.
//!
//! Unrelated conditions share SQLSTATE codes, so some classes also need the message. Messages
//! differ between server versions, and all known variants are matched. An error that matches
//! nothing is [`ErrorClass::Fatal`], which a sink that has already run successfully still retries
//! unless it is known to be permanent. Pinned by `conformance/fixtures/vectors/error_classes.json`.

pub mod view_error;

use serde::{Deserialize, Serialize};

use crate::server_error::ServerError;
use crate::types::CLOSED;

/// The stage of a connection's work in which an error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Connecting, applying session settings, or looking up the catalog.
    SetUp,
    /// Running BEGIN and DECLARE, during which the server only plans the subscription.
    Declare,
    /// Running a FETCH, during which the server validates AS OF and runs the dataflow.
    Fetch,
}

/// The class of a server error, which determines how the session reacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ErrorClass {
    /// A temporary failure. The session reconnects with backoff.
    Transient,
    /// The credentials have expired. The session reconnects once.
    CredentialsExpired,
    /// The statement was deliberately cancelled, for example by an administrator.
    Canceled,
    /// The host read too slowly for the server. The session resumes from the last commit.
    FellBehind,
    /// The result exceeds the server's size limit, so an identical retry would fail again.
    ResultTooLarge,
    /// The history from which to resume is gone.
    HistoryLost,
    /// The object, or its cluster, was dropped.
    ObjectDropped,
    /// The view evaluates to an error until its data or its definition changes.
    StreamPoisoned,
    /// Any error that matches no other class.
    Fatal,
}

/// The SQLSTATE codes and two-character classes of permanent errors. Only a change to the
/// configuration or the catalog resolves such an error.
const PERMANENT_CODES: [&str; 9] = [
    "08P01", "0A", "22001", "22023", "23", "3D", "3F", "42", "P0",
];

/// The message prefix of a statement that the query policy of a cluster has refused.
const POLICY_REFUSAL: &str = "query rejected: ";

/// Message prefixes that mark an error as permanent although its SQLSTATE is generic.
const PERMANENT_MESSAGES: [&str; 8] = [
    POLICY_REFUSAL,
    "invalid id ",
    "subscription lower bound",
    "unknown catalog item",
    "unknown cluster",
    "unknown database",
    "unknown schema",
    "role is not allowed to login",
];

/// Returns whether an [`ErrorClass::Fatal`] error is known to recur on every retry.
pub fn is_permanent(error: &ServerError) -> bool {
    let code = error.code.as_deref().unwrap_or_default();
    PERMANENT_CODES
        .iter()
        .any(|prefix| code.starts_with(prefix))
        || PERMANENT_MESSAGES
            .iter()
            .any(|prefix| error.message.starts_with(prefix))
}

/// Returns whether the server reports that a write may have been committed.
pub fn is_indeterminate(error: &ServerError) -> bool {
    matches!(error.code.as_deref(), Some("08007" | "40003"))
        || error.message.contains("outcome is indeterminate")
}

/// Returns whether the server refused `UP TO` because the result is constant. The server reads a
/// plain view of constants at the maximum timestamp, which is beyond the `UP TO` bound.
pub(crate) fn is_bound_on_constant(error: &ServerError) -> bool {
    error.message.starts_with("subscription lower bound")
        && error.message.contains(&format!(": {CLOSED} > "))
}

/// Returns whether a login failed, for any reason.
pub(crate) fn is_login_failure(error: &ServerError) -> bool {
    error
        .code
        .as_deref()
        .is_some_and(|code| code.starts_with("28"))
}

/// Returns whether the server rejected the password. The server reports the same code when its
/// login service is down.
pub fn is_login_rejected(code: Option<&str>) -> bool {
    code == Some("28P01")
}

/// Returns whether the server refused `RETAIN HISTORY` because the feature is disabled.
pub fn is_retention_unavailable(message: &str) -> bool {
    message.starts_with("RETAIN HISTORY is not available")
}

/// Extracts the name from an "unknown catalog item" or "unknown schema" error message.
pub(crate) fn unknown_name(message: &str) -> Option<&str> {
    let mut leads = ["unknown catalog item '", "unknown schema '"].into_iter();
    leads.find_map(|lead| message.strip_prefix(lead)?.strip_suffix('\''))
}

/// Returns whether a statement names a catalog id that no longer exists.
pub(crate) fn is_dropped_id(error: &ServerError) -> bool {
    error.message.starts_with("invalid id ")
}

/// Returns whether the role lacks a privilege.
pub(crate) fn is_denied(error: &ServerError) -> bool {
    error.code.as_deref() == Some("42501")
}

/// Returns whether the query policy of a cluster has refused the statement.
pub(crate) fn is_refused_by_policy(error: &ServerError) -> bool {
    error.code.as_deref() == Some("53000") && error.message.starts_with(POLICY_REFUSAL)
}

/// Classifies an error: `code` is the SQLSTATE, `None` when the connection itself failed.
pub fn classify(phase: Phase, code: Option<&str>, message: &str) -> ErrorClass {
    use ErrorClass as C;
    let Some(code) = code else {
        return C::Transient;
    };
    let dropped = message.starts_with("subscribe has been terminated because underlying")
        && message.ends_with("was dropped");
    match code {
        // Check for a view's own error first, because its message can quote a row value that would
        // match one of the patterns below.
        _ if view_error::matches(code, message) => C::StreamPoisoned,
        "08000" | "08001" | "08003" | "08004" | "08006" | "57P01" | "57P02" | "57P03" | "57P05"
        | "25P03" => C::Transient,
        "53000" if message.starts_with(POLICY_REFUSAL) => C::Fatal,
        // The server has reached its connection limit.
        "53000" | "53300" => C::Transient,
        "0A000" if message.contains("has no replicas available") => C::Transient,
        "28000" if message.contains("expired") => C::CredentialsExpired,
        "57014" => C::Canceled,
        // Matches "result exceeds max size of 1.0 MiB", and "total result exceeds max size of ..."
        // from newer servers.
        "XX000" | "53200" if message.contains("result exceeds max size") => C::ResultTooLarge,
        "53200" => C::FellBehind,
        "42704" if phase == Phase::Fetch => C::ObjectDropped,
        "22000"
            if message.starts_with("could not find a valid timestamp for the query")
                || (message.starts_with("Timestamp (")
                    && message.contains("is not valid for all inputs")) =>
        {
            C::HistoryLost
        }
        // The object was dropped between DECLARE and the first FETCH.
        "XX000" if phase == Phase::Fetch && message.starts_with("invalid id ") => C::ObjectDropped,
        "XX000" if dropped => C::ObjectDropped,
        "XX000" if message.starts_with("SUBSCRIBE fell behind") => C::FellBehind,
        _ => C::Fatal,
    }
}
