//! Sends requests concurrently, and in order for each key.
//!
//! A failed request is retried after a short backoff. If the endpoint keeps failing, the write
//! fails and the host calls `write` again later. Events that were accepted are not sent again.
//!
//! The backoff normally pauses all keys. With [`RetryMode::PerKey`], requests go through a
//! [`RetryQueue`] instead, in which a failed request waits without pausing other keys. When only
//! waiting requests are left, the write is *deferred*: it returns to the host, which can add newer
//! changes to the batch before the next attempt.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;

use super::retry_queue::RetryQueue;
use super::transport::total_bytes;
use super::{Deliverable, EventReader, Outcome, Progress, RetryMode, RowId, Transport, Verdict};
use crate::backoff::Policy;
use crate::throttle::{Round, Throttle, is_throttling};
use crate::{Batch, Clock, Error, Exchange, Failure, Http, HttpError, Level, Log, Result};

/// The events to resend after a backoff that pauses all keys, and the failure that caused the
/// backoff. `None` if there are no such events.
type Unsettled<E> = Option<(Vec<E>, Failure)>;

/// A request in flight, with at least one event.
struct Flight<H: Http, E> {
    events: Vec<E>,
    exchange: H::Exchange,
    /// The throttle's round (the period between two pauses) in which the request started.
    round: Round,
}

/// One attempt to deliver a batch. Call [`Self::send`] for each request in order, and then
/// [`Self::finish`].
pub struct Delivery<'a, H: Http, T: Transport> {
    host: &'a H,
    transport: T,
    /// The batch that is being delivered.
    pub batch: &'a mut dyn Batch,
    /// Whether the host can add newer changes to the batch between attempts. A snapshot, resync or
    /// replay cannot grow.
    can_grow: bool,
    /// The rows that this attempt and earlier attempts have accepted, rejected or skipped.
    pub progress: &'a mut Progress,
    flights: VecDeque<Flight<H, T::Event>>,
    /// The ordering keys of the events in flight.
    busy: HashSet<Rc<str>>,
    bytes_in_flight: usize,
    throttle: Throttle,
    /// The requests that wait for a retry or a free slot. Used only with [`RetryMode::PerKey`].
    queue: RetryQueue<T::Event>,
    /// The monotonic time at which the last sleep was due to end. The `now_ms` method never returns
    /// an earlier time, even if the host's clock is coarse.
    slept_until_ms: u64,
}

impl<'a, H: Http + Clock + Log, T: Transport> Delivery<'a, H, T> {
    /// Starts an attempt to deliver `batch`. If this is a retry of the same batch, `progress` still
    /// lists the rows that earlier attempts settled. Otherwise `progress` is reset.
    pub fn new(
        host: &'a H,
        transport: T,
        batch: &'a mut dyn Batch,
        reader: &EventReader,
        progress: &'a mut Progress,
    ) -> Self {
        let info = &reader.info;
        progress.begin(reader);
        Self {
            host,
            throttle: Throttle::resumable(transport.max_in_flight()),
            transport,
            batch,
            can_grow: info.snapshot_of.is_empty()
                && !reader.states.iter().any(|view| view.is_resync)
                && info
                    .committed
                    .is_some_and(|committed| committed < info.upper),
            progress,
            flights: VecDeque::new(),
            busy: HashSet::new(),
            bytes_in_flight: 0,
            queue: RetryQueue::new(),
            slept_until_ms: 0,
        }
    }

    /// Starts a request for `events`, once the concurrency limit allows it and all earlier changes
    /// of the same keys are settled.
    pub fn send(&mut self, mut events: Vec<T::Event>) -> Result {
        if self.progress.was_halved(&events) {
            let halves = self.progress.halve(events);
            return halves.into_iter().try_for_each(|half| self.send(half));
        }
        let length = events.len();
        events.retain(|event| !self.progress.is_settled(event.id()));
        if events.is_empty() {
            return Ok(());
        }
        if events.len() < length {
            // Start over with the unsettled events, because an earlier attempt may have split a
            // request with exactly these events.
            return self.send(events);
        }
        if self.max_retries().is_some() {
            let due_ms = self.progress.due_ms(&events);
            self.queue.push_back(events, due_ms);
            return self
                .run_while(|delivery| {
                    delivery.queue.is_full()
                        || !delivery.has_free_slot() && !delivery.queue.is_empty()
                })
                .map(drop);
        }
        while !self.has_free_slot()
            || events
                .iter()
                .any(|event| self.is_busy(event.ordering_key()))
        {
            self.settle_oldest()?;
        }
        self.launch(events)
    }

