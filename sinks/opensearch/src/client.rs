//! Sends requests, and finds out what an error means. Only this module and `answer` look at statuses
//! and at the types of errors.

use std::collections::BTreeMap;

use mz_sink_guest::wording::{self, quotation, shortened};
use mz_sink_guest::{Error, Exchange, Failure, Http, HttpError, Request, Response};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::config::Config;

/// How both servers begin the error for an index with too many fields.
const FIELD_LIMIT: &str = "Limit of total fields";

/// How both servers begin the error for a path that is not part of their API.
const NO_HANDLER: &str = "no handler found for uri";

/// Part of the error for a search that asks for more documents than `index.max_result_window`.
const RESULT_WINDOW: &str = "Result window is too large";

/// Errors whose text never quotes a document: it names the index, the block, the user or the action.
const WITHOUT_VALUES: [&str; 4] = [
    "cluster_block_exception",
    "index_create_block_exception",
    "index_closed_exception",
    "security_exception",
];

/// Why a request did not succeed. The caller decides what follows from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Certainly not processed; a retry may succeed.
    NotProcessed(Failure),
    /// May have been processed.
    MaybeProcessed(Failure),
    /// Rejected. A retry with the same content would be rejected, too.
    Refused(Refusal),
}

/// A rejected request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: u16,
    /// The server's name for the error, such as `index_not_found_exception`; empty when it has none.
    pub(crate) kind: String,
    pub(crate) failure: Failure,
}

impl Refusal {
    /// Whether the index, alias or document that the request names does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        self.status == 404 && !self.kind.is_empty()
    }
}

impl Trouble {
    /// The failure, if a retry may succeed.
    pub(crate) fn transient(&self) -> Option<&Failure> {
        match self {
            Trouble::NotProcessed(failure) | Trouble::MaybeProcessed(failure) => Some(failure),
            Trouble::Refused(_) => None,
        }
    }

    /// Converts the error of an idempotent request, which is retryable even if it was processed.
    pub(crate) fn of_idempotent(self) -> Error {
        match self {
            Trouble::NotProcessed(failure) | Trouble::MaybeProcessed(failure) => {
                Error::Retryable(failure)
            }
            Trouble::Refused(refusal) => Error::Permanent(refusal.failure),
        }
    }
}

/// Whether a message may quote the server's own text. That text may quote what the server rejects,
/// and messages must not contain row values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quotable {
    Yes,
    HoldsRows,
}

/// Sends requests with the configured headers.
pub(crate) struct Client<H> {
    host: H,
    url: String,
    headers: BTreeMap<String, String>,
    timeout_ms: u32,
}

impl<H: Http> Client<H> {
    pub(crate) fn new(host: H, config: &Config) -> Self {
        Client {
            host,
            url: config.url().to_owned(),
            headers: config.headers.clone(),
            timeout_ms: config.timeout_ms,
        }
    }

    pub(crate) fn host(&self) -> &H {
        &self.host
    }

    /// Starts a request. `path` begins with a slash, and its names need no escapes.
    pub(crate) fn start(
        &self,
        method: &str,
        path: &str,
        body: Vec<u8>,
    ) -> Result<H::Exchange, Trouble> {
        let mut request = Request::new(method, format!("{}{path}", self.url));
        if !body.is_empty() {
            // Both servers accept this content type for NDJSON, too.
            request = request.header("content-type", "application/json");
        }
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        request.body = body;
        request.timeout_ms = Some(self.timeout_ms);
        self.host.start(request).map_err(unanswered)
    }

    /// Sends a request, and returns its successful response.
    pub(crate) fn send(
        &self,
        method: &str,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Response, Trouble> {
        answered(self.start(method, path, body)?.wait(), Quotable::Yes)
    }
}

pub(crate) fn unanswered(error: HttpError) -> Trouble {
    match wording::unanswered("a request to the search server", error) {
        Error::Retryable(failure) => Trouble::NotProcessed(failure),
        Error::Unknown(failure) => Trouble::MaybeProcessed(failure),
        Error::Permanent(failure) => Trouble::Refused(Refusal {
            status: 0,
            kind: String::new(),
            failure,
        }),
        Error::Conflict(_) => unexpected(),
    }
}

/// The error of a response, or of an item of a bulk response.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServerError {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) reason: String,
    /// The index that it is about.
    index: Option<String>,
    /// The error behind it.
    pub(crate) caused_by: Option<Box<ServerError>>,
}

