//! Decides which waiting request starts next, without visiting the other waiting requests.
//!
//! ```text
//!  push ─► a queue for each of its keys ─► first in all of them, ─► ready ─► pop_ready
//!          and a timer, if it is not due   none in flight, and due
//! ```
//!
//! A *job* is the events of one request. Each job counts what still blocks it, and a change to a
//! key's queue updates only the counts of the jobs that were or become first in that queue.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::rc::Rc;

use super::Deliverable;
use super::transport::total_bytes;

/// A job's place among all waiting jobs. Of the ready jobs, the one with the lowest rank starts.
type Rank = i64;

struct WaitingJob<E> {
    events: Vec<E>,
    /// The number of keys for which the job must wait, plus one until it is due.
    blockers: usize,
}

/// The unsettled events of one ordering key.
#[derive(Default)]
struct KeyQueue {
    /// The position of the key's last event in flight.
    in_flight: Option<u64>,
    /// The waiting jobs in order, each with the position of its last event of this key.
    waiting: VecDeque<(Rank, u64)>,
}

impl KeyQueue {
    /// Returns the only job that this key does not block.
    fn unblocked(&self) -> Option<Rank> {
        match self.in_flight {
            Some(_) => None,
            None => self.waiting.front().map(|&(rank, _)| rank),
        }
    }
}

/// The jobs that wait for a retry time or for earlier changes of their keys, and the keys in flight.
pub(super) struct Schedule<E> {
    jobs: HashMap<Rank, WaitingJob<E>>,
    /// Has only the keys with an event that is waiting or in flight.
    keys: HashMap<Rc<str>, KeyQueue>,
    /// The jobs without blockers.
    ready: BTreeSet<Rank>,
    /// The jobs that are not due, by the monotonic time in milliseconds at which they are.
    timers: BTreeSet<(u64, Rank)>,
    /// The number of jobs that were ever added, from which ranks are derived.
    added: Rank,
    bytes: usize,
}

impl<E: Deliverable> Schedule<E> {
    pub fn new() -> Self {
        Self {
            jobs: HashMap::new(),
            keys: HashMap::new(),
            ready: BTreeSet::new(),
            timers: BTreeSet::new(),
            added: 0,
            bytes: 0,
        }
    }

    /// Returns the number of waiting jobs.
    pub fn len(&self) -> usize {
        self.jobs.len()
    }

    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Returns the memory that the waiting jobs hold.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a job whose events are newer than all waiting events of their keys.
    pub fn push_back(&mut self, events: Vec<E>, due_ms: u64) {
        self.added += 1;
        self.insert(self.added, events, due_ms);
    }

    /// Adds a job whose events are older than all waiting events of their keys.
    pub fn push_front(&mut self, events: Vec<E>, due_ms: u64) {
        self.added += 1;
        self.insert(-self.added, events, due_ms);
    }

    /// `rank` must be above all other ranks if it is positive, and below all of them otherwise.
    fn insert(&mut self, rank: Rank, events: Vec<E>, due_ms: u64) {
        let mut blockers = 0;
        for event in &events {
            let queue = self.keys.entry(event.ordering_key().clone()).or_default();
            let neighbour = if rank > 0 {
                queue.waiting.back_mut()
            } else {
                queue.waiting.front_mut()
            };
            if let Some((_, position)) = neighbour.filter(|(other, _)| *other == rank) {
                *position = event.position();
                continue;
            }
            let displaced = queue.unblocked();
            if rank > 0 {
                queue.waiting.push_back((rank, event.position()));
            } else {
                queue.waiting.push_front((rank, event.position()));
            }
            if queue.unblocked() != Some(rank) {
                blockers += 1;
            } else if let Some(displaced) = displaced {
                self.block(displaced);
            }
        }
        if due_ms > 0 {
            blockers += 1;
            self.timers.insert((due_ms, rank));
        }
        if blockers == 0 {
            self.ready.insert(rank);
        }
        self.bytes += total_bytes(&events);
        self.jobs.insert(rank, WaitingJob { events, blockers });
    }

    /// Removes the first job that is due, and has no earlier event of its keys waiting or in flight.
    /// `now_ms` must not decrease between calls.
    pub fn pop_ready(&mut self, now_ms: u64) -> Option<Vec<E>> {
        while let Some(&(due_ms, rank)) = self.timers.first()
            && due_ms <= now_ms
        {
            self.timers.pop_first();
            self.unblock(rank);
        }
        let rank = self.ready.pop_first()?;
        let events = self.jobs.remove(&rank)?.events;
        self.bytes -= total_bytes(&events);
        for event in &events {
            self.update(event.ordering_key(), |queue| {
                queue.waiting.pop_front_if(|(first, _)| *first == rank);
            });
        }
        Some(events)
    }

    /// Returns the earliest time after `now_ms` at which a waiting job becomes due.
    pub fn next_due_ms(&self, now_ms: u64) -> Option<u64> {
        let mut later = self.timers.range((now_ms + 1, Rank::MIN)..);
        later.next().map(|&(due_ms, _)| due_ms)
    }

    /// Blocks the keys of `events`, whose request has started.
    pub fn started(&mut self, events: &[E]) {
        for event in events {
            let position = event.position();
            self.update(event.ordering_key(), |queue| {
                queue.in_flight = Some(position);
            });
        }
    }

    /// Releases the keys of `events`, whose request has ended.
    pub fn ended(&mut self, events: &[E]) {
        for event in events {
            self.update(event.ordering_key(), |queue| queue.in_flight = None);
        }
    }

    pub fn is_in_flight(&self, key: &str) -> bool {
        let queue = self.keys.get(key);
        queue.is_some_and(|queue| queue.in_flight.is_some())
    }

    /// Returns the position of the last event of `key` that is waiting or in flight.
    pub fn last_position(&self, key: &str) -> Option<u64> {
        let queue = self.keys.get(key)?;
        let waiting = queue.waiting.back().map(|&(_, position)| position);
        waiting.max(queue.in_flight)
    }

    /// Changes the queue of `key`, and the blockers of the jobs that this affects.
    fn update(&mut self, key: &Rc<str>, change: impl FnOnce(&mut KeyQueue)) {
        let mut entry = match self.keys.entry(key.clone()) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(KeyQueue::default()),
        };
        let queue = entry.get_mut();
        let before = queue.unblocked();
        change(queue);
        let after = queue.unblocked();
        if queue.in_flight.is_none() && queue.waiting.is_empty() {
            entry.remove();
        }
        if before == after {
            return;
        }
        if let Some(rank) = before {
            self.block(rank);
        }
        if let Some(rank) = after {
            self.unblock(rank);
        }
    }

    fn block(&mut self, rank: Rank) {
        if let Some(job) = self.jobs.get_mut(&rank) {
            job.blockers += 1;
            self.ready.remove(&rank);
        }
    }

    fn unblock(&mut self, rank: Rank) {
        if let Some(job) = self.jobs.get_mut(&rank) {
            job.blockers -= 1;
            if job.blockers == 0 {
                self.ready.insert(rank);
            }
        }
    }
}

#[cfg(test)]
mod tests;
