//! Outgoing HTTP requests, limited to what the operator granted.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, Failure};

/// An outgoing HTTP request. When sending it, the host replaces two kinds of placeholder.
/// `{{secret:NAME}}` becomes the secret's value, but only in the header `authorization: Bearer
/// {{secret:NAME}}` or in the header that the operator configured for that secret. `{{sign:NAME}}`
/// becomes a signature, computed by the operator's signing rule `NAME`.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// The HTTP method, such as `GET` or `POST`.
    pub method: String,
    /// An absolute URL with `http` or `https`.
    pub url: String,
    /// The header names and values, in order.
    pub headers: Vec<(String, String)>,
    /// The request body, which may be empty.
    pub body: Vec<u8>,
    /// The time from the start to the last byte of the response; `None` for the host's default.
    pub timeout_ms: Option<u32>,
}

impl Request {
    /// Creates a request without headers or a body.
    pub fn new(method: impl Into<String>, url: impl Into<String>) -> Self {
        Request {
            method: method.into(),
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout_ms: None,
        }
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Serializes `value` as the JSON body, and adds the `content-type` header.
    ///
    /// # Errors
    /// [`Error::Permanent`] when JSON cannot represent the value, such as a map with lists as keys.
    pub fn json(mut self, value: &impl Serialize) -> Result<Self, Error> {
        self.body = serde_json::to_vec(value)?;
        Ok(self.header("content-type", "application/json"))
    }
}

/// An HTTP response with any status, including an error status.
///
/// The compiler warns of a response that is dropped, because it may have refused the rows:
///
/// ```compile_fail
/// #![deny(unused_must_use)]
/// # use mz_sink_guest::{Http, Request, Result};
/// fn post(http: &impl Http, request: Request) -> Result {
///     http.send(request)?;
///     Ok(())
/// }
/// ```
///
/// Check it with [`Self::success`]:
///
/// ```
/// #![deny(unused_must_use)]
/// # use mz_sink_guest::{Http, Request, Result};
/// fn post(http: &impl Http, request: Request) -> Result {
///     http.send(request)?.success()?;
///     Ok(())
/// }
/// ```
#[derive(Clone, PartialEq, Eq)]
#[must_use = "the target may have refused the request; check the response with `success()?`"]
pub struct Response {
    /// HTTP status code.
    pub status: u16,
    /// The header names and values, in order.
    pub headers: Vec<(String, String)>,
    /// The response body, which may be empty.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the response if its status is 2xx, except 207.
    ///
    /// # Errors
    /// [`Error::Retryable`] when the status is 408, 425, 429 or 5xx, with the pause that the server
    /// asked for. [`Error::Permanent`] for all other statuses. The body is not quoted, because it
    /// may contain row values. A 207 (Multi-Status) can refuse single rows, so a sink that expects
    /// one must read its body instead of calling this.
    pub fn success(self) -> Result<SuccessfulResponse, Error> {
        let failure = Failure::new(
            format!("status-{}", self.status),
            format!("the server responded with status {}", self.status),
        );
        match self.status {
            207 => Err(Error::permanent(
                failure.code,
                "the server responded with status 207, so it may have refused some rows; for that \
                 status, read the body instead of calling `success()`, and reject those rows",
            )),
            200..=299 => Ok(SuccessfulResponse(self)),
            408 | 425 | 429 | 500.. => Err(Error::Retryable(
                failure.retry_after_ms(self.retry_after_ms()),
            )),
            _ => Err(Error::Permanent(failure)),
        }
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// [`Error::Permanent`] when the body is not valid JSON for this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.body)?)
    }

