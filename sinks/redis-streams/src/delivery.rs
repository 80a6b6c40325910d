//! Acknowledges the rows of a failed write that did reach their streams.
//!
//! If the host skips the batch, only the other rows become dead letters. An acknowledgement cannot be withdrawn,
//! so it needs proof that Redis still has the entries, and the skip itself fails if a failover loses them later.

use std::collections::BTreeMap;
use std::ops::Range;

use mz_sink_guest::redis::Redis;
use mz_sink_guest::{Batch, Error, Result};
use redis_fence::{Receipt, Store};

/// The entries that an attempt has queued for each stream, in order.
#[derive(Default)]
pub(crate) struct Positions(BTreeMap<String, Vec<Run>>);

/// Consecutive entries of a stream.
enum Run {
    /// A run of stream entries, one for each row in this range of batch positions.
    Rows(Range<u64>),
    /// An entry that does not settle its row.
    Partial,
}

impl Positions {
    /// Adds an entry, with the position of the row that it delivers, if it is that row's only entry.
    pub fn push(&mut self, stream: &str, position: Option<u64>) {
        let runs = match self.0.get_mut(stream) {
            Some(runs) => runs,
            None => self.0.entry(stream.into()).or_default(),
        };
        match (runs.last_mut(), position) {
            (Some(Run::Rows(run)), Some(position)) if run.end == position => run.end += 1,
            (_, Some(position)) => runs.push(Run::Rows(position..position + 1)),
            (_, None) => runs.push(Run::Partial),
        }
    }
}

/// What was acknowledged since the last commit.
#[derive(Default)]
pub(crate) struct Acknowledged {
    /// The checkpoint that the failed attempts expected.
    expected: Option<String>,
    receipt: Receipt,
    is_lost: bool,
}

impl Acknowledged {
    /// Checks the acknowledged entries before a write replaces the evidence. A write without rows after failed
    /// attempts is a skip.
    pub fn check(
        &mut self,
        store: &Store<impl Redis>,
        expected: Option<&str>,
        is_skip: bool,
    ) -> Result {
        if self.expected.as_deref() != expected {
            *self = Self {
                expected: expected.map(Into::into),
                ..Self::default()
            };
        }
        self.is_lost |= !self.receipt.surviving(store)?.covers(&self.receipt);
        if self.is_lost && is_skip {
            return Err(Error::permanent(
                "entries-lost",
                "cannot skip the failed batch, because Redis may have lost entries that it had \
                 accepted",
            )
            .advise("restart the sink to append the batch again"));
        }
        Ok(())
    }

    /// Acknowledges the rows of a failed attempt that Redis still has.
    pub fn extend(
        &mut self,
        store: &Store<impl Redis>,
        receipt: &Receipt,
        positions: &Positions,
        batch: &mut impl Batch,
    ) {
        // Without proof, a repeated event is better than a lost one.
        let Ok(receipt) = receipt.surviving(store) else {
            return;
        };
        for (stream, runs) in &positions.0 {
            let mut entries = receipt.entries(stream.as_bytes());
            for run in runs {
                let Run::Rows(run) = run else {
                    entries = entries.saturating_sub(1);
                    continue;
                };
                let rows = entries.min(run.end - run.start);
                if rows == 0 {
                    break;
                }
                batch.acknowledge(run.start, rows);
                entries -= rows;
            }
        }
        self.is_lost &= !receipt.covers(&self.receipt);
        self.receipt.merge(receipt);
    }
}

#[cfg(test)]
mod tests;
