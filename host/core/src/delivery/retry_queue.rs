//! Queues the rows that a leased sink has refused, because a later row may free the unique value or
//! create the parent that they need.
//!
//! The queue is sent in rounds after the other rows, for as long as a round delivers something. The
//! rounds alternate their direction, so a chain of rows that each need the next takes only one. Rows
//! that still fail get a last try together.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::batch::SinkError;
use crate::chunk::Chunk;
use crate::types::Op;

/// The number of queued rows at which their refusals become final. A target that refuses everything
/// therefore gets no more requests than this before the sink stops.
const MAX_ROWS: usize = 1000;

/// The index of a view, and the values of a row's key.
pub type RowKey = (u32, Vec<Option<String>>);

/// The reason that a sink gives for a dead letter.
#[derive(Clone, Debug)]
pub struct Rejection {
    pub category: String,
    pub message: String,
    pub server_message: Option<String>,
}

/// How a sink has refused a row, which is also the outcome if no later attempt succeeds.
#[derive(Clone, Debug)]
pub enum Refusal {
    /// The row's write has failed with a conflict.
    Failed(SinkError),
    /// The row was rejected, and its dead letter is not written yet.
    Rejected(Rejection),
}

/// A refused row.
#[derive(Clone, Debug)]
pub struct Retry {
    /// The position of the row in its whole batch.
    pub position: u64,
    pub row: Arc<Chunk>,
    pub refusal: Refusal,
}

/// The refused rows of one batch.
#[derive(Default)]
pub struct RetryQueue {
    /// Each row, with the value of `deliveries` before its last attempt.
    rows: BTreeMap<RowKey, (Retry, u64)>,
    bytes: usize,
    /// The number of pieces in which the sink has delivered a row.
    deliveries: u64,
    is_reversed: bool,
    /// Whether earlier workers have finished a round in which every conflict remained.
    pub is_stalled: bool,
}

impl RetryQueue {
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn is_full(&self, max_bytes: usize) -> bool {
        self.rows.len() >= MAX_ROWS || self.bytes > max_bytes
    }

    /// Adds a row of the current piece. The queue must have no other change of its `key`.
    pub fn push(&mut self, key: RowKey, retry: Retry) {
        self.bytes += retry.row.byte_len();
        self.rows.insert(key, (retry, self.deliveries));
    }

    /// Removes the queued change of `key` because the sink has got that change again, or a later one.
    /// Returns its position.
    pub fn remove(&mut self, key: &RowKey) -> Option<u64> {
        let (retry, _) = self.rows.remove(key)?;
        self.bytes -= retry.row.byte_len();
        Some(retry.position)
    }

    /// Ends a piece in which the sink has delivered a row.
    pub fn record_delivery(&mut self) {
        self.deliveries += 1;
    }

    pub(super) fn positions(&self) -> impl Iterator<Item = u64> {
        self.rows.values().map(|(retry, _)| retry.position)
    }

    /// Returns the rows since whose last attempt the sink has delivered another. They stay in the queue.
    pub fn next_round(&mut self) -> Vec<Retry> {
        let due = self.rows.values().filter(|row| row.1 < self.deliveries);
        let mut due = Vec::from_iter(due.map(|(retry, _)| retry.clone()));
        due.sort_unstable_by_key(|retry| retry.position);
        self.is_reversed ^= !due.is_empty();
        if self.is_reversed {
            due.reverse();
        }
        due.sort_by_key(|retry| retry.row.op(0) == Op::Put);
        due
    }

    /// Returns the failed rows by view, each view's deletes before its puts. They stay in the queue.
    pub fn failed(&self) -> Vec<Retry> {
        let mut failed = Vec::from_iter(self.rows.values().map(|(retry, _)| retry.clone()));
        failed.retain(|retry| matches!(retry.refusal, Refusal::Failed(_)));
        failed.sort_unstable_by_key(|Retry { row, position, .. }| {
            (row.view, row.op(0) == Op::Put, *position)
        });
        failed
    }

    /// Removes and returns the rejected rows in their order, and the failed ones too if `all`.
    pub fn drain(&mut self, all: bool) -> Vec<Retry> {
        let is_final = |retry: &Retry| all || matches!(retry.refusal, Refusal::Rejected(_));
        let drained = self.rows.extract_if(.., |_, (retry, _)| is_final(retry));
        let mut drained = Vec::from_iter(drained.map(|(_, (retry, _))| retry));
        drained.sort_unstable_by_key(|retry| retry.position);
        for retry in &drained {
            self.bytes -= retry.row.byte_len();
        }
        drained
    }
}
