//! What [`Delivery`](super::Delivery) needs to know about a receiver.

use std::rc::Rc;

use super::RowId;
use crate::{Error, Failure, HttpError, Request, Response, Result};

/// An encoded change.
pub trait Deliverable {
    /// Identifies its row in every attempt at the batch.
    fn id(&self) -> RowId;
    /// The position of its row in this attempt.
    fn position(&self) -> u64;
    /// Events with the same key are delivered in order.
    fn ordering_key(&self) -> &Rc<str>;
    /// The memory that it holds.
    fn bytes(&self) -> usize;
}

pub(super) fn total_bytes(events: &[impl Deliverable]) -> usize {
    events.iter().map(Deliverable::bytes).sum()
}

/// Encodes requests and interprets responses. Each method gets at least one event.
pub trait Transport {
    /// What a request carries.
    type Event: Deliverable;

    /// The number of concurrent requests.
    fn max_in_flight(&self) -> usize;

    /// How failed requests are repeated.
    fn retry_mode(&self) -> RetryMode;

    /// Encodes a request. A failure makes dead letters of the events.
    fn request(&self, events: &[Self::Event]) -> Result<Request, Failure>;

    /// Interprets a response. An error fails the write.
    fn verdict(&mut self, events: &[Self::Event], response: &Response) -> Result<Verdict>;

    /// Returns the reason for dead letters, if the events' values made the host refuse a request.
    fn rejection(&self, _events: &[Self::Event], _error: &HttpError) -> Option<Failure> {
        None
    }
}

/// How failed requests are repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RetryMode {
    /// All keys pause, and no other request starts until the failed one has succeeded. If a long write is
    /// throttled, they continue together.
    Serial,
    /// All keys pause, and then continue together.
    Concurrent,
    /// Only the request's keys pause, unless the receiver is unreachable or throttles.
    PerKey {
        /// After this many, an event becomes a dead letter.
        max_retries: u32,
    },
}

/// What a response means for the events of its request.
pub enum Verdict {
    /// Send them again in two requests. There must be at least two.
    Halve,
    /// Send each of them again alone.
    Isolate,
    /// Each has its own outcome.
    Each {
        /// In the order of the events. Events beyond its end are retried.
        outcomes: Vec<Outcome>,
        /// Whether the retries are due to a rate limit, and so not the events' fault.
        is_throttled: bool,
    },
}

/// What became of a message. A [`Failure`] never contains row values.
#[derive(Clone)]
pub enum Outcome {
    /// The service has stored it.
    Accepted,
    /// It may be accepted later.
    Retry(Failure),
    /// It will never be accepted, and becomes a dead letter with the server's own explanation.
    Reject(Failure, String),
    /// No message will be accepted until the operator acts.
    Stop(Failure),
}

impl Outcome {
    /// The outcome of a request that had no message.
    ///
    /// # Errors
    /// Returns its failure, if it has one.
    pub fn into_result(self) -> Result {
        match self {
            Self::Accepted => Ok(()),
            Self::Retry(failure) => Err(Error::Retryable(failure)),
            Self::Reject(failure, _) | Self::Stop(failure) => Err(Error::Permanent(failure)),
        }
    }
}
