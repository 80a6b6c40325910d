//! Requests to turbopuffer, and what the responses mean. Only this module looks at statuses and at
//! the texts of responses.

use mz_sink_guest::convergent::retry;
use mz_sink_guest::{Clock, Error, Exchange, Failure, Http, HttpError, Log, Request, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use crate::config::Config;
use crate::namespace_settings::Pinning;
use crate::schema::Table;

/// The maximum number of characters of the server's own text in a message.
const MAX_SERVER_TEXT: usize = 300;

/// Namespaces in a page of a listing: the maximum that turbopuffer returns.
const PAGE: usize = 1000;

/// Why a request did not succeed. The caller decides what follows from it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Certainly not processed; a retry may succeed.
    NotProcessed(Failure),
    /// May have been processed.
    MaybeProcessed(Failure),
    /// Rejected; a retry would be rejected, too.
    Refused(Failure),
    /// Rejected because of its content: for example, an attribute has another type than in the
    /// namespace.
    BadRequest(Failure),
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
        shortened(&self.server_message)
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

    /// Whether the API key lacks the permission for the request.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Trouble::Refused(failure) if matches!(&*failure.code, "forbidden" | "unauthorized"))
    }

    /// For requests that can be sent again without harm, and whose namespace must exist.
    pub(crate) fn of_idempotent(self) -> Error {
        match self {
            Trouble::NotProcessed(failure) | Trouble::MaybeProcessed(failure) => {
                Error::Retryable(failure)
            }
            Trouble::Refused(failure)
            | Trouble::BadRequest(failure)
            | Trouble::RowsRejected(failure, _)
            | Trouble::NoNamespace(failure) => Error::Permanent(failure),
        }
    }
}

/// The fields of a write's response that are used here.
#[derive(Debug, Deserialize)]
pub(crate) struct Written {
    status: String,
    rows_upserted: Option<u64>,
    rows_patched: Option<u64>,
    rows_deleted: Option<u64>,
    rows_remaining: Option<bool>,
    #[serde(default)]
    patched_ids: Vec<Value>,
}

impl Written {
    /// Rows that an upsert wrote; conditions may have skipped others.
    pub(crate) fn rows_upserted(&self) -> u64 {
        self.rows_upserted.unwrap_or(0)
    }

    /// Rows that a patch changed.
    pub(crate) fn rows_patched(&self) -> u64 {
        self.rows_patched.unwrap_or(0)
    }

    /// The ids of the rows that a patch changed, if the request asked for them.
    pub(crate) fn patched_ids(&self) -> &[Value] {
        &self.patched_ids
    }

    /// Rows that a filter deleted.
    pub(crate) fn rows_deleted(&self) -> u64 {
        self.rows_deleted.unwrap_or(0)
    }

    /// Whether a filter may match more rows than one request can change.
    pub(crate) fn rows_remaining(&self) -> bool {
        self.rows_remaining.unwrap_or(false)
    }
}

/// Sends requests with a placeholder for the API key; the host inserts the key.
pub(crate) struct Client<H> {
    host: H,
    base_url: String,
    authorization: String,
    pub(crate) timeout_ms: u32,
}

/// A write in flight.
pub(crate) struct Writing<E> {
    exchange: E,
    namespace: String,
    operation: Operation,
}

/// What a request does. This determines the permission that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Read,
    List,
    Write,
    /// The server's message may quote row values, so errors must not include it.
    WriteRows,
}

impl<H: Http> Client<H> {
    pub(crate) fn new(host: H, config: &Config) -> Result<Self, Error> {
        Ok(Client {
            host,
            base_url: config.base_url()?,
            authorization: format!("Bearer {{{{secret:{}}}}}", config.api_key_secret),
            timeout_ms: config.timeout_ms,
        })
    }

    pub(crate) fn host(&self) -> &H {
        &self.host
    }

    /// Starts a write of rows to a namespace.
    pub(crate) fn start_write_of_rows(
        &self,
        namespace: &str,
        body: Vec<u8>,
    ) -> Result<Writing<H::Exchange>, Trouble> {
        self.start_write(namespace, body, Operation::WriteRows)
    }

    fn start_write(
        &self,
        namespace: &str,
        body: Vec<u8>,
        operation: Operation,
    ) -> Result<Writing<H::Exchange>, Trouble> {
        let request = self.post(&format!("/v2/namespaces/{namespace}"), body);
        match self.host.start(request) {
            Ok(exchange) => Ok(Writing {
                exchange,
                namespace: namespace.to_owned(),
                operation,
            }),
            Err(error) => Err(unanswered(namespace, error)),
        }
    }

