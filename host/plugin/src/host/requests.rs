//! Audits the requests of one call, to notice a commit that may have lost rows, and to classify an
//! error that the sink did not.
//!
//! A request has *failed* if it got a 408, 425, 429, 5xx or no response, or if the sink dropped it. Any of
//! these resolves a failure:
//!
//! | later in the same call | typical cause |
//! | --- | --- |
//! | the same method, path, query and body get another status | a retry, perhaps on another host |
//! | after `clock.sleep`, the same method, path and size do | a retry with a new timestamp in its body |
//! | smaller requests with the same method and path add up to about its size | it was split |
//! | the sink rejects a row | it was dead-lettered |
//! | the sink logs the field `mz:handled` | its author has declared the failure handled |
//! | the sink pulls the first rows of a snapshot | it was optional cleanup, and had no rows |
//!
//! A failed `GET` or `HEAD` can explain an error, but does not make a commit suspect.

use std::sync::{Arc, Mutex};

use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_message::Message;

use super::Responses;
use crate::mutex::lock;

/// The most failures that are tracked. One is enough for a warning.
const MAX_FAILURES: usize = 1024;

/// The codes with which the SDKs report an error that the sink's author did not classify.
const UNCLASSIFIED: [&str; 3] = ["exception", "error", "unexpected-json"];

/// A sign of a bug in a sink or its settings, which the host reports without stopping the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// The sink committed without waiting for a response.
    RequestOpen,
    /// The sink committed after a failed request that was not resolved.
    RequestFailed,
    /// The sink sent a secret's placeholder where the host does not replace it.
    PlaceholderSent,
    /// A request got no response within `limits.http_timeout`.
    RequestTimedOut,
}

impl Hazard {
    /// Explains [`Self::PlaceholderSent`] for a request body.
    pub fn placeholder_in_body() -> Message {
        Message::new(
            "a request body contains a `{{secret:NAME}}` placeholder, which was sent literally, \
             because the host replaces placeholders only in headers",
        )
        .advise("send an OAuth client secret as the password of Basic authentication")
    }

    /// The name in the log. The SDKs use the same codes when they fail a write.
    pub fn code(self) -> &'static str {
        match self {
            Self::RequestOpen => "request-open",
            Self::RequestFailed => "request-failed",
            Self::PlaceholderSent => "placeholder-sent",
            Self::RequestTimedOut => "request-timeout",
        }
    }
}

/// Identifies a request without keeping its contents.
#[derive(Clone, Copy, Debug)]
pub struct RequestId {
    /// A hash of the method and path.
    pub route: u64,
    /// A hash of the method, path, query and body.
    pub content: u64,
    /// The size of the body.
    pub bytes: usize,
    /// Whether the method only reads.
    pub is_read: bool,
}

/// What a server responded.
#[derive(Clone, Copy, Debug)]
pub struct ResponseHead {
    /// The HTTP status.
    pub status: u16,
    /// The delay that the server requested with `Retry-After`.
    pub retry_after_ms: Option<u32>,
}

#[derive(Clone, Copy)]
enum Cause {
    Status(ResponseHead),
    NoResponse,
    /// The host has refused the request, which may be repeated after this many milliseconds.
    RateLimited(u32),
    Dropped,
}

impl Cause {
    /// The delay in milliseconds, if the request was throttled.
    fn retry_after_ms(self) -> Option<u32> {
        match self {
            Self::Status(head) if head.status == 429 => Some(head.retry_after_ms.unwrap_or(0)),
            Self::Status(head) if head.status == 503 => head.retry_after_ms,
            Self::RateLimited(wait) => Some(wait),
            _ => None,
        }
    }
}

struct FailedRequest {
    id: RequestId,
    cause: Cause,
    /// The number and total size of the later, smaller requests into which it may have been split.
    parts: (usize, usize),
    /// Whether the sink has slept since the failure.
    has_backoff: bool,
}

