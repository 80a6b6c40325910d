//! Remembers which changes are settled, in case the host writes the same batch again.

use std::collections::{HashMap, HashSet};

use mz_sink_guest::delivery::{EventReader, RowId, SettledRows};
use mz_sink_guest::{Batch, Result};

use crate::change::Change;
use crate::endpoint::Event;

/// Why a change becomes a dead letter. It contains no row values.
pub(crate) struct Rejection {
    category: String,
    message: String,
}

impl Rejection {
    pub fn new(category: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            category: category.into(),
            message: message.into(),
        }
    }
}

#[derive(Default)]
struct Retry {
    /// The failed attempts that count towards `max_retries`.
    failures: u32,
    /// On the monotonic clock.
    due_ms: u64,
}

#[derive(Default)]
pub(crate) struct Progress {
    /// Whether the last attempt was deferred, so that the next one can have more rows.
    pub is_deferred: bool,
    settled: SettledRows,
    retries: HashMap<RowId, Retry>,
    /// The requests that were halved, by their first row and their length.
    halved: HashSet<(RowId, usize)>,
}

impl Progress {
    pub fn begin(&mut self, reader: &EventReader) {
        let was_deferred = std::mem::take(&mut self.is_deferred);
        if !self.settled.begin(reader, was_deferred) {
            self.retries.clear();
            self.halved.clear();
        }
    }

    /// Records a failed attempt, and returns how many there have been.
    pub fn count_failure(&mut self, change: &Change) -> u32 {
        let retry = self.retries.entry(change.id).or_default();
        retry.failures += 1;
        retry.failures
    }

    pub fn set_due_ms(&mut self, events: &[Event], due_ms: u64) {
        for event in events {
            self.retries.entry(event.change.id).or_default().due_ms = due_ms;
        }
    }

    /// When the events may be sent again.
    pub fn due_ms(&self, events: &[Event]) -> u64 {
        let retries = events
            .iter()
            .filter_map(|it| self.retries.get(&it.change.id));
        retries.map(|retry| retry.due_ms).max().unwrap_or(0)
    }

    /// Splits a request. A later attempt must split it in the same way, or an event whose response was
    /// lost would come again under another request's key.
    pub fn halve<'a>(&mut self, mut events: Vec<Event<'a>>) -> [Vec<Event<'a>>; 2] {
        self.halved.insert((events[0].change.id, events.len()));
        let second = events.split_off(events.len() / 2);
        [events, second]
    }

    pub fn was_halved(&self, events: &[Event]) -> bool {
        let is_halved = |first: &Event| self.halved.contains(&(first.change.id, events.len()));
        events.first().is_some_and(is_halved)
    }

    pub fn is_settled(&self, id: RowId) -> bool {
        self.settled.contains(id)
    }

    pub fn settle(&mut self, batch: &mut dyn Batch, change: &Change) {
        batch.acknowledge(change.position, 1);
        self.skip(change.id);
    }

    /// Never sends this row again.
    pub fn skip(&mut self, id: RowId) {
        self.settled.insert(id);
    }

    /// Makes a dead letter of the change, at most once.
    pub fn reject(&mut self, batch: &mut dyn Batch, change: &Change, why: &Rejection) -> Result {
        if !self.is_settled(change.id) {
            batch.reject(change.position, &why.category, &why.message)?;
            self.settle(batch, change);
        }
        Ok(())
    }
}
