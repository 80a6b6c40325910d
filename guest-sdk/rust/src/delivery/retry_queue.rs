//! Requests that wait for a retry, or for an earlier change of one of their keys.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;

use super::transport::{Deliverable, total_bytes};

/// The capacity of the retry queue, in requests and in bytes. While the queue exceeds either limit,
/// the sink pulls no more rows.
const MAX_REQUESTS: usize = 1000;
const MAX_BYTES: usize = 8 << 20;

struct Waiting<E> {
    events: Vec<E>,
    /// The earliest time at which the request may be sent, on the monotonic clock.
    due_ms: u64,
}

/// A queue of delayed requests. Requests may overtake each other, but the changes of one key always
/// leave the queue in order.
pub(super) struct RetryQueue<E> {
    waiting: VecDeque<Waiting<E>>,
    bytes: usize,
}

impl<E: Deliverable> RetryQueue<E> {
    pub fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            bytes: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.waiting.len() > MAX_REQUESTS || self.bytes > MAX_BYTES
    }

    /// Adds a request whose events are newer than all queued events.
    pub fn push_back(&mut self, events: Vec<E>, due_ms: u64) {
        self.bytes += total_bytes(&events);
        self.waiting.push_back(Waiting { events, due_ms });
    }

    /// Puts events that were in flight back at the front of the queue, because they are older than
    /// any queued change of the same keys.
    pub fn push_front(&mut self, events: Vec<E>, due_ms: u64) {
        self.bytes += total_bytes(&events);
        self.waiting.push_front(Waiting { events, due_ms });
    }

    /// Removes and returns the first request that is due and not blocked. A request is blocked if
    /// it shares a key with an earlier queued request, or has a key in `busy` (the keys in flight).
    pub fn pop_ready(&mut self, now_ms: u64, busy: &HashSet<Rc<str>>) -> Option<Vec<E>> {
        let mut blocked = HashSet::new();
        let ready = self.waiting.iter().position(|waiting| {
            let keys = waiting.events.iter().map(E::ordering_key);
            let is_free = |key| !busy.contains(key) && !blocked.contains(key);
            let is_ready = waiting.due_ms <= now_ms && keys.clone().all(is_free);
            blocked.extend(keys);
            is_ready
        })?;
        let events = self.waiting.remove(ready)?.events;
        self.bytes -= total_bytes(&events);
        Some(events)
    }

    /// Returns the time at which the next delayed request becomes due, or `None` if no request has
    /// a due time after `now_ms`.
    pub fn next_due_ms(&self, now_ms: u64) -> Option<u64> {
        let times = self.waiting.iter().map(|waiting| waiting.due_ms);
        times.filter(|due_ms| *due_ms > now_ms).min()
    }
}
