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

#[derive(Default)]
pub(crate) struct Progress {
    batch: [u64; 4],
    /// By view. A resync can replace a failed batch with other rows in the same interval.
    resyncs: Vec<bool>,
    /// By position in the batch.
    settled: Vec<bool>,
    /// The failed attempts that count towards `max_retries`, by position.
    failures: HashMap<u64, u32>,
    /// The requests that were halved, by their first position and their length.
    halved: HashSet<(u64, usize)>,
}

impl Progress {
    pub fn begin(&mut self, info: &Info, resyncs: &[bool]) {
        let batch = [info.generation, info.lower, info.upper, info.rows];
        if batch != self.batch || resyncs != self.resyncs {
            *self = Self {
                batch,
                resyncs: resyncs.into(),
                settled: vec![false; info.rows as usize],
                ..Self::default()
            };
        }
    }

    /// Records a failed attempt, and returns how many there have been.
    pub fn count_failure(&mut self, change: &Change) -> u32 {
        let failures = self.failures.entry(change.position).or_default();
        *failures += 1;
        *failures
    }

    /// Splits a request. A later attempt must split it in the same way, or an event whose response was
    /// lost would come again under another request's key.
    pub fn halve<'a>(&mut self, mut events: Vec<Event<'a>>) -> [Vec<Event<'a>>; 2] {
        self.halved
            .insert((events[0].change.position, events.len()));
        let second = events.split_off(events.len() / 2);
        [events, second]
    }

    pub fn was_halved(&self, events: &[Event]) -> bool {
        let is_halved =
            |first: &Event| self.halved.contains(&(first.change.position, events.len()));
        events.first().is_some_and(is_halved)
    }

    pub fn is_settled(&self, change: &Change) -> bool {
        self.settled.get(change.position as usize) == Some(&true)
    }

    pub fn settle(&mut self, batch: &mut dyn Batch, change: &Change) {
        batch.acknowledge(change.position, 1);
        if let Some(settled) = self.settled.get_mut(change.position as usize) {
            *settled = true;
        }
    }

    /// Makes a dead letter of the change, at most once.
    pub fn reject(&mut self, batch: &mut dyn Batch, change: &Change, why: &Rejection) -> Result {
        if !self.is_settled(change) {
            batch.reject(change.position, &why.category, &why.message)?;
            self.settle(batch, change);
        }
        Ok(())
    }
}
