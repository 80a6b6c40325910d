//! What an error of the server means: all matching of server text is in this module.
//!
//! Codes are shared between unrelated conditions, so some classes need the text. Texts differ
//! between versions; where two are known, both are here. An error that matches nothing is
//! [`ErrorClass::Fatal`]. A sink that has worked retries it, unless it is known to be permanent.
//! Pinned by `conformance/fixtures/vectors/error_classes.json`.

#[doc(hidden)]
pub mod view_error;

use serde::{Deserialize, Serialize};

use crate::server_error::ServerError;
use crate::types::CLOSED;

/// What the connection was used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Connecting, settings, catalog look-ups.
    SetUp,
    /// BEGIN and DECLARE: the server only plans here.
    Declare,
    /// A FETCH: here AS OF is checked and the dataflow runs.
    Fetch,
}

/// What an error means, and what to do about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ErrorClass {
    /// Reconnect with backoff.
    Transient,
    /// Reconnect once.
    CredentialsExpired,
    /// Somebody cancelled us on purpose.
    Canceled,
    /// We read too slowly: resume from the last commit.
    FellBehind,
    /// A batch over the server's limit: a retry repeats it.
    ResultTooLarge,
    /// The history from which to resume is gone.
    HistoryLost,
    /// The object, or its cluster, was dropped.
    ObjectDropped,
    /// The dataflow computes an error until data or view change.
    StreamPoisoned,
    /// Everything else.
    Fatal,
}

/// SQLSTATEs, or their classes, that only a change of the configuration or the catalog resolves.
const PERMANENT_CODES: [&str; 9] = [
    "08P01", "0A", "22001", "22023", "23", "3D", "3F", "42", "P0",
];

/// The same for messages whose SQLSTATE is generic.
const PERMANENT_MESSAGES: [&str; 7] = [
    "invalid id ",
    "subscription lower bound",
    "unknown catalog item",
    "unknown cluster",
    "unknown database",
    "unknown schema",
    "role is not allowed to login",
];

/// Whether an error of the class [`ErrorClass::Fatal`] is known to repeat. Internal.
#[doc(hidden)]
pub fn is_permanent(error: &ServerError) -> bool {
    let code = error.code.as_deref().unwrap_or_default();
    PERMANENT_CODES.iter().any(|it| code.starts_with(it))
        || PERMANENT_MESSAGES
            .iter()
            .any(|it| error.message.starts_with(it))
}

/// Whether the server reports that a write may have been committed. Internal.
#[doc(hidden)]
pub fn is_indeterminate(error: &ServerError) -> bool {
    matches!(error.code.as_deref(), Some("08007" | "40003"))
        || error.message.contains("outcome is indeterminate")
}

/// Whether `UP TO` was refused because a plain view of constants is read at the maximum timestamp.
pub(crate) fn is_bound_on_constant(error: &ServerError) -> bool {
    error.message.starts_with("subscription lower bound")
        && error.message.contains(&format!(": {CLOSED} > "))
}

/// Whether a login failed, for any reason.
pub(crate) fn is_login_failure(error: &ServerError) -> bool {
    error.code.as_deref().is_some_and(|it| it.starts_with("28"))
}

/// Whether a login was rejected. The server says the same when its login service is down.
pub fn is_login_rejected(code: Option<&str>) -> bool {
    code == Some("28P01")
}

/// Whether the server refused `RETAIN HISTORY` because the feature is disabled.
pub fn is_retention_unavailable(message: &str) -> bool {
    message.starts_with("RETAIN HISTORY is not available")
}

/// The object or schema that a statement names and that does not exist.
pub(crate) fn unknown_name(message: &str) -> Option<&str> {
    let mut leads = ["unknown catalog item '", "unknown schema '"].into_iter();
    leads.find_map(|lead| message.strip_prefix(lead)?.strip_suffix('\''))
}

/// Whether a statement names a catalog id that no longer exists.
pub(crate) fn is_dropped_id(error: &ServerError) -> bool {
    error.message.starts_with("invalid id ")
}

/// Whether the role lacks a privilege.
pub(crate) fn is_denied(error: &ServerError) -> bool {
    error.code.as_deref() == Some("42501")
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
        // First, because the rest of its text can be a row's value.
        _ if view_error::matches(code, message) => C::StreamPoisoned,
        "08000" | "08001" | "08003" | "08004" | "08006" | "57P01" | "57P02" | "57P03" | "57P05"
        | "25P03" => C::Transient,
        // The connection limit.
        "53000" | "53300" => C::Transient,
        "0A000" if message.contains("has no replicas available") => C::Transient,
        "28000" if message.contains("expired") => C::CredentialsExpired,
        "57014" => C::Canceled,
        // "result exceeds max size of 1.0 MiB", later "total result exceeds max size of ...".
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
        // Dropped between DECLARE and the first FETCH.
        "XX000" if phase == Phase::Fetch && message.starts_with("invalid id ") => C::ObjectDropped,
        "XX000" if dropped => C::ObjectDropped,
        "XX000" if message.starts_with("SUBSCRIBE fell behind") => C::FellBehind,
        _ => C::Fatal,
    }
}