    /// Returns the value of the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = |(key, _): &&(String, String)| key.eq_ignore_ascii_case(name);
        self.headers
            .iter()
            .find(found)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the pause that the server asked for, in milliseconds. It is read from
    /// `retry-after-ms`, or from `retry-after` in whole seconds or as a date (RFC 9110, section
    /// 10.2.3).
    ///
    /// A date is compared with the server's own `date` header, because the clocks may differ;
    /// without that header there is no pause. The result saturates at `u32::MAX`, and the host
    /// applies its own upper bound.
    pub fn retry_after_ms(&self) -> Option<u32> {
        let number = |name| self.header(name)?.trim().parse::<u64>().ok();
        let seconds = || number("retry-after").map(|seconds| seconds.saturating_mul(1000));
        let pause = number("retry-after-ms")
            .or_else(seconds)
            .or_else(|| self.until_retry_date())?;
        Some(u32::try_from(pause).unwrap_or(u32::MAX))
    }

    fn until_retry_date(&self) -> Option<u64> {
        let date = |name| httpdate::parse_http_date(self.header(name)?.trim()).ok();
        // If the date has passed, no pause is necessary.
        let pause = date("retry-after")?.duration_since(date("date")?);
        Some(pause.unwrap_or_default().as_millis() as u64)
    }
}

/// A response that has passed [`Response::success`], and may therefore be dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuccessfulResponse(Response);

impl SuccessfulResponse {
    /// Returns the response, for example to take its body.
    pub fn into_inner(self) -> Response {
        self.0
    }
}

impl std::ops::Deref for SuccessfulResponse {
    type Target = Response;

    fn deref(&self) -> &Response {
        &self.0
    }
}

// `Debug` omits the body, which contains row values, and the headers, which may contain secrets.
impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} {} ({} bytes)",
            self.method,
            self.url,
            self.body.len()
        )
    }
}

impl std::fmt::Debug for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "status {} ({} bytes)", self.status, self.body.len())
    }
}

/// The reason why an HTTP request got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// The operator has not granted this request. The string is a single word for the kind of
    /// denial; the host's log says what to add to the configuration.
    #[error("{0}")]
    Denied(String),
    /// The server certainly did not process the request.
    #[error("{0}")]
    NotSent(String),
    /// The server may have processed the request: there was a timeout or a reset after sending
    /// began.
    #[error("{0}")]
    MaybeSent(String),
    /// The request exceeds a size or rate limit of the host.
    #[error("{0}")]
    Limit(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
}

/// Classifies an HTTP error for a write that uses compare-and-set. A request that may have been
/// sent makes the outcome unknown. A missing grant or an invalid request is permanent. Everything
/// else is retryable.
impl From<HttpError> for Error {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::Denied(text) => Error::permanent("http-denied", text),
            HttpError::Invalid(text) => Error::permanent("invalid-request", text),
            HttpError::NotSent(text) => Error::retryable("not-sent", text),
            HttpError::Limit(text) => Error::retryable("http-limit", text),
            HttpError::MaybeSent(text) => Error::unknown("no-answer", text),
        }
    }
}

/// A request in flight. Dropping the exchange abandons the request, which the server may still
/// process.
pub trait Exchange {
    /// Waits for the response.
    fn wait(self) -> Result<Response, HttpError>;

    /// Waits up to the timeout for the response, and returns whether [`Self::wait`] would return
    /// immediately. Returns `None` if the host does not support polling.
    fn poll_response(&self, _timeout_ms: u32) -> Option<bool> {
        None
    }
}

/// The capability to send HTTP requests.
pub trait Http {
    /// A request in flight.
    type Exchange: Exchange;

    /// Starts a request. Several may be in flight.
    fn start(&self, request: Request) -> Result<Self::Exchange, HttpError>;

    /// Sends a request and waits for its response.
    fn send(&self, request: Request) -> Result<Response, HttpError> {
        self.start(request)?.wait()
    }

    /// Like [`Self::send`], but takes and returns the types of the `http` crate.
    fn send_http<B: Into<Vec<u8>>>(
        &self,
        request: http::Request<B>,
    ) -> Result<http::Response<Vec<u8>>, HttpError>
    where
        Self: Sized,
    {
        self.send(request.try_into()?).map(Into::into)
    }
}
