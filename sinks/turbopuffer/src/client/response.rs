//! What turbopuffer's responses mean. Only this module looks at statuses and at the texts of responses.

use mz_sink_guest::wording::{self, quotation};
use mz_sink_guest::{Error, Failure, HttpError, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Advice for a rejection that only the server's message explains.
pub(crate) const FIX_THE_CAUSE: &str =
    "Fix the cause, for example in the account's quotas or billing, and try again";

/// Advice for a rejected schema that has the operator's own options.
pub(crate) const CHECK_SCHEMA: &str =
    "If an attribute's options are at fault, correct them in `schema` or `full_text_search`";

/// Advice for a request that reached no endpoint of the API.
pub(crate) const CHECK_BASE_URL: &str = "Check `base_url`, which must not end in `/v1` or `/v2`";

/// Words that mark a 400 as a schema conflict. turbopuffer's errors have no codes.
const SCHEMA_WORDS: [&str; 7] = [
    "schema",
    "type",
    "uint",
    "uuid",
    "filterable",
    "distance_metric",
    "vector attribute",
];

/// What a request does. This determines the permission that it needs, and what its errors may show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Read,
    /// A query whose filter has keys of rows.
    ReadByKey,
    List,
    Write,
    /// A write of only the schema, with options from the setting `schema`.
    WriteOptions,
    WriteRows,
    /// A write of a document with made-up values.
    Probe,
}

impl Operation {
    /// Whether the server's message may quote row values, so that errors must not include it.
    fn has_row_values(self) -> bool {
        matches!(self, Self::ReadByKey | Self::WriteRows)
    }

    fn permission_advice(self) -> &'static str {
        match self {
            Self::Read | Self::ReadByKey => {
                "The API key needs the read permission; use a key that has it"
            }
            Self::List => "The API key needs the list permission; use a key that has it",
            Self::Write | Self::WriteOptions | Self::WriteRows | Self::Probe => {
                "The API key needs the write permission; use a key that has it"
            }
        }
    }
}

/// Why a request did not succeed. The caller decides what follows from it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Certainly not processed; a retry may succeed.
    NotProcessed(Failure),
    /// May have been processed.
    MaybeProcessed(Failure),
    /// Rejected; a retry would be rejected, too.
    Refused(Failure),
    /// Rejected with 400, which has many causes: the request's content, a quota, billing.
    BadRequest(Failure),
    /// Rejected because the request does not fit the namespace's schema.
    SchemaConflict(Failure),
    /// A write of rows was rejected because of its content or size. Some of its rows may be acceptable.
    RowsRejected(Failure, Rejection),
    /// turbopuffer says that the namespace does not exist.
    NoNamespace(Failure),
}

/// The response of a server that rejected row values.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) status: u16,
    /// It may quote row values, so it belongs only in a dead letter.
    pub(crate) server_message: String,
}

impl Rejection {
    pub(crate) fn of(response: &Response) -> Self {
        Self {
            status: response.status,
            server_message: server_message(response).0,
        }
    }

    /// The server's message for an error. Use it only if the request had no row values.
    pub(crate) fn quoted(&self) -> String {
        quotation(&self.server_message)
    }
}

impl std::fmt::Debug for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "status {}", self.status)
    }
}

impl Trouble {
    /// The failure, if a retry may succeed.
    pub(crate) fn transient(&self) -> Option<&Failure> {
        match self {
            Trouble::NotProcessed(failure) | Trouble::MaybeProcessed(failure) => Some(failure),
            _ => None,
        }
    }

    /// Like [`Self::transient`], but excludes the host's size limits, against which waiting is
    /// useless.
    pub(crate) fn passing(&self) -> Option<&Failure> {
        self.transient()
            .filter(|failure| failure.code != "http-limit")
    }

    /// Whether the API key lacks the permission for the request.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Trouble::Refused(failure) if matches!(&*failure.code, "forbidden" | "unauthorized"))
    }

    /// Whether the status is permanent, and only the server's message can explain it.
    pub(crate) fn is_unexplained(&self) -> bool {
        matches!(self, Trouble::Refused(failure) if failure.code == "refused")
    }

    /// Whether a query might succeed with a lower limit.
    pub(crate) fn may_be_too_large(&self) -> bool {
        match self {
            Trouble::BadRequest(_) | Trouble::SchemaConflict(_) => true,
            Trouble::Refused(failure) => failure.code == "request-too-large",
            _ => false,
        }
    }

    /// Converts the error of an idempotent request to a namespace that must exist.
    pub(crate) fn of_idempotent(self) -> Error {
        match self {
            Trouble::NotProcessed(failure) | Trouble::MaybeProcessed(failure) => {
                Error::Retryable(failure)
            }
            Trouble::Refused(failure)
            | Trouble::BadRequest(failure)
            | Trouble::SchemaConflict(failure)
            | Trouble::RowsRejected(failure, _)
            | Trouble::NoNamespace(failure) => Error::Permanent(failure),
        }
    }
}

