//! Packs texts into requests, and keeps as many in flight as their services allow.
//!
//! ```text
//!  push ─► open ─► waiting ─► in flight ─► Event::Embedded
//!                     ▲           │
//!                     └───────────┤ throttled, failed or split
//!                                 └─► unexplained: `Service` examines one request at a time
//! ```
//!
//! Every vector costs money. So before the queue pauses for long or fails, it reads the responses
//! in flight and has the caller store their vectors.

mod responses;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::{Embedded, Embedder, Service};
use crate::throttle::{Round, Throttle};
use crate::{Clock, Error, Exchange, Http, HttpError, Log, Response};

/// The longest time that received vectors wait before the queue emits [`Event::Flush`]. The delay
/// lets the caller combine them into larger writes.
const FLUSH_MS: u64 = 1000;

/// The time without a new result after which the queue emits [`Event::Stalled`]. The caller can
/// then use the idle time to wait for its pending writes.
const STALL_MS: u64 = 2000;

/// How long to wait for the oldest request before polling the other requests again.
const POLL_MS: u32 = 10;

/// The memory budget for the responses of all requests in flight.
const MAX_RESPONSE_BYTES: usize = 96 << 20;
/// The approximate size of one vector element in a JSON response.
const JSON_NUMBER_BYTES: usize = 16;

/// What the caller of [`EmbeddingQueue::wait`] must do.
pub enum Event<'a, T> {
    /// Take the results of one request, each with the tag of its text.
    Embedded(&'a Embedder, Vec<(T, Embedded)>),
    /// Start to write all rows that have their vectors.
    Flush,
    /// Write all rows that have their vectors, and wait until the target has stored them. A long
    /// pause or an error follows this event.
    Stalled,
}

/// Queues the texts of one write for embedding. Each text has a tag `T`, which is returned with its
/// result.
pub struct EmbeddingQueue<'a, H: Http, T> {
    host: &'a H,
    timeout_ms: u32,
    max_in_flight: usize,
    /// The throttle of each endpoint URL.
    throttles: BTreeMap<&'a str, Rc<Throttle>>,
    /// The requests that are not full yet, one for each embedder.
    open: Vec<Texts<'a, T>>,
    waiting: VecDeque<Texts<'a, T>>,
    in_flight: Attempts<'a, T, H::Exchange>,
    /// The failed requests whose cause [`Service`] must diagnose, one at a time.
    unexplained: Attempts<'a, T, Response>,
    error: Option<Error>,
    /// When the first result since the last flush arrived.
    unflushed_ms: Option<u64>,
    /// When the last result arrived. Cleared when [`Event::Stalled`] is emitted.
    unsettled_ms: Option<u64>,
    /// The time since which the service has been rate-limiting requests without any success.
    /// Cleared when a result arrives or the request size is reduced.
    starved_ms: Option<u64>,
}

/// A queue of sent requests, each paired with an `R`: either its pending exchange or its response.
type Attempts<'a, T, R> = VecDeque<(Attempt<'a, T>, Result<R, HttpError>)>;

/// The content of one request.
struct Texts<'a, T> {
    embedder: &'a Embedder,
    throttle: Rc<Throttle>,
    texts: Vec<String>,
    tags: Vec<T>,
    has_failed: bool,
    /// The larger request, rejected by the service, from which this request was split.
    parent: Option<Rc<Rejected>>,
}

/// A request that the service rejected as a whole, and whose texts are resent in smaller requests.
struct Rejected {
    /// Whether the request's parameters were known to work, so that only its texts or its size can
    /// have caused the rejection.
    is_confirmed: bool,
    texts: usize,
    accepted_texts: Cell<usize>,
}

struct Attempt<'a, T> {
    request: Texts<'a, T>,
    size_parameter: Option<&'static str>,
    /// Whether the service was known to accept the request's parameters.
    is_confirmed: bool,
    round: Round,
    started_ms: u64,
}

