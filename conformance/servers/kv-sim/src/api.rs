//! Processes one request.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{ETAG, HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::fault::{Fault, FaultRule};
use crate::shared::Shared;
use crate::store::{Change, Condition, Range, tag};

/// The page size when the request does not give one.
const PAGE: usize = 1_000;

/// A fault rule has closed the connection.
#[derive(Debug, thiserror::Error)]
#[error("the connection is closed by a fault")]
pub(crate) struct Cut;

type Answer = Response<Full<Bytes>>;

/// Why a request is rejected.
struct Refusal {
    status: StatusCode,
    text: String,
    /// The current version of the store, if the response has one.
    version: Option<u64>,
}

/// Answers a request, unless a fault rule replaces the response.
pub(crate) async fn answer(shared: &Shared, request: Request<Incoming>) -> Result<Answer, Cut> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    // If a connection is closed with unread bytes, it is reset, and the client may lose the
    // response. So the body is always read.
    let body = read(body, shared.body_bytes).await;
    if path == "/faults" {
        return Ok(body
            .and_then(|body| order_faults(shared, &head.method, &body))
            .unwrap_or_else(Refusal::answer));
    }
    let fault = shared.faults().take(head.method.as_str(), path);
    match fault {
        Some(Fault::Cut) => return Err(Cut),
        Some(Fault::Status {
            code,
            retry_after_s,
        }) => return Ok(ordered(code, retry_after_s)),
        Some(Fault::Delay { ms }) => tokio::time::sleep(Duration::from_millis(ms)).await,
        Some(Fault::LoseAnswer) | None => {}
    }
    let query = head.uri.query().unwrap_or_default();
    let answer = body
        .and_then(|body| route(shared, &head.method, path, query, &head.headers, &body))
        .unwrap_or_else(Refusal::answer);
    match fault {
        Some(Fault::LoseAnswer) => Err(Cut),
        _ => Ok(answer),
    }
}

async fn read(mut body: Incoming, limit: usize) -> Result<Vec<u8>, Refusal> {
    let mut bytes = Vec::new();
    let mut received = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Refusal::bad("the request body ended early"))?;
        if let Some(data) = frame.data_ref() {
            received += data.len();
            if received <= limit {
                bytes.extend_from_slice(data);
            }
        }
    }
    if received > limit {
        let text = format!("the body has {received} bytes, and the limit is {limit}");
        return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    Ok(bytes)
}

fn order_faults(shared: &Shared, method: &Method, body: &[u8]) -> Result<Answer, Refusal> {
    match method.as_str() {
        "POST" => shared.faults().add(json::<Vec<FaultRule>>(body)?),
        "DELETE" => shared.faults().clear(),
        _ => return Err(Refusal::method("POST and DELETE")),
    }
    Ok(respond(StatusCode::NO_CONTENT, None, Vec::new()))
}

