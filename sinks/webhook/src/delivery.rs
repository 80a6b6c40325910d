//! Sends requests concurrently, and in order for each key.
//!
//! A failed request is retried after a short backoff. When the endpoint fails for longer, the host
//! takes over: it calls `write` again later, and what was accepted is not sent again.
//!
//! That backoff pauses all keys. With `max_retries`, requests go through a [`Queue`] instead, in which
//! a failed one waits without pausing other keys. When only such requests are left, the write is deferred, so that the
//! host can add newer changes to the batch.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;

use mz_sink_guest::convergent::digest;
use mz_sink_guest::delivery::{Backoff, EventReader};
use mz_sink_guest::{
    Batch, Clock, Error, Exchange, Failure, Http, HttpError, Info, Level, Log, Result,
};

use crate::change::Change;
use crate::config::{Action, Config, RequestPer};
use crate::endpoint::Event;
use crate::progress::{Progress, Rejection};
use crate::queue::Queue;
use crate::responses::{self, Statuses};

/// A request in flight, with at least one event.
struct Flight<'a, H: Http> {
    events: Vec<Event<'a>>,
    exchange: H::Exchange,
    /// The round of the backoff in which it started.
    round: u64,
}

pub(crate) struct Delivery<'a, H: Http> {
    host: &'a H,
    config: &'a Config,
    pub batch: &'a mut dyn Batch,
    info: Info,
    /// Whether the host can add changes to the batch, which it does not for a snapshot, resync or replay.
    can_grow: bool,
    pub progress: &'a mut Progress,
    flights: VecDeque<Flight<'a, H>>,
    /// The correlation keys of the events in flight.
    busy: HashSet<Rc<str>>,
    backoff: Backoff,
    /// Empty without `max_retries`.
    queue: Queue<'a>,
    /// The time until which the sink has slept. The host's clock may be coarser.
    slept_until_ms: u64,
    has_logged_split: bool,
}

impl<'a, H: Http + Clock + Log> Delivery<'a, H> {
    pub fn new(
        host: &'a H,
        config: &'a Config,
        batch: &'a mut dyn Batch,
        reader: &EventReader,
        progress: &'a mut Progress,
    ) -> Self {
        let info = batch.info();
        progress.begin(reader);
        Self {
            host,
            config,
            batch,
            can_grow: info.snapshot_of.is_empty()
                && !reader.states.iter().any(|view| view.is_resync)
                && info.committed.is_some_and(|it| it < info.upper),
            info,
            progress,
            flights: VecDeque::new(),
            busy: HashSet::new(),
            backoff: Backoff::default(),
            queue: Queue::default(),
            slept_until_ms: 0,
            has_logged_split: false,
        }
    }

    /// Starts a request once there is a free slot and earlier changes of its keys are settled.
    pub fn send(&mut self, mut events: Vec<Event<'a>>) -> Result {
        if self.progress.was_halved(&events) {
            let halves = self.progress.halve(events);
            return halves.into_iter().try_for_each(|half| self.send(half));
        }
        let length = events.len();
        events.retain(|event| !self.progress.is_settled(event.change.id));
        if events.is_empty() {
            return Ok(());
        }
        if events.len() < length {
            // The remainder may have been halved, too.
            return self.send(events);
        }
        if self.config.max_retries().is_some() {
            let due_ms = self.progress.due_ms(&events);
            self.queue.push_back(events, due_ms);
            return self
                .run_while(|it| it.queue.is_full() || !it.has_free_slot() && !it.queue.is_empty())
                .map(drop);
        }
        while !self.has_free_slot()
            || events
                .iter()
                .any(|event| self.busy.contains(&event.change.correlation_key))
        {
            self.settle_oldest()?;
        }
        self.launch(events)
    }

    fn has_free_slot(&self) -> bool {
        self.flights.len() < self.config.in_flight()
    }

    fn launch(&mut self, events: Vec<Event<'a>>) -> Result {
        if let Some(flight) = self.start(events)? {
            self.busy.extend(
                flight
                    .events
                    .iter()
                    .map(|event| event.change.correlation_key.clone()),
            );
            self.flights.push_back(flight);
        }
        Ok(())
    }