impl<T> Texts<'_, T> {
    fn split_off(&mut self, at: usize) -> Self {
        Self {
            texts: self.texts.split_off(at),
            tags: self.tags.split_off(at),
            throttle: self.throttle.clone(),
            parent: self.parent.clone(),
            ..*self
        }
    }

    fn response_bytes(&self) -> usize {
        self.texts.len() * self.embedder.settings.dimensions as usize * JSON_NUMBER_BYTES
    }
}

impl<'a, H: Http + Clock + Log, T> EmbeddingQueue<'a, H, T> {
    /// Creates an empty queue. `timeout_ms` applies to each request.
    pub fn new(host: &'a H, timeout_ms: u32, max_in_flight: usize) -> Self {
        Self {
            host,
            timeout_ms,
            max_in_flight: max_in_flight.max(1),
            throttles: BTreeMap::new(),
            open: Vec::new(),
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            unexplained: VecDeque::new(),
            error: None,
            unflushed_ms: None,
            unsettled_ms: None,
            starved_ms: None,
        }
    }

    /// Adds a text, which is sent once its request is full or [`Self::seal`] is called.
    pub fn push(&mut self, embedder: &'a Embedder, text: String, tag: T) {
        let is_own = |open: &Texts<'a, T>| std::ptr::eq(open.embedder, embedder);
        let at = self.open.iter().position(is_own).unwrap_or(self.open.len());
        if at == self.open.len() {
            let throttle = self.throttles.entry(&embedder.settings.endpoint);
            let throttle = throttle.or_insert_with(|| Rc::new(Throttle::new(self.max_in_flight)));
            self.open.push(Texts {
                embedder,
                throttle: throttle.clone(),
                texts: Vec::new(),
                tags: Vec::new(),
                has_failed: false,
                parent: None,
            });
        }
        self.open[at].texts.push(text);
        self.open[at].tags.push(tag);
        if self.open[at].texts.len() >= embedder.batch_limit.get() {
            self.waiting.push_back(self.open.remove(at));
        }
    }

    /// Makes all partly filled requests ready to send.
    pub fn seal(&mut self) {
        self.waiting.extend(self.open.drain(..));
    }

    /// Stops starting requests. [`Self::wait`] returns the results still in flight, and then the
    /// first error.
    pub fn fail(&mut self, error: Error) {
        self.error.get_or_insert(error);
    }

    /// Starts as many waiting requests as the limits allow. Returns true if the caller may push
    /// more texts, and false if it should call [`Self::wait`].
    pub fn dispatch(&mut self) -> bool {
        if self.error.is_some() || !self.unexplained.is_empty() {
            return false;
        }
        while self.waiting.front().is_some_and(|next| self.has_room(next))
            && let Some(mut request) = self.waiting.pop_front()
        {
            let (embedder, service) = (request.embedder, self.service(request.embedder));
            let is_probe = service.needs_probe(request.texts.len());
            let limit = if is_probe {
                1
            } else {
                embedder.batch_limit.get()
            };
            if request.texts.len() > limit {
                self.waiting.push_front(request.split_off(limit));
            }
            let attempt = Attempt {
                size_parameter: embedder.size_parameter.get(),
                is_confirmed: embedder.is_size_confirmed.get(),
                round: request.throttle.admit(self.host),
                started_ms: self.now_ms(),
                request,
            };
            attempt.request.throttle.pace(self.host);
            let request = service.request(&attempt.request.texts, attempt.size_parameter);
            self.in_flight
                .push_back((attempt, self.host.start(request)));
        }
        self.waiting.is_empty()
    }

