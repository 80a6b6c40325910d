//! Processes one request, from its first byte to its response: body, faults, log.

use std::future::pending;
use std::io::Read;
use std::time::{Duration, SystemTime};

use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, Request, Response, StatusCode};
use tokio::sync::watch;

use crate::body::Content;
use crate::control;
use crate::fault::Fault;
use crate::requests::{RecordedRequest, RequestSummary};
use crate::shared::Shared;

/// What an emulated service does with its requests.
pub trait Api: Send + Sync + 'static {
    /// The name of a method and path in logs and counts, such as `POST /{index}/_bulk`.
    fn route(&self, method: &str, path: &str) -> &'static str;

    /// The longest body, in bytes after decompression. Longer ones are refused with 413.
    fn max_body_bytes(&self) -> usize;

    /// How long a request waits before it is answered.
    fn latency(&self, _method: &str, _path: &str) -> Duration {
        Duration::ZERO
    }

    /// Answers a request.
    fn answer(&self, call: &Call<'_>) -> Answer;

    /// An error in the form of this service. The text names no values.
    fn refusal(&self, status: u16, text: &str) -> Answer;
}

/// A request whose body was read.
pub struct Call<'a> {
    /// The HTTP method in upper case.
    pub method: &'a str,
    /// The path without the query string.
    pub path: &'a str,
    /// The query string, or nothing.
    pub query: &'a str,
    /// All headers.
    pub headers: &'a HeaderMap,
    /// The body, decompressed.
    pub body: &'a [u8],
    /// The fault of this request. An API looks only at the fields that are for some APIs.
    pub fault: &'a Fault,
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// HTTP status code.
    pub status: u16,
    /// Names and values, in addition to `content-type`.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// JSON.
    pub body: Vec<u8>,
}

impl Answer {
    /// A response without more headers.
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.into(),
        }
    }

    /// A response with this JSON.
    pub fn json(status: u16, body: &serde_json::Value) -> Self {
        Self::new(status, body.to_string())
    }
}

/// How a request can end without a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cut {
    #[error("the connection is closed by a fault")]
    Close,
    #[error("the connection is reset by a fault")]
    Reset,
}

/// The result of a request.
pub(crate) enum Ending {
    Answer(Response<Content>),
    Cut(Cut),
}

/// Answers a request, unless a fault rule replaces the response.
pub(crate) async fn answer(shared: &Shared, request: Request<Incoming>) -> Ending {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let method = head.method.as_str();
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());

    // If a connection is closed with unread bytes, it is reset, and the client may lose the
    // response. So the body is always read.
    let gzip = header(CONTENT_ENCODING.as_str()) == Some("gzip");
    let mut body_bytes = 0;
    let limit = shared.api.max_body_bytes();
    let body = read_body(body, gzip, limit, &mut body_bytes).await;
    if control::is_control(path) {
        let body = body.unwrap_or_default();
        let answer = control::answer(shared, method, path, &body);
        return Ending::Answer(respond(answer, false));
    }
    let text = body.as_deref().unwrap_or_default();
    let taken = shared.faults().take(method, path, text);
    let mut summary = RequestSummary {
        number: 0,
        method: method.to_owned(),
        path: path.to_owned(),
        route: shared.api.route(method, path),
        status: None,
        body_bytes,
        retry_count: header("x-stainless-retry-count").and_then(|text| text.parse().ok()),
        faulted: taken.is_some(),
    };
    let (fault, mut held) = taken.map_or_else(Default::default, |taken| (taken.fault, taken.held));
    if fault.hold {
        released(held.take()).await;
    }
    let delay = Duration::from_millis(fault.delay_ms) + shared.api.latency(method, path);
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    if fault.hang {
        shared.requests().add(summary);
        return pending().await;
    }
    if fault.reset {
        shared.requests().add(summary);
        return Ending::Cut(Cut::Reset);
    }

    let run = || match &body {
        Ok(body) => shared.api.answer(&Call {
            method,
            path,
            query: head.uri.query().unwrap_or_default(),
            headers: &head.headers,
            body,
            fault: &fault,
        }),
        Err(Unread { status, text }) => shared.api.refusal(*status, text),
    };
    let ending = faulty(&*shared.api, &fault, run);
    released(held).await;
    if let Ending::Answer(answer) = &ending {
        summary.status = Some(answer.status().as_u16());
        if answer.status().is_success()
            && let Some(recording) = &mut shared.requests().recording
        {
            recording.push(RecordedRequest {
                method: method.to_owned(),
                uri: head.uri.to_string(),
                content_type: header(CONTENT_TYPE.as_str()).map(str::to_owned),
                body: String::from_utf8_lossy(text).into_owned(),
            });
        }
    }
    shared.requests().add(summary);
    ending
}

