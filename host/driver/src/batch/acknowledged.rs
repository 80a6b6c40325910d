//! Tracks which rows of the current batch are *settled* (acknowledged or rejected by the sink),
//! across all attempts to write the batch.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_core::release::{Segment, SegmentId};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Guarantee, Timestamp};

#[derive(Default)]
struct State {
    /// The id, earliest timestamp and row count of each segment, which together identify the batch.
    segments: Vec<(SegmentId, Timestamp, usize)>,
    /// Whether each row is settled, indexed by its position in the batch.
    rows: Vec<bool>,
}

/// The set of rows in the current batch that the sink has acknowledged or rejected. Clones share
/// it.
#[derive(Clone, Default)]
pub(crate) struct Acknowledged {
    state: Arc<Mutex<State>>,
    /// Whether a failed write is rolled back, which also loses the rows that the sink has
    /// acknowledged.
    is_transactional: bool,
}

fn identify(segments: &[Segment]) -> Vec<(SegmentId, Timestamp, usize)> {
    segments
        .iter()
        .map(|segment| (segment.id, segment.min, segment.rows))
        .collect()
}

impl Acknowledged {
    pub(crate) fn new(guarantee: Guarantee) -> Self {
        Self {
            state: Arc::default(),
            is_transactional: guarantee == Guarantee::Transactional,
        }
    }

    /// Records rows that the sink reports as delivered.
    pub(super) fn delivered(&self, rows: Range<u64>) {
        if !self.is_transactional {
            self.insert(rows);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts tracking a batch. A retry of the same batch, which may have grown, keeps the rows
    /// that are already settled. The row counts in `segments` must be those that the sink sees.
    pub(super) fn begin(&self, write: &Write, segments: &[Segment]) {
        let (mut state, segments) = (self.state(), identify(segments));
        // Two kinds of batch are not tracked. Snapshots are never skipped, so they need no
        // tracking. In a netted batch, netting changes the row positions.
        if write.net || !write.info.snapshot_of.is_empty() {
            *state = State::default();
        } else if state.segments != segments {
            let mut earlier = state.segments.iter().peekable();
            let (mut settled, mut rows) = (state.rows.iter(), Vec::new());
            for segment @ (.., length) in &segments {
                match earlier.next_if_eq(&segment) {
                    Some(_) => rows.extend(settled.by_ref().take(*length)),
                    None => rows.resize(rows.len() + length, false),
                }
            }
            if earlier.peek().is_some() {
                rows.fill(false);
            }
            *state = State { segments, rows };
        }
    }

    /// Stops tracking this attempt, because its rows were reordered or filtered and their positions
    /// no longer match.
    pub(super) fn disable(&self) {
        *self.state() = State::default();
    }

    pub(super) fn insert(&self, rows: Range<u64>) {
        let all = &mut self.state().rows;
        let end = rows.end.min(all.len() as u64);
        all[rows.start.min(end) as usize..end as usize].fill(true);
    }

    /// Returns whether each row is settled, or an empty list if `segments` are not the current
    /// batch.
    pub(super) fn of(&self, segments: &[Segment]) -> Vec<bool> {
        let state = self.state();
        if state.segments == identify(segments) {
            state.rows.clone()
        } else {
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_a_rollback_would_lose_are_not_settled() {
        for (guarantee, is_settled) in [
            (Guarantee::Transactional, false),
            (Guarantee::Convergent, true),
        ] {
            let acknowledged = Acknowledged::new(guarantee);
            acknowledged.state().rows = vec![false; 2];
            acknowledged.delivered(0..1);
            assert_eq!(acknowledged.state().rows, [is_settled, false]);
        }
    }
}