    fn max_retries(&self) -> Option<u32> {
        match self.transport.retry_mode() {
            RetryMode::PerKey { max_retries } => Some(max_retries),
            RetryMode::Serial | RetryMode::Concurrent => None,
        }
    }

    pub(crate) fn is_busy(&self, ordering_key: &str) -> bool {
        self.busy.contains(ordering_key)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.flights.is_empty()
    }

    pub(crate) fn bytes_in_flight(&self) -> usize {
        self.bytes_in_flight
    }

    pub(crate) fn has_free_slot(&self) -> bool {
        self.flights.len() < self.throttle.limit()
    }

    fn launch(&mut self, events: Vec<T::Event>) -> Result {
        if let Some(flight) = self.start(events)? {
            self.busy.extend(
                flight
                    .events
                    .iter()
                    .map(|event| event.ordering_key().clone()),
            );
            self.bytes_in_flight += total_bytes(&flight.events);
            self.flights.push_back(flight);
        }
        Ok(())
    }

    /// Waits for all outstanding requests. If only delayed retries remain and the host can add
    /// newer changes to the batch, returns a retryable error instead of sleeping. That error defers
    /// the write until the next retry is due.
    pub fn finish(mut self) -> Result {
        let now_ms = self.run_while(|delivery| !delivery.flights.is_empty())?;
        if self.can_grow
            && let Some(due_ms) = self.queue.next_due_ms(now_ms)
        {
            self.progress.is_deferred = true;
            let failure = Failure::new("mz-deferred", "events are waiting for their next retry");
            return Err(Error::Retryable(
                failure.retry_after_ms(Some((due_ms - now_ms) as u32)),
            ));
        }
        self.run_while(|delivery| !delivery.flights.is_empty() || !delivery.queue.is_empty())
            .map(drop)
    }

    /// Starts queued requests as they become ready, and waits for responses or retry times while
    /// `must_wait` returns true. Returns the time of the last check for ready requests.
    fn run_while(&mut self, must_wait: fn(&Self) -> bool) -> Result<u64> {
        loop {
            let now_ms = self.now_ms();
            while self.has_free_slot()
                && let Some(events) = self.queue.pop_ready(now_ms, &self.busy)
            {
                self.launch(events)?;
            }
            if !must_wait(self) {
                return Ok(now_ms);
            }
            if !self.flights.is_empty() {
                self.settle_oldest()?;
            } else if let Some(due_ms) = self.queue.next_due_ms(now_ms) {
                self.host.sleep_ms((due_ms - now_ms) as u32);
                self.slept_until_ms = due_ms;
            }
        }
    }

    fn now_ms(&self) -> u64 {
        (self.host.monotonic_ns() / 1_000_000).max(self.slept_until_ms)
    }

    /// Ends a failed attempt. First reads the responses to all requests in flight, so that accepted
    /// events are not sent again.
    pub(crate) fn abort(mut self) {
        while let Some(flight) = self.flights.pop_front() {
            // Ignore further errors, because the caller reports the error that ended the attempt.
            drop(self.receive(flight));
        }
    }

    /// Makes a row a dead letter, unless the row is already settled.
    pub fn reject(&mut self, id: RowId, position: u64, why: &Failure) -> Result {
        if !self.progress.is_settled(id) {
            self.batch.reject(position, &why.code, &why.message)?;
            self.acknowledge(id, position);
        }
        Ok(())
    }

    fn reject_all(&mut self, events: &[T::Event], why: &Failure) -> Result {
        events
            .iter()
            .try_for_each(|event| self.reject(event.id(), event.position(), why))
    }

