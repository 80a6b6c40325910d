//! Adapts to the proxies and gateways in front of a target, so that no sink mistakes their refusals
//! for a bad row or a missing privilege.

use http::header::{CONTENT_LENGTH, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use mz_sink_message::Message;

pub(super) const PROXY_LOGIN_ADVICE: &str = "check username and password_secret in [grants.proxy]";

/// How AWS, Google and GitHub describe throttling in a 403, in lower case.
const THROTTLING_PHRASES: [&str; 8] = [
    "rate exceeded",
    "throttlingexception",
    "request throttled",
    "requestthrottled",
    "too many requests",
    "ratelimitexceeded",
    "rate limit exceeded",
    "secondary rate limit",
];

/// The rest of a body is more likely to quote a row than to name the error.
const SEARCHED_BYTES: usize = 512;

/// hyper omits the length of an empty body, which gets 411 from Google's front end and IIS.
pub(super) fn declare_empty_body(request: &mut reqwest::Request) {
    let body = request.body().and_then(reqwest::Body::as_bytes);
    if matches!(
        *request.method(),
        Method::POST | Method::PUT | Method::PATCH
    ) && body.is_none_or(<[u8]>::is_empty)
    {
        let zero = HeaderValue::from_static("0");
        request.headers_mut().insert(CONTENT_LENGTH, zero);
    }
}

/// Fails if a proxy did not forward the request. For `https`, the tunnel fails in these cases.
pub(super) fn check_forwarded(response: &reqwest::Response) -> Result<(), Message> {
    let status = response.status();
    let advice = match status {
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => PROXY_LOGIN_ADVICE,
        StatusCode::NETWORK_AUTHENTICATION_REQUIRED => "give this machine access to the network",
        StatusCode::MISDIRECTED_REQUEST => "check the routes of the gateway for this host name",
        StatusCode::FORBIDDEN if is_proxy_error(response.headers()) => {
            "allow this server in the proxy's rules"
        }
        _ => return Ok(()),
    };
    Err(Message::new(format!("a proxy responded with {status}")).advise(advice))
}

/// Recognises Squid's header and that of RFC 9209.
fn is_proxy_error(headers: &HeaderMap) -> bool {
    let is_denial = |header: &HeaderValue| {
        header
            .to_str()
            .is_ok_and(|text| text.contains("http_request_denied"))
    };
    headers.contains_key("x-squid-error") || headers.get_all("proxy-status").iter().any(is_denial)
}

/// The status for the sink. A 403 that throttles becomes 429, which every sink retries.
pub(super) fn normalized_status(
    status: StatusCode,
    reason: &[u8],
    headers: &HeaderMap,
    body: &[u8],
) -> StatusCode {
    let mentions_throttling = |text: &[u8]| {
        let start = String::from_utf8_lossy(&text[..text.len().min(SEARCHED_BYTES)]).to_lowercase();
        THROTTLING_PHRASES
            .iter()
            .any(|phrase| start.contains(phrase))
    };
    if status == StatusCode::FORBIDDEN
        && (headers.contains_key(RETRY_AFTER)
            || mentions_throttling(reason)
            || mentions_throttling(body))
    {
        StatusCode::TOO_MANY_REQUESTS
    } else {
        status
    }
}
