//! Sends requests concurrently, and in order for each key.
//!
//! A failed request is retried after a short backoff. If the endpoint keeps failing, the write
//! fails and the host calls `write` again later. Events that were accepted are not sent again.
//!
//! The backoff normally pauses all keys. With [`RetryMode::PerKey`], a failed request instead waits
//! without pausing other keys. When only waiting requests are left, the write is *deferred*: it
//! returns to the host, which can add newer changes to the batch before the next attempt.

use std::collections::HashMap;
use std::sync::Arc;

use super::schedule::Schedule;
use super::transport::total_bytes;
use super::{Deliverable, EventReader, Outcome, Progress, RetryMode, RowId, Transport, Verdict};
use crate::backoff::Policy;
use crate::requests::{InFlight, RequestLoop, Requests};
use crate::throttle::{Throttle, is_throttling};
use crate::{Batch, Clock, Error, Exchange, Failure, Http, HttpError, Level, Log, Result};

/// The limits for waiting requests, above which the sink pulls no more rows.
const MAX_WAITING: usize = 1000;
const MAX_WAITING_BYTES: usize = 8 << 20;

/// The events to resend after a backoff that pauses all keys, and the failure that caused the
/// backoff. `None` if there are no such events.
type Unsettled<E> = Option<(Vec<E>, Failure)>;

/// The events of one request, of which there is at least one.
pub struct Job<E> {
    events: Vec<E>,
    start: Start,
}

/// When the request of a job starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    /// After all earlier changes of its keys.
    InOrder,
    /// Next, because it has failed.
    Retry { is_throttled: bool },
    /// Next, and no other request starts until it is settled.
    Exclusive,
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
    /// The requests in flight, and the failed or split jobs that start before all others.
    requests: Requests<'a, H, Job<T::Event>, H::Exchange>,
    /// The keys in flight, and the jobs that wait in [`RetryMode::PerKey`].
    schedule: Schedule<T::Event>,
    /// The positions of omitted changes, by the position of the event whose acknowledgement they await.
    omitted: HashMap<u64, Vec<u64>>,
    /// The monotonic time at which the last sleep was due to end. The `now_ms` method never returns
    /// an earlier time, even if the host's clock is coarse.
    slept_until_ms: u64,
}

