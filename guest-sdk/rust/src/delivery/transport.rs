//! The interface between [`Delivery`](super::Delivery) and the protocol of a receiver.

use std::rc::Rc;

use super::RowId;
use crate::{Error, Failure, HttpError, Request, Response, Result};

/// An encoded change that is ready to be sent.
pub trait Deliverable {
    /// Returns the id of the event's row, which is the same in every attempt at the batch.
    fn id(&self) -> RowId;
    /// Returns the position of the event's row in the batch of this attempt.
    fn position(&self) -> u64;
    /// Returns the ordering key. Events with the same key are delivered in order.
    fn ordering_key(&self) -> &Rc<str>;
    /// Returns the event's size in memory, in bytes.
    fn bytes(&self) -> usize;
}

pub(super) fn total_bytes(events: &[impl Deliverable]) -> usize {
    events.iter().map(Deliverable::bytes).sum()
}

/// Encodes requests and interprets responses. Every `events` argument has at least one event.
pub trait Transport {
    /// The encoded change that requests carry.
    type Event: Deliverable;

    /// Returns the maximum number of concurrent requests.
    fn max_in_flight(&self) -> usize;

    /// Returns how failed requests are retried.
    fn retry_mode(&self) -> RetryMode;

    /// Encodes a request. If this fails, the events become dead letters.
    fn request(&self, events: &[Self::Event]) -> Result<Request, Failure>;

    /// Interprets a response. An error fails the write.
    fn verdict(&mut self, events: &[Self::Event], response: &Response) -> Result<Verdict>;

    /// Decides whether the events' values caused the host to refuse their request. If so, returns
    /// the failure to record in their dead letters. Returning `None` fails the write instead.
    fn rejection(&self, _events: &[Self::Event], _error: &HttpError) -> Option<Failure> {
        None
    }
}

/// How failed requests are retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RetryMode {
    /// All keys pause, and no other request starts until the failed request has succeeded. The
    /// exception is a rate-limit error after many successful requests, which is retried
    /// concurrently.
    Serial,
    /// All keys pause, and then the failed request is retried concurrently with the others.
    Concurrent,
    /// Only the keys of the failed request pause, unless the receiver is unreachable or rate-limits
    /// the sink.
    PerKey {
        /// The number of retries after which an event becomes a dead letter.
        max_retries: u32,
    },
}

/// What a response means for the events of its request.
pub enum Verdict {
    /// Resend the events in two requests. The request must have had at least two events.
    Halve,
    /// Resend each event in a request of its own.
    Isolate,
    /// Each event has its own outcome.
    Each {
        /// The outcomes, in the order of the events. Events without an outcome are retried.
        outcomes: Vec<Outcome>,
        /// Whether the failures are due to a rate limit, and so do not count towards `max_retries`.
        is_throttled: bool,
    },
}

/// The result of sending one message. A [`Failure`] never contains row values.
#[derive(Clone)]
pub enum Outcome {
    /// The service has stored the message.
    Accepted,
    /// The message failed, but a retry may succeed.
    Retry(Failure),
    /// The message will never be accepted, and becomes a dead letter. The string is the server's
    /// own explanation.
    Reject(Failure, String),
    /// No message will be accepted until the operator acts.
    Stop(Failure),
}

impl Outcome {
    /// Converts the outcome into a `Result`, for a request that carried no message.
    ///
    /// # Errors
    /// Returns a retryable error for `Retry`, and a permanent error for `Reject` and `Stop`.
    pub fn into_result(self) -> Result {
        match self {
            Self::Accepted => Ok(()),
            Self::Retry(failure) => Err(Error::Retryable(failure)),
            Self::Reject(failure, _) | Self::Stop(failure) => Err(Error::Permanent(failure)),
        }
    }
}