    fn acknowledge(&mut self, id: RowId, position: u64) {
        self.batch.acknowledge(position, 1);
        self.progress.skip(id);
    }

    /// Waits for the oldest request in flight, and retries its failed events.
    pub(crate) fn settle_oldest(&mut self) -> Result {
        let Some(oldest) = self.flights.pop_front() else {
            return Ok(());
        };
        self.bytes_in_flight -= total_bytes(&oldest.events);
        for event in &oldest.events {
            self.busy.remove(event.ordering_key());
        }
        match self.complete(oldest)? {
            // Retry concurrently: retrying throttled requests one at a time would leave part of the
            // rate limit unused.
            Some((events, failure))
                if self.transport.retry_mode() == RetryMode::Concurrent
                    || (is_throttling(&failure)
                        && self.throttle.is_established()
                        && self.throttle.limit() > 1) =>
            {
                self.launch(events)
            }
            Some((events, _)) => self.settle(events),
            None => Ok(()),
        }
    }

    /// Sends the events and retries them, one request at a time, until all are settled.
    fn settle(&mut self, mut events: Vec<T::Event>) -> Result {
        while let Some(flight) = self.start(events)?
            && let Some((unsettled, _)) = self.complete(flight)?
        {
            events = unsettled;
        }
        Ok(())
    }

    /// Waits for the response to `flight`, and backs off if any of its events must be resent.
    /// Returns those events.
    fn complete(&mut self, flight: Flight<H, T::Event>) -> Result<Unsettled<T::Event>> {
        let round = flight.round;
        let Some((events, failure)) = self.receive(flight)? else {
            return Ok(None);
        };
        self.back_off(round, failure.clone())?;
        Ok(Some((events, failure)))
    }

    /// Starts a request for `events`. Returns `None` if the events became dead letters instead.
    fn start(&mut self, events: Vec<T::Event>) -> Result<Option<Flight<H, T::Event>>> {
        let round = self.throttle.admit(self.host);
        let request = self.transport.request(&events);
        match request.map(|request| self.host.start(request)) {
            Ok(Ok(exchange)) => {
                return Ok(Some(Flight {
                    events,
                    exchange,
                    round,
                }));
            }
            Ok(Err(error)) => self.reject_or_fail(&events, error)?,
            Err(rejection) => self.reject_all(&events, &rejection)?,
        }
        Ok(None)
    }

    /// Makes dead letters of the events if their values caused `error`. Otherwise returns the
    /// error.
    fn reject_or_fail(&mut self, events: &[T::Event], error: HttpError) -> Result {
        let why = self.transport.rejection(events, &error).ok_or(error)?;
        self.reject_all(events, &why)
    }

    /// Waits for a response and applies the transport's verdict. Returns the events to resend.
    fn receive(&mut self, flight: Flight<H, T::Event>) -> Result<Unsettled<T::Event>> {
        let events = flight.events;
        let response = match flight.exchange.wait() {
            Ok(response) => response,
            Err(HttpError::NotSent(why)) => {
                return Ok(Some((events, Failure::new("not-sent", why))));
            }
            // This failure counts towards `max_retries`, because an event's content can make the
            // endpoint hang or crash.
            Err(HttpError::MaybeSent(why)) => {
                return self.retry(events, Failure::new("maybe-sent", why));
            }
            Err(error) => return self.reject_or_fail(&events, error).map(|()| None),
        };
        match self.transport.verdict(&events, &response)? {
            Verdict::Halve => {
                let halves = self.progress.halve(events);
                self.resend(halves).map(|()| None)
            }
            Verdict::Isolate => {
                let singles = events.into_iter().map(|event| vec![event]);
                self.resend(singles).map(|()| None)
            }
            Verdict::Each {
                outcomes,
                is_throttled,
            } => match self.apply(events, outcomes)? {
                Some((events, failure)) if !is_throttled => self.retry(events, failure),
                unsettled => Ok(unsettled),
            },
        }
    }