fn unanswered(namespace: &str, error: HttpError) -> Trouble {
    match wording::unanswered(&format!("request to namespace `{namespace}`"), error) {
        Error::Retryable(failure) => Trouble::NotProcessed(failure),
        Error::Unknown(failure) => Trouble::MaybeProcessed(failure),
        Error::Permanent(failure) => Trouble::Refused(failure),
        error @ Error::Conflict(_) => Trouble::Refused(Failure::new("refused", error.to_string())),
    }
}

pub(super) fn answered<T: DeserializeOwned>(
    namespace: &str,
    response: Result<Response, HttpError>,
    operation: Operation,
) -> Result<T, Trouble> {
    let response = response.map_err(|error| unanswered(namespace, error))?;
    if response.status == 200 {
        return serde_json::from_slice(&response.body).map_err(|_| {
            Trouble::MaybeProcessed(
                Failure::new(
                    "unexpected-answer",
                    format!("namespace `{namespace}`: the response is not in turbopuffer's format"),
                )
                .advise("Check `base_url`"),
            )
        });
    }
    let (text, genuine) = server_message(&response);
    let is_schema_conflict =
        response.status == 400 && !operation.has_row_values() && is_about_schema(&text);
    // A listing names no namespace that could be missing.
    let is_missing = genuine && operation != Operation::List;
    let (code, advice) = match response.status {
        401 => ("unauthorized", "Check the secret that holds the API key"),
        402 => ("refused", "Check the account's billing, and try again"),
        403 => ("forbidden", operation.permission_advice()),
        404 if is_missing => ("no-namespace", ""),
        404 => ("not-found", CHECK_BASE_URL),
        413 => (
            "request-too-large",
            "If `base_url` names a proxy, raise its size limit",
        ),
        429 => ("rate-limited", ""),
        300..=399 => ("redirected", "Redirects are not followed: check `base_url`"),
        500.. => ("server-error", ""),
        200..=299 | 408 | 409 | 425 => ("refused", ""),
        400 | 422 if operation == Operation::WriteOptions => ("refused", CHECK_SCHEMA),
        // The caller knows which setting is at fault.
        _ if is_schema_conflict => ("refused", ""),
        _ => ("refused", FIX_THE_CAUSE),
    };
    let mut message = format!(
        "turbopuffer returned {} for namespace `{namespace}`",
        response.status
    );
    if operation.has_row_values() {
        message += ": the response is not shown, because it may contain row values";
    } else if !text.is_empty() {
        message += &format!(": {}", quotation(&text));
    }
    let failure =
        with_advice(Failure::new(code, message), advice).retry_after_ms(response.retry_after_ms());
    Err(match response.status {
        400 | 413 | 422 if matches!(operation, Operation::WriteRows | Operation::Probe) => {
            Trouble::RowsRejected(failure, Rejection::of(&response))
        }
        400 if is_schema_conflict => Trouble::SchemaConflict(failure),
        400 => Trouble::BadRequest(failure),
        404 if is_missing => Trouble::NoNamespace(failure),
        // A conflict with other work in the namespace, and too many requests.
        409 | 425 | 429 => Trouble::NotProcessed(failure),
        // 202: not done yet. 408: the server stopped waiting. 5xx: nobody knows whether it was
        // processed.
        200..=299 | 408 | 500.. => Trouble::MaybeProcessed(failure),
        _ => Trouble::Refused(failure),
    })
}

/// Returns the message of an error response, and whether the response has turbopuffer's format.
fn server_message(response: &Response) -> (String, bool) {
    match serde_json::from_slice(&response.body) {
        Ok(ServerError { error }) => (error, true),
        Err(_) => (String::from_utf8_lossy(&response.body).into_owned(), false),
    }
}

/// Appends `advice` as a sentence of its own, which the CLI prints as help.
pub(crate) fn with_advice(mut failure: Failure, advice: &str) -> Failure {
    if !advice.is_empty() {
        failure = failure.advise(advice);
    }
    failure
}

fn is_about_schema(text: &str) -> bool {
    let text = text.to_lowercase();
    SCHEMA_WORDS.iter().any(|word| text.contains(word))
}

#[derive(Deserialize)]
struct ServerError {
    error: String,
}
