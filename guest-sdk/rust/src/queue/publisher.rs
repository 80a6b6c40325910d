//! Sends one batch with concurrent requests, and retries only the messages that failed.

use std::collections::VecDeque;

use super::backlog::Backlog;
use super::{Options, Outcome, Outcomes, Pending, Queue};
use crate::delivery::{Backoff, EventReader, RowId, SettledRows};
use crate::documents::Host;
use crate::{Batch, Error, Exchange, Failure, HttpError, JsonRow, Level, Result, json_rows};

/// Small, so that encoding overlaps with the open requests.
const PULL_BYTES: u32 = 64 << 10;

struct Flight<E> {
    messages: Vec<Pending>,
    exchange: E,
    /// The round of the backoff in which it started.
    round: u64,
}

pub(super) struct Publisher<'a, H: Host, Q, B> {
    host: &'a H,
    queue: &'a Q,
    options: Options,
    batch: &'a mut B,
    reader: EventReader<'a>,
    settled: &'a mut SettledRows,
    backlog: Backlog,
    flights: VecDeque<Flight<H::Exchange>>,
    backoff: Backoff,
}

impl<'a, H: Host, Q: Queue, B: Batch> Publisher<'a, H, Q, B> {
    pub fn new(
        host: &'a H,
        queue: &'a Q,
        options: Options,
        batch: &'a mut B,
        reader: EventReader<'a>,
        settled: &'a mut SettledRows,
    ) -> Self {
        Self {
            host,
            queue,
            options,
            batch,
            reader,
            settled,
            backlog: Backlog::new(Q::LIMITS, options.in_flight.get()),
            flights: VecDeque::new(),
            backoff: Backoff::default(),
        }
    }

    /// Succeeds once every row is accepted, rejected or ignored.
    pub fn run(mut self) -> Result {
        let result = self.publish();
        // After a failure, whatever else is accepted need not be sent again. The first error is reported.
        while let Some(flight) = self.flights.pop_front() {
            drop(self.receive(flight));
        }
        result
    }

    fn publish(&mut self) -> Result {
        let mut has_rows = true;
        loop {
            let has_slot = self.flights.len() < self.options.in_flight.get();
            let can_pull = has_rows && !self.backlog.is_full();
            if has_slot
                && (!can_pull || self.backlog.has_full_request())
                && let Some(messages) = self.backlog.take_request()
            {
                self.start(messages)?;
            } else if has_slot && can_pull {
                has_rows = self.pull()?;
            } else if let Some(flight) = self.flights.pop_front() {
                let is_current = flight.round == self.backoff.round();
                if let Some(failure) = self.receive(flight)?.filter(|_| is_current) {
                    self.back_off(failure)?;
                }
            } else {
                // No group is blocked or ready, so the backlog is empty.
                return Ok(());
            }
        }
    }

    /// Adds rows to the backlog. Returns false at the end of the batch.
    fn pull(&mut self) -> Result<bool> {
        let Some(chunk) = self.batch.next_json(PULL_BYTES)? else {
            return Ok(false);
        };
        for row in json_rows(&chunk)? {
            let id = self.reader.next_id(&row)?;
            if self.settled.contains(id) || self.reader.view(&row)?.1.is_ignored {
                self.batch.acknowledge(row.position, 1);
            } else {
                self.enqueue(row, id)?;
            }
        }
        Ok(true)
    }

    fn enqueue(&mut self, row: JsonRow, id: RowId) -> Result {
        let change = self.reader.change(row)?;
        let body = change.to_json()?;
        if self.options.max_bytes.is_some_and(|max| body.len() > max) {
            return self.reject_oversized(row.position, id, body.len(), "sink.max_bytes");
        }
        let message = self.queue.message(&change, body)?;
        if message.size > Q::LIMITS.message_bytes {
            let limit = format!("the service's limit of {}", Q::LIMITS.message_bytes);
            return self.reject_oversized(row.position, id, message.size, &limit);
        }
        self.backlog.push(Pending {
            message,
            id,
            position: row.position,
            max_request_messages: Q::LIMITS.request_messages,
        });
        Ok(())
    }

    fn reject_oversized(&mut self, position: u64, id: RowId, bytes: usize, limit: &str) -> Result {
        let message = format!(
            "the message has {bytes} bytes, which exceeds {limit}; shorten or omit large columns in the view"
        );
        self.batch.reject(position, "message-too-large", &message)?;
        self.settled.insert(id);
        Ok(())
    }

    fn start(&mut self, messages: Vec<Pending>) -> Result {
        let entries: Vec<_> = messages.iter().map(|it| &*it.message.entry).collect();
        let exchange = self.host.start(self.queue.request(&entries.join(",")))?;
        self.flights.push_back(Flight {
            messages,
            exchange,
            round: self.backoff.round(),
        });
        Ok(())
    }

    /// Waits for the response, and returns the unsettled messages to the backlog. Returns the failure
    /// that calls for a pause, if any.
    fn receive(&mut self, flight: Flight<H::Exchange>) -> Result<Option<Failure>> {
        let mut messages = flight.messages;
        let positions: Vec<_> = messages.iter().map(|it| it.position).collect();
        let retry = |code, why| Outcomes::All(Outcome::Retry(Failure::new(code, why)));
        let outcomes = match flight.exchange.wait() {
            Ok(response) => self.queue.outcomes(&response, &positions),
            Err(HttpError::NotSent(why)) => retry("not-sent", why),
            Err(HttpError::MaybeSent(why)) => retry("maybe-sent", why),
            Err(error) => return Err(error.into()),
        };
        let result = match outcomes {
            Outcomes::All(Outcome::Reject(..)) if messages.len() > 1 => {
                for pending in &mut messages {
                    pending.max_request_messages = positions.len().div_ceil(2);
                }
                Ok(None)
            }
            Outcomes::All(outcome) => self.settle(&messages, std::iter::repeat(&outcome)),
            Outcomes::Each(outcomes) => self.settle(&messages, outcomes.iter()),
        };
        self.backlog
            .finish(messages, |pending| self.settled.contains(pending.id));
        result
    }

    fn settle<'o>(
        &mut self,
        messages: &[Pending],
        outcomes: impl Iterator<Item = &'o Outcome>,
    ) -> Result<Option<Failure>> {
        let (mut retry, mut stop) = (None, None);
        for (Pending { id, position, .. }, outcome) in messages.iter().zip(outcomes) {
            match outcome {
                Outcome::Accepted => {
                    self.batch.acknowledge(*position, 1);
                    self.settled.insert(*id);
                    self.backoff.reset();
                }
                Outcome::Reject(Failure { code, message, .. }, server_message) => {
                    self.batch.reject_with_server_message(
                        *position,
                        code,
                        message,
                        server_message,
                    )?;
                    self.settled.insert(*id);
                }
                Outcome::Retry(failure) => retry = retry.or(Some(failure)),
                Outcome::Stop(failure) => stop = stop.or(Some(failure)),
            }
        }
        match stop {
            Some(failure) => Err(Error::Permanent(failure.clone())),
            None => Ok(retry.cloned()),
        }
    }

    fn back_off(&mut self, failure: Failure) -> Result {
        let Some(pause_ms) = self.backoff.next_pause_ms(&failure) else {
            return Err(Error::Retryable(failure));
        };
        let message = format!("{}; retrying in {pause_ms} ms", failure.message);
        self.host.log(Level::Info, &message, &[]);
        self.host.sleep_ms(pause_ms);
        Ok(())
    }
}
