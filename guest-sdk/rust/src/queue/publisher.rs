//! Encodes the rows of one batch, and feeds them to the delivery engine.

use std::collections::HashMap;
use std::rc::Rc;

use super::backlog::{Backlog, Pending};
use super::metadata::ViewMetadata;
use super::{Options, Outcome, Outcomes, Queue, QueueSink, key_digest};
use crate::delivery::{Delivery, EventReader, RetryMode, RowId, Transport, Verdict};
use crate::documents::Host;
use crate::{Batch, Failure, Request, Response, Result, TypedRow, typed_rows};

/// The size of one pull from the batch. It is small so that encoding overlaps with the requests in
/// flight.
const PULL_BYTES: u32 = 64 << 10;

/// Bounds the memory of [`Publisher::groups`].
const MAX_TRACKED_KEYS: usize = 1 << 16;

struct QueueTransport<'a, Q> {
    queue: &'a Q,
    in_flight: usize,
}

impl<Q: Queue> Transport for QueueTransport<'_, Q> {
    type Event = Pending;

    fn max_in_flight(&self) -> usize {
        self.in_flight
    }

    fn retry_mode(&self) -> RetryMode {
        RetryMode::Concurrent
    }

    fn request(&self, messages: &[Pending]) -> Result<Request, Failure> {
        let entries: Vec<_> = messages.iter().map(|message| &*message.entry).collect();
        Ok(self.queue.request(&entries.join(",")))
    }

    fn verdict(&mut self, messages: &[Pending], response: &Response) -> Result<Verdict> {
        let positions: Vec<_> = messages.iter().map(|message| message.position).collect();
        let outcomes = match self.queue.outcomes(response, &positions) {
            Outcomes::All(Outcome::Reject(..)) if messages.len() > 1 => return Ok(Verdict::Halve),
            Outcomes::All(outcome) => vec![outcome; messages.len()],
            Outcomes::Each(outcomes) => outcomes,
        };
        Ok(Verdict::Each {
            outcomes,
            is_throttled: false,
        })
    }
}

pub(super) struct Publisher<'a, H: Host, Q: Queue> {
    queue: &'a Q,
    options: Options,
    metadata: &'a [ViewMetadata],
    reader: EventReader<'a>,
    backlog: Backlog,
    /// The group of each key that may have a message on its way, if columns choose the group.
    groups: HashMap<[u8; 32], Rc<str>>,
    delivery: Delivery<'a, H, QueueTransport<'a, Q>>,
}

impl<'a, H: Host, Q: Queue> Publisher<'a, H, Q> {
    pub fn new(
        sink: &'a mut QueueSink<H, Q>,
        batch: &'a mut impl Batch,
        checkpoints: (Option<&str>, &str),
    ) -> Self {
        let queue = &sink.context.config;
        let options = sink.options;
        let reader = EventReader::new(
            &sink.context,
            batch,
            checkpoints,
            options.event_format,
            options.snapshot,
        );
        let in_flight = options.in_flight.get();
        let transport = QueueTransport { queue, in_flight };
        Self {
            queue,
            options,
            metadata: &sink.metadata,
            backlog: Backlog::new(Q::LIMITS, in_flight),
            groups: HashMap::new(),
            delivery: Delivery::new(&sink.host, transport, batch, &reader, &mut sink.progress),
            reader,
        }
    }

    /// Publishes the batch, and succeeds once every row is accepted, rejected or ignored.
    pub fn run(mut self) -> Result {
        if let Err(error) = self.publish(true) {
            self.delivery.abort();
            return Err(error);
        }
        self.delivery.finish()
    }

    /// Sends the backlog and, if `has_rows`, the rest of the batch.
    fn publish(&mut self, mut has_rows: bool) -> Result {
        loop {
            let has_slot = self.delivery.has_free_slot();
            let can_pull = has_rows && !self.backlog.is_full(self.delivery.bytes_in_flight());
            let is_busy = |group: &str| self.delivery.is_busy(group);
            if has_slot
                && (!can_pull || self.backlog.has_full_request(is_busy))
                && let Some(messages) = self.backlog.take_request(is_busy)
            {
                self.delivery.send(messages)?;
            } else if has_slot && can_pull {
                has_rows = self.pull()?;
            } else if self.delivery.is_idle() {
                // No request is in flight and no message is ready to send, so the backlog is empty.
                return Ok(());
            } else {
                self.delivery.settle_oldest()?;
            }
        }
    }

    /// Adds rows to the backlog. Returns false at the end of the batch.
    fn pull(&mut self) -> Result<bool> {
        let Some(chunk) = self.delivery.batch.next_json(PULL_BYTES)? else {
            return Ok(false);
        };
        for row in typed_rows(&chunk)? {
            let id = self.reader.next_id(&row)?;
            if self.delivery.progress.is_settled(id) || self.reader.view(&row)?.1.is_ignored {
                self.delivery.batch.acknowledge(row.position, 1);
            } else {
                self.enqueue(row, id)?;
            }
        }
        Ok(true)
    }

    fn enqueue(&mut self, row: TypedRow, id: RowId) -> Result {
        let change = self.reader.change(&row)?;
        let body = change.to_json(row.row)?;
        if self.options.max_bytes.is_some_and(|max| body.len() > max) {
            return self.reject_oversized(row.position, id, body.len(), "sink.max_bytes");
        }
        let views = self.metadata;
        let metadata = match views[row.view].of_row(row.row.get(), &Q::METADATA) {
            Ok(metadata) => metadata,
            Err(why) => return self.delivery.reject(id, row.position, &why),
        };
        let message = self.queue.message(&change, body, &metadata)?;
        if message.size > Q::LIMITS.message_bytes {
            let limit = format!("the service's limit of {}", Q::LIMITS.message_bytes);
            return self.reject_oversized(row.position, id, message.size, &limit);
        }
        let group = Rc::from(message.group);
        if metadata.group.is_some() {
            self.keep_key_order(key_digest(&change), &group)?;
        }
        self.backlog.push(Pending {
            id,
            position: row.position,
            group,
            entry: message.entry,
            size: message.size,
        });
        Ok(())
    }

    /// Waits for all earlier messages if one of them has this key and another group, because groups are sent
    /// concurrently.
    fn keep_key_order(&mut self, key: [u8; 32], group: &Rc<str>) -> Result {
        let has_moved = self
            .groups
            .get(&key)
            .is_some_and(|earlier| earlier != group);
        if has_moved || self.groups.len() == MAX_TRACKED_KEYS {
            self.publish(false)?;
            self.groups.clear();
        }
        self.groups.insert(key, group.clone());
        Ok(())
    }

    fn reject_oversized(&mut self, position: u64, id: RowId, bytes: usize, limit: &str) -> Result {
        let message = format!("the message has {bytes} bytes, which exceeds {limit}");
        let why = Failure::new("message-too-large", message)
            .advise("shorten or omit large columns in the view");
        self.delivery.reject(id, position, &why)
    }
}