/// Waits until the fault rules are removed, if the request or its response is held.
async fn released(held: Option<watch::Receiver<()>>) {
    if let Some(mut held) = held {
        // Nothing is ever sent on this channel. The error means that the request may continue.
        let _ = held.changed().await;
    }
}

/// Runs the request unless the fault replaces it.
fn faulty(api: &dyn Api, fault: &Fault, run: impl FnOnce() -> Answer) -> Ending {
    let is_replaced = fault.status.is_some() || fault.garbage;
    if is_replaced && !fault.after_apply {
        return Ending::Answer(respond(replacement(api, fault), false));
    }
    let answer = run();
    if is_replaced {
        return Ending::Answer(respond(replacement(api, fault), false));
    }
    if fault.drop_after_apply {
        return Ending::Cut(Cut::Close);
    }
    Ending::Answer(respond(answer, fault.cut_answer))
}

fn replacement(api: &dyn Api, fault: &Fault) -> Answer {
    let Some(status) = fault.status else {
        return Answer::new(200, "<html>not what you asked for");
    };
    let mut answer = api.refusal(status, "fault injected by the emulator");
    if let Some(seconds) = fault.retry_after_s {
        let value = match fault.retry_after_date {
            true => date_in(seconds),
            false => seconds.into(),
        };
        answer.headers.push((RETRY_AFTER, value));
    }
    answer
}

fn date_in(seconds: u64) -> HeaderValue {
    let date = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(seconds));
    HeaderValue::try_from(date).unwrap_or_else(|_| HeaderValue::from_static(""))
}

fn respond(answer: Answer, is_cut: bool) -> Response<Content> {
    let mut response = Response::new(Content::new(answer.body.into(), is_cut));
    // A fault rule may ask for a status that does not exist in HTTP.
    *response.status_mut() =
        StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.extend(answer.headers);
    response
}

/// Why a body could not be read.
struct Unread {
    status: u16,
    text: String,
}

async fn read_body(
    mut body: Incoming,
    gzip: bool,
    limit: usize,
    received: &mut usize,
) -> Result<Vec<u8>, Unread> {
    let refused = |status, text: String| Unread { status, text };
    let too_large = || refused(413, format!("request body is larger than {limit} bytes"));
    let announced = body.size_hint().exact().unwrap_or(0);
    let mut bytes = Vec::with_capacity(usize::try_from(announced).unwrap_or(limit).min(limit));
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| refused(400, "the request body ended early".into()))?;
        if let Some(data) = frame.data_ref() {
            *received += data.len();
            // The rest is still read, so that the client gets the response.
            if *received <= limit {
                bytes.extend_from_slice(data);
            }
        }
    }
    if *received > limit {
        return Err(too_large());
    }
    if !gzip {
        return Ok(bytes);
    }
    let mut plain = Vec::new();
    flate2::read::MultiGzDecoder::new(bytes.as_slice())
        .take(limit as u64 + 1)
        .read_to_end(&mut plain)
        .map_err(|_| refused(400, "the request body is not valid gzip".into()))?;
    if plain.len() > limit {
        return Err(too_large());
    }
    Ok(plain)
}
