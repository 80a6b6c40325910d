//! Adapts the endpoints and their responses to the SDK's delivery engine.

use std::borrow::Cow;
use std::rc::Rc;

use mz_sink_guest::convergent::digest;
use mz_sink_guest::delivery::{Deliverable, Outcome, RetryMode, RowId, Transport, Verdict};
use mz_sink_guest::{Clock, Failure, HttpError, Info, Level, Log, Request, Response, Result};

use crate::config::{Action, Config, RequestPer};
use crate::endpoint::Event;
use crate::responses::{self, Statuses};

impl Deliverable for Event<'_> {
    fn id(&self) -> RowId {
        self.change.id
    }

    fn position(&self) -> u64 {
        self.change.position
    }

    fn ordering_key(&self) -> &Rc<str> {
        &self.change.correlation_key
    }

    fn bytes(&self) -> usize {
        self.text.len() + self.change.json.len()
    }
}

pub(crate) struct WebhookTransport<'a, H> {
    host: &'a H,
    config: &'a Config,
    info: Info,
    has_logged_split: bool,
}

impl<'a, H: Log> WebhookTransport<'a, H> {
    pub fn new(host: &'a H, config: &'a Config, info: Info) -> Self {
        Self {
            host,
            config,
            info,
            has_logged_split: false,
        }
    }

    fn key_of<'e>(&self, events: &'e [Event]) -> Cow<'e, str> {
        let key = |event: &'e Event| event.change.idempotency_key.as_str();
        match events {
            // After a crash, a smaller batch can send an earlier change of the key than before. The
            // suffix keeps a receiver from deduplicating the later change that must then follow.
            [event] if self.config.request_per == RequestPer::Key => {
                format!("{}-{}-{}", key(event), self.info.epoch, self.info.lower).into()
            }
            [event] => key(event).into(),
            _ => digest(&Vec::from_iter(events.iter().map(key)).join(",")).into(),
        }
    }

    fn log_too_large(&mut self, events: usize) {
        if !std::mem::replace(&mut self.has_logged_split, true) {
            let message = "the endpoint responded with 413; splitting the request. To avoid this, \
                           lower sink.max_bytes or sink.max_events";
            self.host
                .log(Level::Warn, message, &[("events", &events.to_string())]);
        }
    }
}

impl<'a, H: Clock + Log> Transport for WebhookTransport<'a, H> {
    type Event = Event<'a>;

    fn max_in_flight(&self) -> usize {
        self.config.in_flight()
    }

    fn retry_mode(&self) -> RetryMode {
        match self.config.max_retries() {
            Some(max_retries) => RetryMode::PerKey { max_retries },
            None => RetryMode::Serial,
        }
    }

    fn request(&self, events: &[Event]) -> Result<Request, Failure> {
        events[0]
            .endpoint
            .request(events, &self.key_of(events), self.host)
    }

    fn verdict(&mut self, events: &[Event], response: &Response) -> Result<Verdict> {
        let config = self.config;
        let first_op = events[0].change.op;
        let statuses = match responses::statuses(config, response, events.len())? {
            Statuses::Whole(status)
                if events.len() > 1 && responses::splits(config, status, first_op) =>
            {
                self.log_too_large(events.len());
                return Ok(Verdict::Halve);
            }
            // Only some of the events may be at fault.
            Statuses::Whole(status)
                if events.len() > 1
                    && responses::action(config, status, first_op) == Action::Reject =>
            {
                return Ok(Verdict::Isolate);
            }
            Statuses::Whole(status) => vec![status; events.len()],
            Statuses::PerEvent(statuses) => statuses,
        };
        let mut outcomes = Vec::with_capacity(events.len());
        let mut is_throttled = false;
        for (event, status) in events.iter().zip(statuses) {
            let action = responses::action(config, status, event.change.op);
            let failure = || responses::describe(status, response.status, action, event.change.op);
            is_throttled |= action == Action::Retry && status == 429;
            outcomes.push(match action {
                Action::Done => Outcome::Accepted,
                Action::Reject => Outcome::Reject(failure(), String::new()),
                Action::Retry => {
                    Outcome::Retry(failure().retry_after_ms(response.retry_after_ms()))
                }
                Action::Stop => Outcome::Stop(failure()),
            });
            if action == Action::Stop {
                break;
            }
        }
        Ok(Verdict::Each {
            outcomes,
            is_throttled,
        })
    }

    fn rejection(&self, events: &[Event], error: &HttpError) -> Option<Failure> {
        let change = &events[0].change;
        let endpoint = events[0].endpoint;
        let is_caused_by_row = match error {
            HttpError::Invalid(_) => !endpoint.is_constant(),
            HttpError::Denied(_) => endpoint.has_ambiguous_url(change, self.host),
            _ => false,
        };
        let message = "this row produces an invalid URL or header";
        is_caused_by_row.then(|| Failure::new("invalid-request", message))
    }
}