    fn has_room(&self, next: &Texts<'a, T>) -> bool {
        let requests = || self.in_flight.iter().map(|(attempt, _)| &attempt.request);
        let to_service = requests().filter(|other| Rc::ptr_eq(&other.throttle, &next.throttle));
        let awaits_probe = !next.embedder.is_size_confirmed.get()
            && requests().any(|other| std::ptr::eq(other.embedder, next.embedder));
        // While the service is rate-limiting, a request that is larger than any accepted so far
        // must be the only one in flight. Only then does a 429 show that this request alone exceeds
        // the quota.
        let must_go_alone = self.starved_ms.is_some()
            && !next
                .embedder
                .batch_limit
                .has_accepted(next.texts.len().min(next.embedder.batch_limit.get()));
        !awaits_probe
            && (!must_go_alone || self.in_flight.is_empty())
            && self.in_flight.len() < self.max_in_flight
            && to_service.count() < next.throttle.limit()
            && requests().map(Texts::response_bytes).sum::<usize>() < MAX_RESPONSE_BYTES
            && next.throttle.remaining_ms(self.host) == 0
    }

    /// Returns whether the oldest request's response has arrived or a flush is due. Check this
    /// between pushes. If new texts are rare, their vectors would otherwise go unprocessed until
    /// the queue is full.
    pub fn has_event(&self) -> bool {
        let oldest = self
            .in_flight
            .front()
            .and_then(|(_, exchange)| exchange.as_ref().ok());
        oldest.is_some_and(|exchange| exchange.poll_response(0) == Some(true))
            || self
                .unflushed_ms
                .is_some_and(|since_ms| self.now_ms() >= since_ms + FLUSH_MS)
    }

    /// Waits for the next event. Returns `None` if no request is waiting or in flight. Partly
    /// filled requests do not count until [`Self::seal`] is called.
    pub fn wait(&mut self) -> Result<Option<Event<'a, T>>, Error> {
        loop {
            self.dispatch();
            if let Some(event) = self.due_within(0) {
                return Ok(Some(event));
            }
            let event = if !self.in_flight.is_empty() {
                let ready = self.ready().and_then(|at| self.in_flight.remove(at));
                ready.and_then(|(attempt, exchange)| {
                    self.receive(attempt, exchange.and_then(Exchange::wait))
                })
            } else if self.error.is_some() || !self.unexplained.is_empty() {
                if let Some(event) = self.due_within(STALL_MS) {
                    return Ok(Some(event));
                }
                self.error.clone().map_or(Ok(()), Err)?;
                let next = self.unexplained.pop_front();
                next.map(|(attempt, response)| self.examine(attempt, response))
            } else if let Some(next) = self.waiting.front() {
                let throttle = next.throttle.clone();
                let event = self.due_within(throttle.remaining_ms(self.host));
                if event.is_none() {
                    throttle.admit(self.host);
                }
                event
            } else {
                return Ok(None);
            };
            if event.is_some() {
                return Ok(event);
            }
        }
    }

    /// Returns the index of a request whose response has arrived, waiting up to [`POLL_MS`] for
    /// one.
    fn ready(&self) -> Option<usize> {
        let is_ready = |at: usize, timeout_ms| {
            let exchange = self.in_flight[at].1.as_ref().ok();
            exchange.and_then(|exchange| exchange.poll_response(timeout_ms)) != Some(false)
        };
        let ready = (0..self.in_flight.len()).find(|at| is_ready(*at, 0));
        ready.or_else(|| is_ready(0, POLL_MS).then_some(0))
    }

    /// Returns the `Flush` or `Stalled` event that would fall due during a wait of `wait_ms`, so
    /// that the caller can handle it before the wait.
    fn due_within(&mut self, wait_ms: u64) -> Option<Event<'a, T>> {
        let end_ms = self.now_ms() + wait_ms;
        if self
            .unsettled_ms
            .take_if(|since_ms| end_ms >= *since_ms + STALL_MS)
            .is_some()
        {
            self.unflushed_ms = None;
            return Some(Event::Stalled);
        }
        let due = self
            .unflushed_ms
            .take_if(|since_ms| end_ms >= *since_ms + FLUSH_MS);
        due.map(|_| Event::Flush)
    }

    fn now_ms(&self) -> u64 {
        self.host.monotonic_ns() / 1_000_000
    }

    fn service(&self, embedder: &'a Embedder) -> Service<'a, H> {
        Service {
            host: self.host,
            embedder,
            timeout_ms: self.timeout_ms,
            in_flight: 1,
        }
    }
}
