//! Remembers which rows of the current batch are settled, across the attempts to write it.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_core::release::{Segment, SegmentId};
use mz_sink_core::session::Write;
use mz_sink_core::types::{Guarantee, Timestamp};

#[derive(Default)]
struct State {
    /// Identifies the batch.
    segments: Vec<(SegmentId, Timestamp, usize)>,
    /// By position.
    rows: Vec<bool>,
}

/// Clones share the record.
#[derive(Clone, Default)]
pub(crate) struct Acknowledged {
    state: Arc<Mutex<State>>,
    /// Whether a failed write is rolled back, so that the rows that the sink has acknowledged are lost too.
    is_transactional: bool,
}

fn identify(segments: &[Segment]) -> Vec<(SegmentId, Timestamp, usize)> {
    segments.iter().map(|it| (it.id, it.min, it.rows)).collect()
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

    /// Starts a new record, unless this is another attempt at the same batch, which may have grown.
    /// `segments` count the rows that the sink gets.
    pub(super) fn begin(&self, write: &Write, segments: &[Segment]) {
        let (mut state, segments) = (self.state(), identify(segments));
        // A snapshot is never skipped, and netting changes the positions.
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

    /// Ignores the acknowledgements of this attempt, whose rows have other positions.
    pub(super) fn disable(&self) {
        *self.state() = State::default();
    }

    pub(super) fn insert(&self, rows: Range<u64>) {
        let all = &mut self.state().rows;
        let end = rows.end.min(all.len() as u64);
        all[rows.start.min(end) as usize..end as usize].fill(true);
    }

    /// Whether each row is settled; empty if these are not the segments of the current batch.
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
