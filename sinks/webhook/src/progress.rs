//! Remembers which changes are settled, in case the host writes the same batch again.

use std::collections::{HashMap, HashSet};

use mz_sink_guest::{Batch, Info, Result};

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

/// A row's view, and its index among the rows of that view. Unlike its position, this stays the same when a
/// deferred batch grows.
pub(crate) type RowId = (usize, usize);

#[derive(Default)]
struct Retry {
    /// The failed attempts that count towards `max_retries`.
    failures: u32,
    /// On the monotonic clock.
    due_ms: u64,
}

#[derive(Default)]
pub(crate) struct Progress {
    start: [u64; 2],
    end: [u64; 2],
    /// By view. A resync can replace a failed batch with other rows in the same interval.
    resyncs: Vec<bool>,
    /// Whether the last attempt was deferred, so that the next one can have more rows.
    pub is_deferred: bool,
    /// By view and index.
    settled: Vec<Vec<bool>>,
    retries: HashMap<RowId, Retry>,
    /// The requests that were halved, by their first row and their length.
    halved: HashSet<(RowId, usize)>,
}

impl Progress {
    pub fn begin(&mut self, info: &Info, resyncs: &[bool]) {
        let (start, end) = ([info.generation, info.lower], [info.upper, info.rows]);
        let has_grown = std::mem::take(&mut self.is_deferred) && info.snapshot_of.is_empty();
        if start != self.start || resyncs != self.resyncs || (end != self.end && !has_grown) {
            *self = Self {
                start,
                resyncs: resyncs.into(),
                settled: vec![Vec::new(); resyncs.len()],
                ..Self::default()
            };
        }
        self.end = end;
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

    pub fn is_settled(&self, (view, index): RowId) -> bool {
        self.settled.get(view).and_then(|rows| rows.get(index)) == Some(&true)
    }

    pub fn settle(&mut self, batch: &mut dyn Batch, change: &Change) {
        batch.acknowledge(change.position, 1);
        self.skip(change.id);
    }

    /// Never sends this row again.
    pub fn skip(&mut self, (view, index): RowId) {
        if let Some(rows) = self.settled.get_mut(view) {
            rows.resize(rows.len().max(index + 1), false);
            rows[index] = true;
        }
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