    fn apply(
        &mut self,
        events: Vec<T::Event>,
        outcomes: Vec<Outcome>,
    ) -> Result<Unsettled<T::Event>> {
        if outcomes
            .iter()
            .any(|outcome| matches!(outcome, Outcome::Accepted))
        {
            self.throttle.succeeded();
        }
        let missing = || Outcome::Retry(Failure::new("maybe-sent", "the response omits an event"));
        let outcomes = outcomes.into_iter().chain(std::iter::repeat_with(missing));
        let (mut retry, mut stop) = (None, None);
        for (event, outcome) in events.into_iter().zip(outcomes) {
            let (id, position) = (event.id(), event.position());
            match outcome {
                Outcome::Accepted => self.acknowledge(id, position),
                Outcome::Reject(why, detail) if detail.is_empty() => {
                    self.reject(id, position, &why)?
                }
                Outcome::Reject(Failure { code, message, .. }, detail) => {
                    self.batch
                        .reject_with_server_message(position, &code, &message, &detail)?;
                    self.acknowledge(id, position);
                }
                Outcome::Retry(failure) => retry.get_or_insert((Vec::new(), failure)).0.push(event),
                Outcome::Stop(failure) => stop = stop.or(Some(failure)),
            }
        }
        stop.map_or(Ok(retry), |failure| Err(Error::Permanent(failure)))
    }

    /// Sends the smaller requests into which a refused request was split.
    fn resend(
        &mut self,
        parts: impl IntoIterator<Item = Vec<T::Event>, IntoIter: DoubleEndedIterator>,
    ) -> Result {
        if self.max_retries().is_some() {
            for part in parts.into_iter().rev() {
                self.queue.push_front(part, 0);
            }
            return Ok(());
        }
        parts.into_iter().try_for_each(|part| self.settle(part))
    }

    /// Handles failed events in [`RetryMode::PerKey`]: counts the failure towards `max_retries`,
    /// and then requeues, splits or rejects the events. In other modes, or if the server's
    /// `Retry-After` is too long, returns the events for the caller to handle.
    fn retry(&mut self, events: Vec<T::Event>, failure: Failure) -> Result<Unsettled<T::Event>> {
        let requested = failure.retry_after_ms.unwrap_or(0);
        let max_retries = self.max_retries();
        let Some(max_retries) = max_retries.filter(|_| Policy::SHORT.can_wait(&failure)) else {
            return Ok(Some((events, failure)));
        };
        let counts = events
            .iter()
            .map(|event| self.progress.count_failure(event.id()));
        let failures = counts.min().unwrap_or(1);
        if failures <= max_retries {
            let pause = Policy::SHORT.delay_ms(failures - 1, &failure);
            self.log_retry(&failure, pause);
            self.requeue(events, pause);
        } else if events.len() > 1 {
            // Split the request, because an event becomes a dead letter only after it has failed in
            // a request of its own.
            for half in self.progress.halve(events).into_iter().rev() {
                self.requeue(half, requested);
            }
        } else {
            let message = format!("{}; sink.max_retries is exhausted", failure.message);
            self.reject_all(&events, &Failure::new(failure.code, message))?;
        }
        Ok(None)
    }

    fn requeue(&mut self, events: Vec<T::Event>, pause_ms: u32) {
        let due_ms = self.now_ms() + u64::from(pause_ms);
        self.progress.set_due_ms(&events, due_ms);
        self.queue.push_front(events, due_ms);
    }

    fn log_retry(&self, failure: &Failure, pause_ms: u32) {
        let message = format!("{}; retrying in {pause_ms} ms", failure.message);
        self.host.log(Level::Info, &message, &[]);
    }

    fn back_off(&mut self, round: Round, mut failure: Failure) -> Result {
        if !self.throttle.failed(self.host, round, &failure) {
            // Before failing, read the responses to all requests in flight, so that the next
            // attempt does not resend accepted events.
            for flight in std::mem::take(&mut self.flights) {
                if let Some((_, other)) = self.receive(flight)? {
                    failure.retry_after_ms = failure.retry_after_ms.max(other.retry_after_ms);
                }
            }
            return Err(Error::Retryable(failure));
        }
        self.throttle.admit(self.host);
        Ok(())
    }
}
