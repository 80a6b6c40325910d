//! Converts between the types of `wasmtime-wasi-http` and those of the client.

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Full};
use mz_sink_sandbox::Limit;
use mz_sink_sandbox::budget::{Budget, Held};
use wasmtime_wasi_http::{Error, WasiBody};

use super::resources;
use crate::{HttpClient, HttpError, Request, Response};

/// Libraries set these on every request. The client sets its own, so they are dropped.
const TRANSPORT_HEADERS: [&str; 7] = [
    "accept-encoding",
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "te",
    "transfer-encoding",
];

/// Waits for the guest to finish the body. Nothing is sent if it aborts.
pub(super) async fn request(
    request: http::Request<WasiBody>,
    timeout: Option<Duration>,
    client: &HttpClient,
    budget: &Budget,
) -> Result<Request, HttpError> {
    let (head, mut stream) = request.into_parts();
    // Charge for the head, which has left the resource table: the guest may keep the body open for
    // long.
    let url = head.uri.to_string();
    let size = head.method.as_str().len() + 2 * url.len() + resources::weigh_headers(&head.headers);
    let _permit = budget.take(size)?;
    let mut body = Held::empty(budget);
    while let Some(frame) = stream.frame().await {
        let frame =
            frame.map_err(|_| invalid("the body was not finished, or has the wrong length"))?;
        let data = frame
            .into_data()
            .map_err(|_| invalid("a request cannot have trailers"))?;
        let wanted = body.len() + data.len();
        let allowed = client.request_bytes();
        budget
            .usage()
            .check(Limit::HttpRequest, wanted as u64, allowed as u64)?;
        body.extend(&data)?;
    }
    Ok(Request {
        method: head.method.to_string(),
        url,
        headers: headers(&head)?,
        // The client takes a permit of its own.
        body: body.into_parts().0,
        timeout_ms: timeout.map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX)),
    })
}

fn headers(head: &Parts) -> Result<Vec<(String, String)>, HttpError> {
    let authority = head
        .uri
        .authority()
        .map_or("", |authority| authority.as_str());
    let is_redundant = |name: &HeaderName, value: &HeaderValue| {
        TRANSPORT_HEADERS.contains(&name.as_str())
            || name == http::header::HOST && value == authority
    };
    let kept = head.headers.iter().filter(|(n, v)| !is_redundant(n, v));
    kept.map(|(name, value)| match str::from_utf8(value.as_bytes()) {
        Ok(value) => Ok((name.to_string(), value.to_owned())),
        Err(_) => Err(invalid(&format!("the header {name} is not UTF-8"))),
    })
    .collect()
}

fn invalid(message: &str) -> HttpError {
    HttpError::Invalid(message.into())
}

pub(super) fn response(response: Response) -> http::Response<WasiBody> {
    let (headers, permit) = response.headers.into_parts();
    let body = Full::new(Bytes::from_owner(response.body)).map_err(move |never| {
        // The headers stay charged until the guest drops the body.
        let _ = &permit;
        match never {}
    });
    let mut converted = http::Response::new(body.boxed_unsync());
    *converted.status_mut() =
        StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    for (name, value) in headers {
        // A name is no longer valid if a secret in it was masked.
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            converted.headers_mut().append(name, value);
        }
    }
    converted
}

/// The code for the guest. Only after `ConnectionTerminated` and the limits on a response may the
/// server have processed the request.
pub(super) fn error(error: &HttpError) -> Error {
    match error {
        HttpError::Denied(_) => Error::HttpRequestDenied,
        HttpError::NotSent(_) => Error::DestinationUnavailable,
        HttpError::MaybeSent(_) => Error::ConnectionTerminated,
        HttpError::TooFast { .. } => Error::ConnectionLimitReached,
        HttpError::NeverFits { .. } => Error::HttpRequestBodySize(None),
        HttpError::Limit(exceeded) if exceeded.limit == Limit::HttpRequest => {
            Error::HttpRequestBodySize(Some(exceeded.wanted))
        }
        HttpError::Limit(exceeded) if exceeded.limit == Limit::HttpResponse => {
            Error::HttpResponseBodySize(Some(exceeded.wanted))
        }
        HttpError::Limit(exceeded) if exceeded.limit == Limit::HttpExchanges => {
            Error::ConnectionLimitReached
        }
        HttpError::Limit(_) | HttpError::Invalid(_) => {
            Error::InternalError(Some(error.guest_message().to_string()))
        }
    }
}
