//! Remembers which changes are settled, in case the host writes the same batch again.

use mz_sink_guest::{Batch, Info, Result};

use crate::change::Change;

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
}

impl Progress {
    pub fn begin(&mut self, info: &Info, resyncs: &[bool]) {
        let batch = [info.generation, info.lower, info.upper, info.rows];
        if batch != self.batch || resyncs != self.resyncs {
            *self = Self {
                batch,
                resyncs: resyncs.into(),
                settled: vec![false; info.rows as usize],
            };
        }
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