impl<'a, H: Http + Clock + Log, T: Transport> RequestLoop<'a, H, u64> for Delivery<'a, H, T> {
    type Job = Job<T::Event>;
    type Pending = H::Exchange;
    type Error = Error;

    fn requests(&mut self) -> &mut Requests<'a, H, Self::Job, H::Exchange> {
        &mut self.requests
    }

    /// Requests may overtake each other, unless they share a key.
    fn next_job(&mut self, now_ms: &mut u64) -> Result<Option<Self::Job>> {
        if !self.requests.has_room() {
            return Ok(None);
        }
        let start = Start::InOrder;
        let ready = self.schedule.pop_ready(*now_ms);
        Ok(ready.map(|events| Job { events, start }))
    }

    fn start(
        &mut self,
        Job { events, .. }: &mut Self::Job,
    ) -> Result<Option<(H::Exchange, usize)>> {
        let request = self.transport.request(events);
        match request.map(|request| self.host.start(request)) {
            Ok(Ok(exchange)) => {
                self.schedule.started(events);
                return Ok(Some((exchange, total_bytes(events))));
            }
            Ok(Err(error)) => self.reject_or_fail(events, error)?,
            Err(rejection) => self.reject_all(events, &rejection)?,
        }
        Ok(None)
    }

    fn receive(&mut self, request: InFlight<Self::Job, H::Exchange>, _: &mut u64) -> Result {
        let Some((events, mut failure)) = self.read(request.job.events, request.pending)? else {
            return Ok(());
        };
        let start = match request.job.start {
            Start::Exclusive => Start::Exclusive,
            _ => Start::Retry {
                is_throttled: is_throttling(&failure),
            },
        };
        if self
            .requests
            .retry(Job { events, start }, request.round, &failure)
            .is_ok()
        {
            return Ok(());
        }
        // Before failing, read the responses to all requests in flight, so that the next attempt
        // does not resend accepted events.
        while let Some(request) = self.requests.in_flight.pop_front() {
            if let Some((_, other)) = self.read(request.job.events, request.pending)? {
                failure.retry_after_ms = failure.retry_after_ms.max(other.retry_after_ms);
            }
        }
        Err(Error::Retryable(failure))
    }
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
        let throttle = Arc::new(Throttle::resumable(transport.max_in_flight()));
        Self {
            host,
            transport,
            batch,
            can_grow: info.snapshot_of.is_empty()
                && !reader.states.iter().any(|view| view.is_resync)
                && info
                    .committed
                    .is_some_and(|committed| committed < info.upper),
            progress,
            requests: Requests::new(host, throttle, usize::MAX),
            schedule: Schedule::new(),
            omitted: HashMap::new(),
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
            self.schedule.push_back(events, due_ms);
            return self.run_while(Self::is_backlogged).map(drop);
        }
        while !self.has_free_slot()
            || events
                .iter()
                .any(|event| self.is_busy(event.ordering_key()))
        {
            self.settle_oldest()?;
        }
        let start = Start::InOrder;
        self.launch(Job { events, start }).map(drop)
    }

    fn is_backlogged(&self) -> bool {
        self.schedule.len() > MAX_WAITING
            || self.schedule.bytes() > MAX_WAITING_BYTES
            || (!self.schedule.is_empty() && !self.has_free_slot())
    }

    fn max_retries(&self) -> Option<u32> {
        match self.transport.retry_mode() {
            RetryMode::PerKey { max_retries } => Some(max_retries),
            RetryMode::Serial | RetryMode::Concurrent => None,
        }
    }

    pub(crate) fn is_busy(&self, ordering_key: &str) -> bool {
        self.schedule.is_in_flight(ordering_key)
    }

    /// Acknowledges a change that is not sent, once the earlier events of its key are settled, because the host
    /// takes an acknowledgement to cover them. `held` is the last of them that has not reached [`Self::send`].
    pub fn omit(&mut self, ordering_key: &str, position: u64, held: Option<&T::Event>) {
        let held = held.filter(|event| !self.progress.is_settled(event.id()));
        let scheduled = self.schedule.last_position(ordering_key);
        match scheduled.max(held.map(Deliverable::position)) {
            Some(last) => self.omitted.entry(last).or_default().push(position),
            None => self.batch.acknowledge(position, 1),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.requests.in_flight.is_empty()
    }

    pub(crate) fn bytes_in_flight(&self) -> usize {
        self.requests.bytes_in_flight()
    }

    pub(crate) fn has_free_slot(&self) -> bool {
        self.requests.has_room()
    }

    /// Waits for all outstanding requests. If only delayed retries remain and the host can add
    /// newer changes to the batch, returns a retryable error instead of sleeping. That error defers
    /// the write until the next retry is due.
    pub fn finish(mut self) -> Result {
        let now_ms = self.run_while(|delivery| !delivery.is_idle())?;
        if self.can_grow
            && let Some(due_ms) = self.schedule.next_due_ms(now_ms)
        {
            self.progress.is_deferred = true;
            let failure = Failure::new("mz-deferred", "events are waiting for their next retry");
            return Err(Error::Retryable(
                failure.retry_after_ms(Some((due_ms - now_ms) as u32)),
            ));
        }
        self.run_while(|delivery| !delivery.is_idle() || !delivery.schedule.is_empty())
            .map(drop)
    }

    /// Starts queued requests as they become ready, and waits for responses or retry times while
    /// `must_wait` returns true. Returns the time of the last check for ready requests.
    fn run_while(&mut self, must_wait: fn(&Self) -> bool) -> Result<u64> {
        loop {
            let mut now_ms = self.now_ms();
            self.dispatch(&mut now_ms)?;
            if !must_wait(self) {
                return Ok(now_ms);
            }
            if !self.is_idle() {
                self.settle_oldest()?;
            } else if let Some(due_ms) = self.schedule.next_due_ms(now_ms) {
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
        while let Some(request) = self.requests.in_flight.pop_front() {
            // Ignore further errors, because the caller reports the error that ended the attempt.
            drop(self.read(request.job.events, request.pending));
        }
    }

    /// Makes a row a dead letter, unless the row is already settled.
    pub fn reject(&mut self, id: RowId, position: u64, why: &Failure) -> Result {
        if !self.progress.is_settled(id) {
            self.batch.reject(position, &why.code, &why.text())?;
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
        for omitted in self.omitted.remove(&position).unwrap_or_default() {
            self.batch.acknowledge(omitted, 1);
        }
    }

    /// Waits for the oldest request in flight, and retries its failed events.
    pub(crate) fn settle_oldest(&mut self) -> Result {
        let mut awaited = self.requests.in_flight.pop_front();
        loop {
            if let Some(request) = awaited.take() {
                self.receive(request, &mut 0)?;
            }
            let Some(mut job) = self.requests.waiting.pop_front() else {
                return Ok(());
            };
            // Retrying throttled requests one at a time would leave part of the rate limit unused.
            let throttle = &self.requests.throttle;
            let is_concurrent = matches!(job.start, Start::Retry { is_throttled }
                if self.transport.retry_mode() == RetryMode::Concurrent
                    || (is_throttled && throttle.is_established() && throttle.limit() > 1));
            if !is_concurrent {
                job.start = Start::Exclusive;
            }
            if self.launch(job)? && !is_concurrent {
                awaited = self.requests.in_flight.pop_back();
            }
        }
    }

    /// Makes dead letters of the events if their values caused `error`. Otherwise returns the
    /// error.
    fn reject_or_fail(&mut self, events: &[T::Event], error: HttpError) -> Result {
        let why = self.transport.rejection(events, &error).ok_or(error)?;
        self.reject_all(events, &why)
    }

    /// Waits for a response and applies the transport's verdict. Returns the events to resend.
    fn read(
        &mut self,
        events: Vec<T::Event>,
        exchange: H::Exchange,
    ) -> Result<Unsettled<T::Event>> {
        self.schedule.ended(&events);
        let response = match exchange.wait() {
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
        let parts = match self.transport.verdict(&events, &response)? {
            Verdict::Halve => Vec::from(self.progress.halve(events)),
            Verdict::Isolate => events.into_iter().map(|event| vec![event]).collect(),
            Verdict::Each {
                outcomes,
                is_throttled,
            } => {
                return match self.apply(events, outcomes)? {
                    Some((events, failure)) if !is_throttled => self.retry(events, failure),
                    unsettled => Ok(unsettled),
                };
            }
        };
        for events in parts.into_iter().rev() {
            if self.max_retries().is_some() {
                self.schedule.push_front(events, 0);
            } else {
                let start = Start::Exclusive;
                self.requests.waiting.push_front(Job { events, start });
            }
        }
        Ok(None)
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
            self.requests.throttle.succeeded();
        }
        let missing = || Outcome::Retry(Failure::new("maybe-sent", "the response omits an event"));
        let outcomes = outcomes.into_iter().chain(std::iter::repeat_with(missing));
        let mut retry = None;
        let mut stop = None;
        for (event, outcome) in events.into_iter().zip(outcomes) {
            let id = event.id();
            let position = event.position();
            match outcome {
                Outcome::Accepted => self.acknowledge(id, position),
                Outcome::Reject(why, detail) if detail.is_empty() => {
                    self.reject(id, position, &why)?
                }
                Outcome::Reject(why, detail) => {
                    self.batch.reject_with_server_message(
                        position,
                        &why.code,
                        &why.text(),
                        &detail,
                    )?;
                    self.acknowledge(id, position);
                }
                Outcome::Retry(failure) => retry.get_or_insert((Vec::new(), failure)).0.push(event),
                Outcome::Stop(failure) => stop = stop.or(Some(failure)),
            }
        }
        stop.map_or(Ok(retry), |failure| Err(Error::Permanent(failure)))
    }

    /// Handles failed events in [`RetryMode::PerKey`]: counts the failure towards `max_retries`,
    /// and then requeues, splits or rejects the events. In other modes, or if the server's
    /// `Retry-After` is too long, returns the events for the caller to handle.
    fn retry(&mut self, events: Vec<T::Event>, failure: Failure) -> Result<Unsettled<T::Event>> {
        let requested = failure.retry_after_ms.unwrap_or(0);
        let max_retries = self.max_retries();
        if !Policy::SHORT.can_wait(&failure) {
            return Ok(Some((events, failure)));
        }
        let Some(max_retries) = max_retries else {
            return Ok(Some((events, failure)));
        };
        let counts = events
            .iter()
            .map(|event| self.progress.count_failure(event.id()));
        let failures = counts.min().unwrap_or(1);
        if failures <= max_retries {
            let pause = Policy::SHORT.delay_ms(failures - 1, &failure);
            let message = format!("{}; retrying in {pause} ms", failure.text());
            self.host.log(Level::Info, &message, &[]);
            self.requeue(events, pause);
        } else if events.len() > 1 {
            // Split the request, because an event becomes a dead letter only after it has failed in
            // a request of its own.
            for half in self.progress.halve(events).into_iter().rev() {
                self.requeue(half, requested);
            }
        } else {
            let message = format!("{}; sink.max_retries is exhausted", failure.text());
            self.reject_all(&events, &Failure::new(failure.code, message))?;
        }
        Ok(None)
    }

    /// Puts events first in the queue, because they are older than any waiting change of their keys.
    fn requeue(&mut self, events: Vec<T::Event>, pause_ms: u32) {
        let due_ms = self.now_ms() + u64::from(pause_ms);
        self.progress.set_due_ms(&events, due_ms);
        self.schedule.push_front(events, due_ms);
    }
}