fn route(
    shared: &Shared,
    method: &Method,
    path: &str,
    query: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Answer, Refusal> {
    let Some(path) = path.strip_prefix("/stores/") else {
        return Err(Refusal::missing("there is nothing here but /stores/STORE"));
    };
    let (store, key) = match path.split_once('/') {
        Some((store, key)) => (store, Some(decode(key)?)),
        None => (path, None),
    };
    let store = decode(store)?;
    if store.is_empty() {
        return Err(Refusal::missing("the name of the store is empty"));
    }
    match (method.as_str(), key) {
        ("GET", Some(key)) => value(shared, &store, &key),
        ("GET", None) => page(shared, &store, query),
        ("PATCH", None) => change(shared, &store, &condition(headers)?, json(body)?),
        ("POST", None) => change(shared, &store, &Condition::Any, json(body)?),
        ("PUT", Some(key)) => {
            let set = [(key, Some(json(body)?))].into();
            change(
                shared,
                &store,
                &Condition::Any,
                Change {
                    set,
                    ..Change::default()
                },
            )
        }
        ("DELETE", key) => {
            let deletion = Change {
                delete_prefix: Vec::from_iter(key.is_none().then(String::new)),
                set: key.into_iter().map(|key| (key, None)).collect(),
            };
            change(shared, &store, &Condition::Any, deletion)
        }
        (_, Some(_)) => Err(Refusal::method("GET, PUT and DELETE")),
        (_, None) => Err(Refusal::method("GET, PATCH, POST and DELETE")),
    }
}

fn value(shared: &Shared, store: &str, key: &str) -> Result<Answer, Refusal> {
    let stores = shared.stores();
    let store = stores.get(store);
    let store = store.ok_or_else(|| Refusal::missing("there is no such store"))?;
    let value = store.values.get(key).ok_or_else(|| Refusal {
        version: Some(store.version),
        ..Refusal::missing("there is no such key")
    })?;
    let body = value.get().as_bytes().to_vec();
    Ok(respond(StatusCode::OK, Some(store.version), body))
}

fn page(shared: &Shared, store: &str, query: &str) -> Result<Answer, Refusal> {
    let mut range = Range {
        prefix: String::new(),
        after: None,
        limit: PAGE,
    };
    for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
        match &*name {
            "prefix" => range.prefix = value.into_owned(),
            "after" => range.after = Some(value.into_owned()),
            "limit" => {
                let limit = value.parse().ok().filter(|limit| *limit > 0);
                range.limit = limit.ok_or_else(|| Refusal::bad("limit is no positive number"))?;
            }
            _ => return Err(Refusal::bad("the query has prefix, after and limit only")),
        }
    }
    let stores = shared.stores();
    let store = stores.get(store);
    let store = store.ok_or_else(|| Refusal::missing("there is no such store"))?;
    Ok(respond(
        StatusCode::OK,
        Some(store.version),
        to_json(&store.page(&range)),
    ))
}

fn change(
    shared: &Shared,
    store: &str,
    condition: &Condition,
    change: Change,
) -> Result<Answer, Refusal> {
    match shared.stores().apply(store, condition, change) {
        Ok(version) => Ok(respond(StatusCode::NO_CONTENT, Some(version), Vec::new())),
        Err(version) => Err(Refusal {
            version,
            ..Refusal::new(
                StatusCode::PRECONDITION_FAILED,
                "the store has another version than the change was made for",
            )
        }),
    }
}

fn condition(headers: &HeaderMap) -> Result<Condition, Refusal> {
    let header = |name: HeaderName| headers.get(name).map(|value| value.to_str());
    match (header(IF_MATCH), header(IF_NONE_MATCH)) {
        (Some(Ok(tag)), None) => Ok(Condition::Tag(tag.to_owned())),
        (None, Some(Ok("*"))) => Ok(Condition::Absent),
        (None, None) => Err(Refusal::new(
            StatusCode::PRECONDITION_REQUIRED,
            "a change needs `If-Match` with the ETag of the store, or `If-None-Match: *` for a \
             new one",
        )),
        _ => Err(Refusal::bad(
            "a change has either `If-Match` with one ETag, or `If-None-Match: *`",
        )),
    }
}

fn decode(text: &str) -> Result<String, Refusal> {
    let decoded = percent_decode_str(text).decode_utf8();
    let decoded = decoded.map_err(|_| Refusal::bad("the path is not UTF-8"))?;
    Ok(decoded.into_owned())
}

fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::bad(format!("the body: {error}")))
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("keys are strings, and values are JSON")
}

impl Refusal {
    fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self {
            status,
            text: text.into(),
            version: None,
        }
    }

    fn bad(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    fn missing(text: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    fn method(allowed: &str) -> Self {
        let text = format!("this path has {allowed} only");
        Self::new(StatusCode::METHOD_NOT_ALLOWED, text)
    }

    fn answer(self) -> Answer {
        let body = to_json(&serde_json::json!({ "error": self.text }));
        respond(self.status, self.version, body)
    }
}

/// The response that a fault rule asks for.
fn ordered(status: u16, retry_after_s: Option<u32>) -> Answer {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut answer = Refusal::new(status, "ordered by a fault rule").answer();
    if let Some(seconds) = retry_after_s {
        answer.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    answer
}

fn respond(status: StatusCode, version: Option<u64>, body: Vec<u8>) -> Answer {
    let mut answer = Response::new(Full::new(Bytes::from(body)));
    *answer.status_mut() = status;
    let tag = version.map(tag).and_then(|tag| tag.parse().ok());
    if let Some(tag) = tag {
        answer.headers_mut().insert(ETAG, tag);
    }
    answer
}