    /// Waits for everything that was sent, or defers the write until the next retry.
    pub fn finish(mut self) -> Result {
        let now_ms = self.run_while(|it| !it.flights.is_empty())?;
        if self.can_grow
            && let Some(due_ms) = self.queue.next_due_ms(now_ms)
        {
            self.progress.is_deferred = true;
            let failure = Failure::new("mz-deferred", "events are waiting for their next retry");
            return Err(Error::Retryable(
                failure.retry_after_ms(Some((due_ms - now_ms) as u32)),
            ));
        }
        self.run_while(|it| !it.flights.is_empty() || !it.queue.is_empty())
            .map(drop)
    }

    /// Starts the queued requests that are ready, and waits for responses or retries in between. Returns
    /// the time at which it last looked for ready requests.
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

    pub fn reject(&mut self, change: &Change, why: &Rejection) -> Result {
        self.progress.reject(self.batch, change, why)
    }

    fn reject_all(&mut self, events: &[Event], why: &Rejection) -> Result {
        events
            .iter()
            .try_for_each(|event| self.reject(&event.change, why))
    }

    fn settle_oldest(&mut self) -> Result {
        let oldest = self.flights.pop_front();
        for event in oldest.iter().flat_map(|flight| &flight.events) {
            self.busy.remove(&event.change.correlation_key);
        }
        self.settle(oldest)
    }

    /// Retries the events until all are settled.
    fn settle(&mut self, mut next: Option<Flight<'a, H>>) -> Result {
        while let Some(flight) = next {
            let round = flight.round;
            let Some((events, failure)) = self.receive(flight)? else {
                break;
            };
            if round == self.backoff.round() {
                self.back_off(failure)?;
            }
            next = self.start(events)?;
        }
        Ok(())
    }

