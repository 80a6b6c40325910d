//! Remembers which changes are *settled* (accepted, rejected or skipped), in case the host writes
//! the same batch again.

use std::collections::{HashMap, HashSet};

use super::{Deliverable, EventReader, RowId, SettledRows};

#[derive(Default)]
struct Retry {
    /// The number of the row's failed attempts that count towards `max_retries`.
    failures: u32,
    /// The earliest time of the row's next attempt, on the monotonic clock.
    due_ms: u64,
}

/// The delivery state that is kept between attempts to write the same batch.
#[derive(Default)]
pub struct Progress {
    /// Whether the last attempt was deferred, in which case the host may add rows to the batch.
    pub(super) is_deferred: bool,
    settled: SettledRows,
    retries: HashMap<RowId, Retry>,
    /// The requests that were split in half, each identified by its first row and its event count.
    halved: HashSet<(RowId, usize)>,
}

impl Progress {
    pub(super) fn begin(&mut self, reader: &EventReader) {
        let was_deferred = std::mem::take(&mut self.is_deferred);
        if !self.settled.begin(reader, was_deferred) {
            self.retries.clear();
            self.halved.clear();
        }
    }

    /// Records a failed attempt to send a row, and returns the row's number of failures so far.
    pub(super) fn count_failure(&mut self, id: RowId) -> u32 {
        let retry = self.retries.entry(id).or_default();
        retry.failures += 1;
        retry.failures
    }

    pub(super) fn set_due_ms(&mut self, events: &[impl Deliverable], due_ms: u64) {
        for event in events {
            self.retries.entry(event.id()).or_default().due_ms = due_ms;
        }
    }

    /// Returns the earliest time at which all of `events` may be sent again.
    pub(super) fn due_ms(&self, events: &[impl Deliverable]) -> u64 {
        let retries = events
            .iter()
            .filter_map(|event| self.retries.get(&event.id()));
        retries.map(|retry| retry.due_ms).max().unwrap_or(0)
    }

    /// Splits a request's events in half, and records the split so that later attempts repeat it.
    /// Otherwise, after a lost response, an event could be resent in a request with a different
    /// idempotency key.
    pub(super) fn halve<E: Deliverable>(&mut self, mut events: Vec<E>) -> [Vec<E>; 2] {
        self.halved.insert((events[0].id(), events.len()));
        let second = events.split_off(events.len() / 2);
        [events, second]
    }

    pub(super) fn was_halved<E: Deliverable>(&self, events: &[E]) -> bool {
        let is_halved = |first: &E| self.halved.contains(&(first.id(), events.len()));
        events.first().is_some_and(is_halved)
    }

    /// Returns whether the row was accepted, rejected or skipped.
    pub fn is_settled(&self, id: RowId) -> bool {
        self.settled.contains(id)
    }

    /// Marks the row as settled, so that later attempts at this batch do not send it.
    pub fn skip(&mut self, id: RowId) {
        self.settled.insert(id);
    }
}