impl FailedRequest {
    /// Accounts for the request `by`, which got a final status, and returns whether it resolves
    /// this failure.
    fn resolve(&mut self, by: RequestId) -> bool {
        if by.route == self.id.route && by.bytes < self.id.bytes {
            self.parts = (self.parts.0 + 1, self.parts.1 + by.bytes);
        }
        // Compressed parts can add up to less than the whole.
        let is_split = self.parts.0 > 1 && self.parts.1 >= self.id.bytes / 4 * 3;
        let is_similar = (by.route, by.bytes) == (self.id.route, self.id.bytes);
        is_split || (self.has_backoff && is_similar) || by.content == self.id.content
    }
}

#[derive(Default)]
struct Audit {
    started: u64,
    open: usize,
    failures: Vec<FailedRequest>,
    /// The last 4xx, and how many requests had started by then. A later request supersedes it,
    /// because the sink has evidently handled it.
    client_error: Option<(ResponseHead, u64)>,
    responses: Responses,
}

impl Audit {
    fn fail(&mut self, id: RequestId, cause: Cause) {
        self.failures
            .retain(|failure| failure.id.content != id.content);
        if self.failures.len() < MAX_FAILURES {
            self.failures.push(FailedRequest {
                id,
                cause,
                parts: (0, 0),
                has_backoff: false,
            });
        }
    }

    fn respond(&mut self, id: RequestId, number: u64, head: ResponseHead) {
        if matches!(head.status, 408 | 425 | 429 | 500..) {
            return self.fail(id, Cause::Status(head));
        }
        self.failures.retain_mut(|failed| !failed.resolve(id));
        if head.status >= 400 {
            self.client_error = Some((head, self.started));
        } else {
            self.client_error.take_if(|(_, started)| number > *started);
        }
    }
}

/// The requests of one call. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<Mutex<Audit>>);

impl Requests {
    pub(crate) fn open(&self) -> OpenRequest {
        let mut audit = lock(&self.0);
        audit.started += 1;
        audit.open += 1;
        OpenRequest {
            requests: self.clone(),
            number: audit.started,
            id: None,
        }
    }

    /// Records that the sink sleeps, perhaps before a retry. Returns whether the last failed
    /// request got a 429.
    pub(crate) fn back_off(&self) -> bool {
        let failures = &mut lock(&self.0).failures;
        for failed in failures.iter_mut() {
            failed.has_backoff = true;
        }
        failures
            .last()
            .is_some_and(|failed| matches!(failed.cause, Cause::Status(head) if head.status == 429))
    }

    /// Presumes that the sink has handled the responses so far.
    pub(crate) fn resolve_all(&self) {
        let mut audit = lock(&self.0);
        audit.failures.clear();
        audit.client_error = None;
        audit.responses.set_handled();
    }

    pub(crate) fn responses(&self) -> Responses {
        lock(&self.0).responses.clone()
    }

    /// Why a commit at this point may lose rows, with the warning for the operator.
    pub(crate) fn hazard(&self) -> Option<(Hazard, String)> {
        let audit = lock(&self.0);
        let cause = match audit.open {
            0 => {
                audit
                    .failures
                    .iter()
                    .rfind(|failure| !failure.id.is_read)?
                    .cause
            }
            _ => Cause::Dropped,
        };
        let outcome = match cause {
            Cause::Status(head) => format!("status {}", head.status),
            Cause::NoResponse | Cause::RateLimited(_) => "no response".into(),
            Cause::Dropped => {
                let text = "the sink committed a batch while a request was still open, so rows \
                            may be lost; its author should look for a missing `await`";
                return Some((Hazard::RequestOpen, text.into()));
            }
        };
        let text = format!(
            "the sink committed a batch although a request got {outcome} and no retry succeeded, \
             so rows may be lost; its author should check the result of every request"
        );
        Some((Hazard::RequestFailed, text))
    }

