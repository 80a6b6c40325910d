//! Packs texts into requests, and keeps as many in flight as their services allow.
//!
//! ```text
//!  push ─► open ─► Endpoint ─► Event::Embedded
//! ```
//!
//! Every vector costs money. So before the queue pauses for long or fails, it reads the responses
//! in flight and has the caller store their vectors.

use std::collections::BTreeMap;

use super::endpoint::{Endpoint, Job, TEST_TEXT};
use super::{Embedded, Embedder, Transform};
use crate::requests::RequestLoop;
use crate::{Clock, Error, Exchange, Http, Log};

/// The longest time that received vectors wait before the queue emits [`Event::Flush`]. The delay
/// lets the caller combine them into larger writes.
const FLUSH_MS: u64 = 1000;

/// The time without a new result after which the queue emits [`Event::Stalled`]. The caller can
/// then use the idle time to wait for its pending writes.
const STALL_MS: u64 = 2000;

/// How long to wait for the oldest request before polling the other requests again.
const POLL_MS: u32 = 10;
const CHECK_TIMEOUT_MS: u32 = 30_000;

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
    /// The requests of each service, by its URL.
    endpoints: BTreeMap<&'a str, Endpoint<'a, H, T>>,
    /// The requests that are not full yet, one for each embedder.
    open: Vec<Job<'a, T>>,
    error: Option<Error>,
    /// When the first result since the last flush arrived.
    unflushed_ms: Option<u64>,
    /// When the last result arrived. Cleared when [`Event::Stalled`] is emitted.
    unsettled_ms: Option<u64>,
}

impl<'a, H: Http + Clock + Log, T> EmbeddingQueue<'a, H, T> {
    /// Creates an empty queue. `timeout_ms` applies to each request.
    pub fn new(host: &'a H, timeout_ms: u32, max_in_flight: usize) -> Self {
        Self {
            host,
            timeout_ms,
            max_in_flight: max_in_flight.max(1),
            endpoints: BTreeMap::new(),
            open: Vec::new(),
            error: None,
            unflushed_ms: None,
            unsettled_ms: None,
        }
    }

    /// Adds a text, which is sent once its request is full or [`Self::seal`] is called.
    pub fn push(&mut self, embedder: &'a Embedder, text: String, tag: T) {
        let is_own = |open: &Job<'a, T>| std::ptr::eq(open.embedder, embedder);
        let at = self.open.iter().position(is_own).unwrap_or(self.open.len());
        if at == self.open.len() {
            self.open.push(Job::new(embedder));
        }
        self.open[at].texts.push(text);
        self.open[at].tags.push(tag);
        if self.open[at].texts.len() >= embedder.batch_limit.get() {
            self.close(at);
        }
    }

    /// Makes all partly filled requests ready to send.
    pub fn seal(&mut self) {
        while !self.open.is_empty() {
            self.close(0);
        }
    }

    fn close(&mut self, at: usize) {
        let job = self.open.remove(at);
        let new = || Endpoint::new(self.host, self.timeout_ms, self.max_in_flight);
        let endpoint = self.endpoints.entry(&job.embedder.settings.endpoint);
        endpoint.or_insert_with(new).requests.waiting.push_back(job);
    }

    /// Stops starting requests. [`Self::wait`] returns the results still in flight, and then the
    /// first error.
    pub fn fail(&mut self, error: Error) {
        self.error.get_or_insert(error);
    }

    /// Starts as many waiting requests as the limits allow. Returns true if the caller may push
    /// more texts, and false if it should call [`Self::wait`].
    pub fn dispatch(&mut self) -> bool {
        let mut free_slots = self.max_in_flight - self.in_flight().count();
        let mut is_all_sent = true;
        for endpoint in self.endpoints.values_mut() {
            if self.error.is_none() {
                self.error = endpoint.dispatch(&mut free_slots).err();
            }
            is_all_sent &= endpoint.requests.waiting.is_empty() || endpoint.is_stuck();
        }
        is_all_sent && self.error.is_none()
    }

    /// Returns the requests in flight, each as its URL, its index there, and its exchange if it started.
    fn in_flight(&self) -> impl Iterator<Item = (&'a str, usize, Option<&H::Exchange>)> {
        self.endpoints.iter().flat_map(|(url, endpoint)| {
            let requests = endpoint.requests.in_flight.iter().enumerate();
            requests.map(|(at, request)| (*url, at, request.pending.0.as_ref().ok()))
        })
    }

    /// Returns whether the oldest request's response has arrived or a flush is due. Check this
    /// between pushes. If new texts are rare, their vectors would otherwise go unprocessed until
    /// the queue is full.
    pub fn has_event(&self) -> bool {
        let mut oldest = self.in_flight().filter(|(_, at, _)| *at == 0);
        oldest.any(|(.., exchange)| {
            exchange.and_then(|exchange| exchange.poll_response(0)) == Some(true)
        }) || self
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
            let waiting = self.endpoints.values().map(|endpoint| &endpoint.requests);
            let waiting = waiting.filter(|requests| !requests.waiting.is_empty());
            let throttles = waiting.map(|requests| requests.throttle.clone());
            let event = if self.in_flight().next().is_some() {
                self.receive()
            } else if let Some(error) = self.error.clone() {
                Some(self.due_within(STALL_MS).ok_or(error)?)
            } else if let Some(throttle) =
                throttles.min_by_key(|throttle| throttle.remaining_ms(self.host))
            {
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

    /// Reads a response that has arrived, waiting up to [`POLL_MS`] for one, and returns any results.
    fn receive(&mut self) -> Option<Event<'a, T>> {
        let arrived = self.in_flight().map(|request| (request, 0));
        let oldest = self.in_flight().take(1).map(|request| (request, POLL_MS));
        let ((url, at, _), _) = arrived.chain(oldest).find(|((.., exchange), timeout_ms)| {
            exchange.and_then(|exchange| exchange.poll_response(*timeout_ms)) != Some(false)
        })?;
        let endpoint = self.endpoints.get_mut(url)?;
        let request = endpoint.requests.in_flight.remove(at)?;
        if let Err(error) = endpoint.receive(request, &mut 0) {
            self.error.get_or_insert(error);
        }
        let Some((embedder, results)) = endpoint.results.take() else {
            // Any event lets the caller push more texts.
            return endpoint.is_stuck().then_some(Event::Flush);
        };
        let now_ms = self.now_ms();
        self.unflushed_ms.get_or_insert(now_ms);
        self.unsettled_ms = Some(now_ms);
        Some(Event::Embedded(embedder, results))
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
}

/// Checks a transform's embeddings service by embedding a test text. The request is the same as in
/// a running sink, but is not retried.
pub fn check_service(host: &(impl Http + Clock + Log), transform: &Transform) -> Result<(), Error> {
    let embedder = Embedder::new(transform, Vec::new());
    let mut queue = EmbeddingQueue::new(host, CHECK_TIMEOUT_MS, 1);
    queue.push(&embedder, TEST_TEXT.into(), ());
    queue.seal();
    while queue.wait()?.is_some() {}
    Ok(())
}