    /// Writes something other than rows and waits for the answer.
    pub(crate) fn write(&self, namespace: &str, body: Vec<u8>) -> Result<Written, Trouble> {
        self.start_write(namespace, body, Operation::Write)?.wait()
    }

    /// Declares the schema of a namespace that must exist.
    pub(crate) fn declare(&self, namespace: &str, table: &Table) -> Result<Written, Trouble> {
        let mut body = br#"{"create_namespace":false,"#.to_vec();
        table.push_schema(&mut body);
        body.push(b'}');
        self.write(namespace, body)
    }

    /// Creates a namespace, with the settings that only its first write can have.
    pub(crate) fn create(
        &self,
        namespace: &str,
        table: &Table,
        config: &Config,
    ) -> Result<Written, Trouble> {
        let mut body = String::from(r#"{"create_namespace":true,"#);
        if let Some(encryption) = &config.encryption {
            body += &format!(r#""encryption":{},"#, json!(encryption));
        }
        if let Some(sharding) = &config.sharding {
            body += &format!(r#""sharding":{},"#, json!(sharding));
        }
        let mut body = body.into_bytes();
        table.push_schema(&mut body);
        body.push(b'}');
        self.write(namespace, body)
    }

    /// Pins or unpins a namespace.
    pub(crate) fn pin(&self, namespace: &str, pinning: Pinning) -> Result<(), Trouble> {
        let body = json!({ "pinning": pinning }).to_string().into_bytes();
        let request = Request {
            method: "PATCH".into(),
            ..self.post(&format!("/v1/namespaces/{namespace}/metadata"), body)
        };
        answered::<IgnoredAny>(namespace, self.host.send(request), Operation::Write).map(drop)
    }

    /// Queries a namespace.
    pub(crate) fn query<T: DeserializeOwned>(
        &self,
        namespace: &str,
        body: Vec<u8>,
    ) -> Result<T, Trouble> {
        let request = self.post(&format!("/v2/namespaces/{namespace}/query"), body);
        let response = self.host.start(request).and_then(Exchange::wait);
        answered(namespace, response, Operation::Read)
    }

    /// Whether a namespace exists.
    pub(crate) fn exists(&self, namespace: &str) -> Result<bool, Trouble> {
        let body = br#"{"rank_by":["id","asc"],"limit":1,"consistency":{"level":"strong"}}"#;
        match self.query::<IgnoredAny>(namespace, body.to_vec()) {
            Ok(_) => Ok(true),
            Err(Trouble::NoNamespace(_)) => Ok(false),
            Err(trouble) => Err(trouble),
        }
    }

    /// Reads the metadata of a namespace.
    pub(crate) fn metadata(&self, namespace: &str) -> Result<Value, Trouble> {
        let request = Request {
            method: "GET".into(),
            ..self.post(&format!("/v2/namespaces/{namespace}/metadata"), Vec::new())
        };
        answered(namespace, self.host.send(request), Operation::Read)
    }

    /// Deletes a namespace. Returns false when there is none.
    pub(crate) fn delete(&self, namespace: &str) -> Result<bool, Trouble> {
        let request = Request {
            method: "DELETE".into(),
            ..self.post(&format!("/v2/namespaces/{namespace}"), Vec::new())
        };
        let response = self.host.start(request).and_then(Exchange::wait);
        match answered::<IgnoredAny>(namespace, response, Operation::Write) {
            Ok(_) => Ok(true),
            Err(Trouble::NoNamespace(_)) => Ok(false),
            Err(trouble) => Err(trouble),
        }
    }

    /// Returns a page of the namespaces whose names begin with `prefix`, and the cursor of the next
    /// page.
    pub(crate) fn list(
        &self,
        prefix: &str,
        cursor: Option<&str>,
    ) -> Result<(Vec<String>, Option<String>), Trouble> {
        let mut path = format!("/v1/namespaces?prefix={prefix}&page_size={PAGE}");
        if let Some(cursor) = cursor {
            path.push_str("&cursor=");
            path.extend(utf8_percent_encode(cursor, NON_ALPHANUMERIC));
        }
        let request = Request {
            method: "GET".into(),
            ..self.post(&path, Vec::new())
        };
        let response = self.host.start(request).and_then(Exchange::wait);
        let listing: Listing = answered(prefix, response, Operation::List)?;
        let names = listing.namespaces.into_iter().map(|n| n.id).collect();
        Ok((names, listing.next_cursor))
    }

    fn post(&self, path: &str, body: Vec<u8>) -> Request {
        Request {
            method: "POST".into(),
            url: format!("{}{path}", self.base_url),
            headers: vec![
                ("authorization".into(), self.authorization.clone()),
                ("content-type".into(), "application/json".into()),
            ],
            body,
            timeout_ms: Some(self.timeout_ms),
        }
    }
}

impl<H: Clock + Log> Client<H> {
    /// Repeats an idempotent request, with backoff, while it fails temporarily.
    pub(crate) fn retrying<T>(
        &self,
        request: impl FnMut() -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        retry(&self.host, Trouble::transient, request)
    }
}

impl<E: Exchange> Writing<E> {
    /// Waits for the response.
    pub(crate) fn wait(self) -> Result<Written, Trouble> {
        let written: Written = answered(&self.namespace, self.exchange.wait(), self.operation)?;
        if written.status == "OK" {
            Ok(written)
        } else {
            Err(Trouble::MaybeProcessed(Failure::new(
                "unexpected-answer",
                format!(
                    "turbopuffer returned a status other than OK for a write to `{}`",
                    self.namespace
                ),
            )))
        }
    }
}

fn unanswered(namespace: &str, error: HttpError) -> Trouble {
    let failure = |code, why: &str, text: &str| {
        Failure::new(
            code,
            format!("request to namespace `{namespace}` {why}: {text}"),
        )
    };
    match &error {
        // The host's text names the line to add to the configuration.
        HttpError::Denied(text) => Trouble::Refused(Failure::new("http-denied", text)),
        HttpError::NotSent(text) => {
            Trouble::NotProcessed(failure("not-sent", "could not be sent", text))
        }
        HttpError::MaybeSent(text) => {
            Trouble::MaybeProcessed(failure("no-answer", "got no response", text))
        }
        HttpError::Limit(text) => {
            Trouble::NotProcessed(failure("http-limit", "exceeded a host limit", text))
        }
        HttpError::Invalid(text) => {
            Trouble::Refused(failure("invalid-request", "is not valid HTTP", text))
        }
    }
}

fn answered<T: DeserializeOwned>(
    namespace: &str,
    response: Result<Response, HttpError>,
    operation: Operation,
) -> Result<T, Trouble> {
    let response = response.map_err(|error| unanswered(namespace, error))?;
    if response.status == 200 {
        return serde_json::from_slice(&response.body).map_err(|_| {
            Trouble::MaybeProcessed(Failure::new(
                "unexpected-answer",
                format!(
                    "namespace `{namespace}`: the response is not in turbopuffer's format. \
                     Check `base_url`"
                ),
            ))
        });
    }
    let (text, genuine) = server_message(&response);
    let text = if operation == Operation::WriteRows {
        "the response is not shown, because it may contain row values."
    } else {
        &text
    };
    let (code, hint) = match response.status {
        401 => ("unauthorized", " Check the secret that holds the API key."),
        403 => (
            "forbidden",
            match operation {
                Operation::Read => " The API key needs the read permission.",
                Operation::List => " The API key needs the list permission.",
                Operation::Write | Operation::WriteRows => {
                    " The API key needs the write permission."
                }
            },
        ),
        404 if genuine => ("no-namespace", ""),
        404 => ("not-found", " Check `base_url`."),
        413 => ("request-too-large", " Lower `max_request_bytes`."),
        429 => ("rate-limited", ""),
        300..=399 => (
            "redirected",
            " Redirects are not followed: check `base_url`.",
        ),
        500.. => ("server-error", ""),
        _ => ("refused", ""),
    };
    let failure = Failure::new(
        code,
        format!(
            "turbopuffer returned {} for namespace `{namespace}`: {}{hint}",
            response.status,
            shortened(text)
        ),
    )
    .retry_after_ms(response.retry_after_ms());
    Err(match response.status {
        400 | 413 | 422 if operation == Operation::WriteRows => {
            Trouble::RowsRejected(failure, Rejection::of(&response))
        }
        400 => Trouble::BadRequest(failure),
        404 if genuine => Trouble::NoNamespace(failure),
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

#[derive(Deserialize)]
struct Listing {
    namespaces: Vec<Listed>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Listed {
    id: String,
}

#[derive(Deserialize)]
struct ServerError {
    error: String,
}

/// Shortens a text and puts it on one line.
fn shortened(text: &str) -> String {
    let mut chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut short: String = chars.by_ref().take(MAX_SERVER_TEXT).collect();
    if chars.next().is_some() {
        short.push('…');
    }
    short
}