    /// Classifies an error by the responses that preceded it, and adds the delay that they ask for unless
    /// the sink has chosen one.
    pub(crate) fn classify(&self, error: SinkError) -> SinkError {
        let mut error = self.classify_exception(error);
        if let SinkError::Retryable(failure) | SinkError::Unknown(failure) = &mut error {
            failure.retry_after_ms = failure.retry_after_ms.or_else(|| self.retry_after_ms());
        }
        error
    }

    /// The longest delay of the unresolved failures, if the last of them was throttled.
    fn retry_after_ms(&self) -> Option<u32> {
        let audit = lock(&self.0);
        let causes = audit.failures.iter().rev().map(|failed| failed.cause);
        let causes = causes.filter(|cause| !matches!(cause, Cause::Dropped));
        let mut delays = causes.map(Cause::retry_after_ms);
        let last = delays.next()??;
        Some(delays.flatten().fold(last, u32::max))
    }

    fn classify_exception(&self, error: SinkError) -> SinkError {
        let (SinkError::Retryable(failure)
        | SinkError::Permanent(failure)
        | SinkError::Unknown(failure)) = &error
        else {
            return error;
        };
        if !UNCLASSIFIED.contains(&failure.code.as_str()) {
            return error;
        }
        let audit = lock(&self.0);
        // An exception drops the other requests in flight, so those are not its cause.
        let mut causes = audit.failures.iter().rev().map(|failed| failed.cause);
        let cause = causes.find(|cause| !matches!(cause, Cause::Dropped));
        let head = match (cause, audit.client_error) {
            (Some(Cause::Status(head)), _) | (None, Some((head, _))) => head,
            (Some(Cause::RateLimited(_)), _) => {
                return SinkError::Unknown(Failure {
                    code: "http-limit".into(),
                    message: failure
                        .message
                        .clone()
                        .and("a rate limit is exhausted".into()),
                    retry_after_ms: None,
                });
            }
            (Some(_), _) => {
                return SinkError::Unknown(Failure {
                    code: "no-answer".into(),
                    message: failure
                        .message
                        .clone()
                        .and("a request got no response".into()),
                    retry_after_ms: None,
                });
            }
            (None, None) => return error,
        };
        let failure = Failure {
            code: format!("http-{}", head.status),
            message: failure
                .message
                .clone()
                .and(format!("a request got status {}", head.status).into()),
            retry_after_ms: head.retry_after_ms,
        };
        match head.status {
            // This may be a lost compare-and-set, which only reading the checkpoint can tell.
            409 if matches!(error, SinkError::Unknown(_)) => SinkError::Unknown(failure),
            409 | 412 => error,
            // The outcome is unknown, because earlier requests of the call may have committed.
            408 | 425 | 429 | 500.. => SinkError::Unknown(failure),
            _ => SinkError::Permanent(failure),
        }
    }
}

/// A request whose result the sink has not received. Dropping it after [`Self::sent`] is a failure.
pub struct OpenRequest {
    requests: Requests,
    number: u64,
    id: Option<RequestId>,
}

impl OpenRequest {
    /// Records that the request is on its way.
    pub fn sent(&mut self, id: RequestId) {
        self.id = Some(id);
    }

    /// Records that a rate limit has refused the request, for this many milliseconds.
    pub fn rate_limited(mut self, wait_ms: u32) {
        if let Some(id) = self.id.take() {
            lock(&self.requests.0).fail(id, Cause::RateLimited(wait_ms));
        }
    }

    /// Records the response, or that there is none.
    pub fn finish(mut self, response: Option<ResponseHead>) {
        let Some(id) = self.id.take() else { return };
        let mut audit = lock(&self.requests.0);
        match response {
            Some(head) => audit.respond(id, self.number, head),
            None => audit.fail(id, Cause::NoResponse),
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut audit = lock(&self.requests.0);
        audit.open -= 1;
        if let Some(id) = self.id {
            audit.fail(id, Cause::Dropped);
        }
    }
}

#[cfg(test)]
mod tests;
