//! Remembers which changes are *settled* (accepted, rejected or skipped), in case the host writes
//! the same batch again.

use std::collections::{HashMap, HashSet};

use super::{Deliverable, EventReader, ViewState};

/// A row's view index, and the row's index among the rows of that view. Unlike a position in the
/// batch, the id stays the same when the host adds rows to a deferred batch.
pub type RowId = (usize, usize);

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
    start: [u64; 2],
    end: [u64; 2],
    /// The state of each view in the batch, used to recognise a repeated batch. The time interval
    /// alone is not enough, because a resync, a view swap or a replay can have different rows for
    /// the same interval.
    views: Vec<ViewState>,
    /// For each view, a bit set of the indexes of its settled rows.
    settled: Vec<Vec<u64>>,
    retries: HashMap<RowId, Retry>,
    /// The requests that were split in half, each identified by its first row and its event count.
    halved: HashSet<(RowId, usize)>,
}

impl Progress {
    /// Starts a write attempt, and forgets all progress unless it has the same batch as the previous
    /// attempt. After a deferral, a batch to which the host has added rows counts as the same batch.
    pub(super) fn begin(&mut self, reader: &EventReader) {
        let info = &reader.info;
        let start = [info.generation, info.lower];
        let end = [info.upper, info.rows];
        let may_grow = std::mem::take(&mut self.is_deferred) && info.snapshot_of.is_empty();
        let is_same =
            start == self.start && reader.states == self.views && (end == self.end || may_grow);
        if !is_same {
            self.start = start;
            self.views.clone_from(&reader.states);
            self.settled = vec![Vec::new(); self.views.len()];
            self.retries.clear();
            self.halved.clear();
        }
        self.end = end;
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
    pub fn is_settled(&self, (view, index): RowId) -> bool {
        let word = self.settled.get(view).and_then(|bits| bits.get(index / 64));
        word.is_some_and(|word| word & (1 << (index % 64)) != 0)
    }

    /// Marks the row as settled, so that later attempts at this batch do not send it.
    pub fn skip(&mut self, (view, index): RowId) {
        if let Some(words) = self.settled.get_mut(view) {
            words.resize(words.len().max(index / 64 + 1), 0);
            words[index / 64] |= 1 << (index % 64);
        }
    }
}