impl ServerError {
    fn chain(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |error| error.caused_by.as_deref())
    }

    fn mentions(&self, text: &str) -> bool {
        self.chain().any(|error| error.reason.contains(text))
    }

    /// The server's message with its causes. It may quote row values.
    pub(crate) fn message(&self) -> String {
        let reasons: Vec<_> = self.chain().map(|error| error.reason.as_str()).collect();
        reasons.join(": ")
    }
}

/// The body of a response with an error. Some errors have only a text.
#[derive(Deserialize)]
#[serde(untagged)]
enum ErrorBody {
    Typed {
        error: ServerError,
    },
    Text {
        error: String,
    },
    /// A document that was not found.
    Absent {
        #[serde(rename = "found")]
        _found: bool,
    },
}

/// Returns the response if it is a success.
pub(crate) fn answered(
    response: Result<Response, HttpError>,
    quotable: Quotable,
) -> Result<Response, Trouble> {
    let response = response.map_err(unanswered)?;
    if (200..300).contains(&response.status) {
        return Ok(response);
    }
    let error = |kind: &str, reason: &str| ServerError {
        kind: kind.into(),
        reason: reason.into(),
        ..ServerError::default()
    };
    let error = match serde_json::from_slice(&response.body) {
        Ok(ErrorBody::Typed { error }) => error,
        Ok(ErrorBody::Text { error: reason }) => error("", &reason),
        Ok(ErrorBody::Absent { .. }) => error("document_missing", "there is no such document"),
        Err(_) => {
            let text = std::str::from_utf8(&response.body);
            error("", text.unwrap_or("the response is not text"))
        }
    };
    let pause = response.retry_after_ms();
    // The server's own 404 is JSON. An ingress sends text while it has no route, as in a rollout.
    let is_unrouted =
        response.status == 404 && response.body.first().is_some_and(|byte| *byte != b'{');
    Err(match trouble(response.status, &error, quotable, pause) {
        Trouble::Refused(refusal) if is_unrouted => Trouble::NotProcessed(refusal.failure),
        trouble => trouble,
    })
}

/// Fails if a search or refresh is partial, which the server reports with status 200.
///
/// This is not for writes: there, a failed replica is taken out of service, and the write stands.
pub(crate) fn of_all_shards(response: Response) -> Result<Response, Trouble> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Summary {
        #[serde(rename = "_shards")]
        shards: Shards,
        timed_out: bool,
        hits: Option<IgnoredAny>,
        pit_id: Option<IgnoredAny>,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Shards {
        total: u64,
        successful: u64,
        failed: u64,
    }
    let summary: Summary = serde_json::from_slice(&response.body).map_err(|_| unexpected())?;
    let total = summary.shards.total;
    let mut failed = summary.shards.failed;
    // A search may not count unavailable shards as failed. A refresh has unassigned replicas in its total.
    if summary.hits.is_some() || summary.pit_id.is_some() {
        failed = failed.max(total.saturating_sub(summary.shards.successful));
    }
    let what = match failed {
        0 if !summary.timed_out => return Ok(response),
        0 => "the search timed out".to_owned(),
        _ => format!("{failed} of {total} shards failed"),
    };
    let message = format!("the search server returned a partial result: {what}");
    let failure = Failure::new("shards-failed", message).advise("Check `GET /_cluster/health`");
    Err(Trouble::MaybeProcessed(failure))
}