    /// `None` if the events were rejected instead.
    fn start(&mut self, events: Vec<Event<'a>>) -> Result<Option<Flight<'a, H>>> {
        let request = events[0]
            .endpoint
            .request(&events, &self.key_of(&events), self.host);
        match request.map(|request| self.host.start(request)) {
            Ok(Ok(exchange)) => {
                return Ok(Some(Flight {
                    events,
                    exchange,
                    round: self.backoff.round(),
                }));
            }
            Ok(Err(error)) => self.reject_or_fail(&events, error)?,
            Err(rejection) => self.reject_all(&events, &rejection)?,
        }
        Ok(None)
    }

    /// Rejects the events if their values caused the error.
    fn reject_or_fail(&mut self, events: &[Event], error: HttpError) -> Result {
        let Event {
            change, endpoint, ..
        } = &events[0];
        match error {
            HttpError::Invalid(_) if !endpoint.is_constant() => {}
            HttpError::Denied(_) if endpoint.has_ambiguous_url(change, self.host) => {}
            _ => return Err(error.into()),
        }
        let message = "this row produces an invalid URL or header";
        self.reject_all(events, &Rejection::new("invalid-request", message))
    }

    fn key_of(&self, events: &[Event]) -> String {
        let keys: Vec<_> = events
            .iter()
            .map(|event| event.change.idempotency_key.as_str())
            .collect();
        match keys[..] {
            // After a crash, the last change of a key can be an earlier one than before. A receiver
            // must not ignore what follows it.
            [key] if self.config.request_per == RequestPer::Key => {
                format!("{key}-{}-{}", self.info.epoch, self.info.lower)
            }
            [key] => key.into(),
            _ => digest(&keys.join(",")),
        }
    }

    /// Waits for the response. Returns the events to retry after a shared backoff, and why.
    fn receive(&mut self, flight: Flight<'a, H>) -> Result<Option<(Vec<Event<'a>>, Failure)>> {
        let events = flight.events;
        let response = match flight.exchange.wait() {
            Ok(response) => response,
            Err(HttpError::NotSent(why)) => {
                return Ok(Some((events, Failure::new("not-sent", why))));
            }
            // An event can make the endpoint hang or crash.
            Err(HttpError::MaybeSent(why)) => {
                return self.retry(events, Failure::new("maybe-sent", why));
            }
            Err(error) => return self.reject_or_fail(&events, error).map(|()| None),
        };
        let config = self.config;
        let action_of = |status, event: &Event| responses::action(config, status, event.change.op);
        let statuses = match responses::statuses(config, &response, events.len())? {
            Statuses::Whole(status)
                if events.len() > 1 && responses::splits(config, status, events[0].change.op) =>
            {
                self.log_too_large(events.len());
                let halves = self.progress.halve(events);
                return self.resend(halves).map(|()| None);
            }
            Statuses::Whole(status)
                if events.len() > 1 && action_of(status, &events[0]) == Action::Reject =>
            {
                // Only some of the events may be at fault.
                let singles: Vec<_> = events.into_iter().map(|event| vec![event]).collect();
                return self.resend(singles).map(|()| None);
            }
            Statuses::Whole(status) => vec![status; events.len()],
            Statuses::PerEvent(statuses) => statuses,
        };
        let (mut retry, mut is_throttled) = (None, false);
        for (event, status) in events.into_iter().zip(statuses) {
            let (action, op) = (action_of(status, &event), event.change.op);
            let failure = || {
                Failure::new(
                    format!("http-{status}"),
                    responses::describe(status, response.status, action, op),
                )
            };
            match action {
                Action::Done => {
                    self.progress.settle(self.batch, &event.change);
                    self.backoff.reset();
                }
                Action::Reject => {
                    let Failure { code, message, .. } = failure();
                    self.reject(&event.change, &Rejection::new(code, message))?;
                }
                Action::Retry => {
                    let first = || {
                        (
                            Vec::new(),
                            failure().retry_after_ms(response.retry_after_ms()),
                        )
                    };
                    retry.get_or_insert_with(first).0.push(event);
                    is_throttled |= status == 429;
                }
                Action::Stop => return Err(Error::Permanent(failure())),
            }
        }
        match retry {
            Some((events, failure)) if !is_throttled => self.retry(events, failure),
            retry => Ok(retry),
        }
    }

    /// Sends the parts of a request that was refused as a whole.
    fn resend(
        &mut self,
        parts: impl IntoIterator<Item = Vec<Event<'a>>, IntoIter: DoubleEndedIterator>,
    ) -> Result {
        if self.config.max_retries().is_some() {
            for part in parts.into_iter().rev() {
                self.queue.push_front(part, 0);
            }
            return Ok(());
        }
        for part in parts {
            let flight = self.start(part)?;
            self.settle(flight)?;
        }
        Ok(())
    }

    /// Counts a failure towards `max_retries`. Returns the events if that does not apply.
    fn retry(
        &mut self,
        events: Vec<Event<'a>>,
        failure: Failure,
    ) -> Result<Option<(Vec<Event<'a>>, Failure)>> {
        let requested = failure.retry_after_ms.unwrap_or(0);
        let max_retries = self.config.max_retries();
        let Some(max_retries) = max_retries.filter(|_| Backoff::can_wait(&failure)) else {
            return Ok(Some((events, failure)));
        };
        let counts = events
            .iter()
            .map(|it| self.progress.count_failure(&it.change));
        let failures = counts.min().unwrap_or(1);
        if failures <= max_retries {
            let pause = Backoff::pause_ms(failures - 1, &failure);
            self.log_retry(&failure, pause);
            self.requeue(events, pause);
        } else if events.len() > 1 {
            // An event becomes a dead letter only when it has failed alone.
            for half in self.progress.halve(events).into_iter().rev() {
                self.requeue(half, requested);
            }
        } else {
            let message = format!("{}; sink.max_retries is exhausted", failure.message);
            self.reject_all(&events, &Rejection::new(failure.code, message))?;
        }
        Ok(None)
    }

    fn requeue(&mut self, events: Vec<Event<'a>>, pause_ms: u32) {
        let due_ms = self.now_ms() + u64::from(pause_ms);
        self.progress.set_due_ms(&events, due_ms);
        self.queue.push_front(events, due_ms);
    }

    fn log_retry(&self, failure: &Failure, pause_ms: u32) {
        let message = format!("{}; retrying in {pause_ms} ms", failure.message);
        self.host.log(Level::Info, &message, &[]);
    }

    fn log_too_large(&mut self, events: usize) {
        if !std::mem::replace(&mut self.has_logged_split, true) {
            let message = "the endpoint responded with 413; splitting the request. To avoid this, \
                           lower sink.max_bytes or sink.max_events";
            self.host
                .log(Level::Warn, message, &[("events", &events.to_string())]);
        }
    }

    fn back_off(&mut self, failure: Failure) -> Result {
        let Some(pause) = self.backoff.next_pause_ms(&failure) else {
            // Whatever else was accepted need not be sent again.
            for flight in std::mem::take(&mut self.flights) {
                self.receive(flight)?;
            }
            return Err(Error::Retryable(failure));
        };
        self.log_retry(&failure, pause);
        self.host.sleep_ms(pause);
        Ok(())
    }
}
