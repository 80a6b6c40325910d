//! The contents of queues and topics.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The deduplication interval of an SQS FIFO queue.
const DEDUPLICATION_INTERVAL: Duration = Duration::from_secs(300);

/// A message that a service has accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The body, decoded if the protocol encodes it.
    pub body: Vec<u8>,
    /// The message attributes.
    pub attributes: BTreeMap<String, String>,
    /// The message group id or the ordering key; empty if there is none.
    pub group: String,
    /// The deduplication id, in an SQS FIFO queue.
    pub deduplication_id: Option<String>,
}

/// An SQS queue or a Pub/Sub topic.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) messages: Vec<Message>,
    /// How many messages were accepted, but dropped as duplicates.
    pub(crate) deduplicated: usize,
    /// A size limit below the service's own, in bytes.
    pub(crate) max_message_bytes: Option<usize>,
    /// The position and arrival time of each deduplication id.
    seen: HashMap<String, (usize, Instant)>,
}

impl Queue {
    /// Appends a message unless it is a duplicate, and returns its position.
    pub(crate) fn push(&mut self, message: Message) -> usize {
        let position = self.messages.len();
        if let Some(id) = &message.deduplication_id {
            if let Some((first, arrived)) = self.seen.get(id)
                && arrived.elapsed() < DEDUPLICATION_INTERVAL
            {
                self.deduplicated += 1;
                return *first;
            }
            self.seen.insert(id.clone(), (position, Instant::now()));
        }
        self.messages.push(message);
        position
    }
}

/// The queues of a server, by the path of their URL.
#[derive(Clone, Default)]
pub(crate) struct Queues(Arc<Mutex<BTreeMap<String, Queue>>>);

impl Queues {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Queue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