/// What an error of the server means.
pub(crate) fn trouble(
    status: u16,
    error: &ServerError,
    quotable: Quotable,
    pause_ms: Option<u32>,
) -> Trouble {
    let is_quoted = quotable == Quotable::Yes || WITHOUT_VALUES.contains(&&*error.kind);
    let index = match &error.index {
        Some(index) if is_name(index) => shortened(index),
        _ => "<index>".into(),
    };
    let text = match is_quoted {
        true => quotation(&error.reason),
        false => "its message is not shown, because it may contain row values".into(),
    };
    let unblock = |how: &str| {
        format!("If the disk was full, free some space. If the block remains, set {how} to null")
    };
    let (code, hint): (_, &str) = match (status, error.kind.as_str()) {
        (_, "cluster_block_exception") => (
            "index-blocked",
            &unblock("`index.blocks.read_only_allow_delete` of the index"),
        ),
        (_, "index_create_block_exception") => (
            "index-blocked",
            &unblock("the cluster setting `cluster.blocks.create_index`"),
        ),
        (_, "index_closed_exception") => (
            "index-closed",
            &format!("The index is closed. Open it with `POST /{index}/_open`"),
        ),
        (401, _) => (
            "unauthorized",
            "Check `headers` and the secret that it names",
        ),
        (403, _) => (
            "forbidden",
            "The user needs the permissions that the README of this sink lists",
        ),
        (404, "") => ("not-found", "Check `url`"),
        (400, "") if error.reason.starts_with(NO_HANDLER) => (
            "not-found",
            "If `url` has a path that names an index, remove the path and set `index` instead",
        ),
        (413, _) => ("request-too-large", "Lower `max_request_bytes`"),
        _ if error.reason.contains(FIELD_LIMIT) => (
            "too-many-fields",
            "The index would exceed its field limit. Raise the limit with `settings`, for example \
             `settings = { \"mapping.total_fields.limit\" = 2000 }`. Each column of type text \
             counts twice, unless `fields` gives it another type",
        ),
        _ if error.mentions(RESULT_WINDOW) => ("page-too-large", ""),
        (429, _) => ("rate-limited", ""),
        (300..=399, _) => ("redirected", "Redirects are not followed: check `url`"),
        (500.., _) => ("server-error", ""),
        _ => ("refused", ""),
    };
    let kind = match error.kind.as_str() {
        kind if is_name(kind) => format!(" ({})", shortened(kind)),
        _ => String::new(),
    };
    let message = format!("the search server returned {status}{kind}: {text}");
    let mut failure = Failure::new(code, message).retry_after_ms(pause_ms);
    failure.remedy = (!hint.is_empty()).then(|| hint.into());
    // 500 with this type is a rejected change of the cluster's state.
    let is_state_rejected = status == 500 && error.kind == "illegal_state_exception";
    match (status, code) {
        // An index that is blocked or closed now may be usable later.
        (_, "index-blocked" | "index-closed") | (429, _) => Trouble::NotProcessed(failure),
        (408 | 500.., _) if !is_state_rejected => Trouble::MaybeProcessed(failure),
        _ => Trouble::Refused(Refusal {
            status,
            kind: error.kind.clone(),
            failure,
        }),
    }
}

/// The error for a response that cannot be parsed as the server's.
pub(crate) fn unexpected() -> Trouble {
    Trouble::MaybeProcessed(
        Failure::new(
            "unexpected-answer",
            "the response is truncated, or is not from OpenSearch or Elasticsearch",
        )
        .advise("check `url`"),
    )
}

/// Whether a name from the server can stand in a message without quotes.
pub(crate) fn is_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "_-.".contains(c);
    !text.is_empty() && text.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(status: u16, body: &[u8]) -> String {
        let response = Response {
            status,
            headers: Vec::new(),
            body: body.to_vec(),
        };
        match answered(Ok(response), Quotable::HoldsRows) {
            Err(trouble) => trouble.of_idempotent().to_string(),
            Ok(_) => panic!("{status} is an error"),
        }
    }

    #[test]
    fn an_error_says_what_it_can_without_row_values() {
        for (status, kind, reason, says) in [
            (
                403,
                "security_exception",
                "no permissions for [indices:data/write/bulk] and User [name=joe]",
                "User [name=joe]”. The user needs",
            ),
            (
                429,
                "cluster_block_exception",
                "index [docs] blocked by: [read-only-allow-delete block];",
                "block]”. If the disk was full",
            ),
            (
                400,
                "illegal_argument_exception",
                "Limit of total fields [1000] has been exceeded: secret",
                "exceed its field limit",
            ),
        ] {
            let body = serde_json::json!({ "error": { "type": kind, "reason": reason } });
            let message = message(status, body.to_string().as_bytes());
            assert!(message.contains(says), "{message}");
            assert!(!message.contains("secret"), "{message}");
        }
    }

    #[test]
    fn an_unassigned_shard_fails_a_search_but_not_a_refresh() {
        // What OpenSearch 2.19 reports for an unassigned primary.
        let shards = r#""_shards":{"total":2,"successful":1,"skipped":0,"failed":0}"#;
        for (rest, is_complete) in [
            (r#","hits":{}"#, false),
            (r#","pit_id":"a""#, false),
            ("", true),
        ] {
            let response = Response {
                status: 200,
                headers: Vec::new(),
                body: format!("{{{shards}{rest}}}").into(),
            };
            assert_eq!(of_all_shards(response).is_ok(), is_complete, "{rest}");
        }
    }

    #[test]
    fn an_answer_that_is_not_text_is_not_shown() {
        let response = Response {
            status: 404,
            headers: Vec::new(),
            body: vec![0x1f, 0x8b, 0xff],
        };
        let trouble = answered(Ok(response), Quotable::Yes).expect_err("an error");
        assert!(trouble.transient().is_some(), "a gateway has sent it");
        let message = trouble.of_idempotent().to_string();
        assert!(message.contains("the response is not text"), "{message}");
    }
}
