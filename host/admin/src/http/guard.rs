//! What every request must fulfil, and what every answer says to browsers.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use mz_sink_message::{Message, quoted_setting};

use super::Admin;
use super::caller::Local;
use crate::access::{is_cross_site, is_own_host};
use crate::problem::Problem;

/// The largest body of a request. The longest is a list of dead letters.
const BODY: usize = 1 << 20;

/// A body must arrive within this time.
const WITHIN: Duration = Duration::from_secs(10);

/// The page needs nothing but its own files.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// Refuses what a page of another origin could have sent, and bodies that are too large or too slow.
pub(super) async fn check(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    let mut response = match accept(&admin, request).await {
        Ok(request) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    for (name, value) in HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().entry(name).or_insert(value);
    }
    response
}

async fn accept(admin: &Admin, request: Request) -> Result<Request, Problem> {
    let headers = request.headers();
    let is_local = request.extensions().get::<Local>().is_some();
    if !is_local && !is_own_host(headers, &admin.hosts) {
        let text = Message::new("the request's host name is not allowed").advise_with(
            "use the process's address, or add the name to {}",
            [quoted_setting("admin.hosts")],
        );
        return Err(Problem::new(
            StatusCode::MISDIRECTED_REQUEST,
            "unknown-host",
            text,
        ));
    }
    if is_cross_site(headers) {
        let text = "cross-origin requests are not allowed";
        return Err(Problem::new(StatusCode::FORBIDDEN, "cross-site", text));
    }
    // The one route for PUT reads its own body, after it has checked the token.
    if [Method::GET, Method::HEAD, Method::PUT].contains(request.method()) {
        return Ok(request);
    }
    let (parts, body) = request.into_parts();
    let body = tokio::time::timeout(WITHIN, to_bytes(body, BODY)).await;
    let Ok(body) = body else {
        let text = "the body did not arrive in time";
        return Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "timeout", text));
    };
    let body = body.map_err(|_| {
        let text = format!("the body exceeds {BODY} bytes, or was truncated");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body", text)
    })?;
    Ok(Request::from_parts(parts, Body::from(body)))
}

pub(super) async fn unknown_path() -> Problem {
    let text = Message::new("there is no such path").advise("see /openapi.json");
    Problem::new(StatusCode::NOT_FOUND, "unknown-path", text)
}

pub(super) async fn unknown_method() -> Problem {
    let text = Message::new("this path does not support the method").advise("see /openapi.json");
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "unknown-method", text)
}
