//! Tracks which rows of the current batch are *settled* (delivered, rejected or not to be sent),
//! across all attempts to write the batch.
//!
//! Rows are identified by their position in the whole batch. An attempt may *hide* settled rows from
//! the sink, whose positions then count only the other rows.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use mz_sink_protocol::release::{Segment, SegmentId};
use mz_sink_protocol::session::Write;
use mz_sink_protocol::types::{Guarantee, Timestamp};
use rangemap::RangeSet;

use super::Order;
use crate::mutex::lock;

/// The most separate ranges of rows that a sink can settle. Further ones are sent again in a retry.
const MAX_RANGES: usize = 1 << 16;

/// The id, earliest timestamp and row count of a segment, which together identify it.
type SegmentKey = (SegmentId, Timestamp, u64);

fn identify(segments: &[Segment]) -> Vec<SegmentKey> {
    let key = |segment: &Segment| (segment.id, segment.min, segment.rows as u64);
    segments.iter().map(key).collect()
}

/// Identifies a batch and the order of its rows.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct BatchKey {
    epoch: u64,
    generation: u64,
    segments: Vec<SegmentKey>,
    /// Whether the rows are exactly those of the segments, in the same order.
    follows_segments: bool,
}

impl BatchKey {
    /// The row counts in `segments` must be those that the sink sees.
    pub(super) fn new(write: &Write, segments: &[Segment]) -> Self {
        Self {
            epoch: write.info.epoch,
            generation: write.info.generation,
            segments: identify(segments),
            follows_segments: !write.net && write.info.snapshot_of.is_empty(),
        }
    }

    /// If this batch is `earlier` with added segments, returns the earlier positions of each earlier
    /// segment, with the distance by which its rows have moved.
    fn moves_from(&self, earlier: &Self) -> Option<Vec<(Range<u64>, u64)>> {
        let is_comparable = self.follows_segments
            && earlier.follows_segments
            && (self.epoch, self.generation) == (earlier.epoch, earlier.generation);
        let (mut earlier, mut moves) = (earlier.segments.iter().peekable(), Vec::new());
        let (mut position, mut added) = (0, 0);
        for segment @ (.., rows) in &self.segments {
            if earlier.next_if_eq(&segment).is_some() {
                moves.push((position..position + rows, added));
                position += rows;
            } else {
                added += rows;
            }
        }
        (is_comparable && earlier.peek().is_none()).then_some(moves)
    }
}

#[derive(Default)]
struct State {
    batch: Option<BatchKey>,
    settled: RangeSet<u64>,
    /// The number of rows in `settled`.
    settled_rows: u64,
    hidden: RangeSet<u64>,
    /// The rows that the ledger has not yet been asked about.
    unchecked: RangeSet<u64>,
    /// The order of the rows, unless they have that of the segments.
    order: Option<Arc<Order>>,
    /// The number of deletes at the start of a shared target's batch.
    deletes: u64,
    /// Whether the next attempt must show the sink the same rows as the last one.
    is_pinned: bool,
    /// Whether a leased sink has cleared its target for the batch's snapshots.
    has_cleared: bool,
    /// Whether the sink has pulled rows in this attempt.
    was_pulled: bool,
    /// Whether the sink has settled rows in this attempt.
    has_advanced: bool,
}

impl State {
    fn settle(&mut self, rows: Range<u64>) -> bool {
        let new: u64 = self
            .settled
            .gaps(&rows)
            .map(|gap| gap.end - gap.start)
            .sum();
        self.settled.insert(rows);
        self.settled_rows += new;
        new > 0
    }
}

/// The settled rows of the current batch. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Acknowledged {
    state: Arc<Mutex<State>>,
    /// Whether a failed write is rolled back, which also loses the rows that the sink has
    /// acknowledged.
    is_transactional: bool,
}

impl Acknowledged {
    pub(crate) fn new(guarantee: Guarantee) -> Self {
        Self {
            state: Arc::default(),
            is_transactional: guarantee == Guarantee::Transactional,
        }
    }

    /// Starts an attempt at a batch of `rows` rows. A retry of the same batch, or of one that has
    /// grown if `may_grow` is true, keeps the rows that are already settled.
    pub(super) fn begin(&self, batch: &BatchKey, rows: u64, may_grow: bool) {
        let mut state = lock(&self.state);
        if state.batch.as_ref() == Some(batch) {
            return;
        }
        let earlier = std::mem::take(&mut *state);
        let moves = earlier
            .batch
            .filter(|_| may_grow && earlier.order.is_none());
        let moves = moves.and_then(|earlier| batch.moves_from(&earlier));
        state.batch = Some(batch.clone());
        state.unchecked.extend((rows > 0).then_some(0..rows));
        state.is_pinned = earlier.is_pinned && moves.is_some();
        for (segment, distance) in moves.into_iter().flatten() {
            let moved = |set: &RangeSet<u64>| -> Vec<_> {
                let ranges = set.overlapping(&segment);
                let within =
                    ranges.map(|rows| rows.start.max(segment.start)..rows.end.min(segment.end));
                within
                    .map(|rows| rows.start + distance..rows.end + distance)
                    .collect()
            };
            for rows in moved(&earlier.settled) {
                state.settle(rows);
            }
            state.hidden.extend(moved(&earlier.hidden));
            for rows in earlier.unchecked.gaps(&segment) {
                state
                    .unchecked
                    .remove(rows.start + distance..rows.end + distance);
            }
        }
    }

    /// Ends a failed attempt, and returns whether the sink has settled any rows in it. If `pins` is
    /// true, the sink expects the same rows in the next attempt.
    pub(crate) fn end_attempt(&self, pins: bool) -> bool {
        let mut state = lock(&self.state);
        // An attempt that did not reach the sink leaves the sink's expectation as it was.
        if std::mem::take(&mut state.was_pulled) {
            state.is_pinned = pins;
        }
        std::mem::take(&mut state.has_advanced)
    }

    /// Records that the sink has a new instance, which remembers no earlier attempt.
    pub(crate) fn unpin(&self) {
        lock(&self.state).is_pinned = false;
    }

    /// Forgets the batch, because it has committed or its rows are about to change.
    pub(crate) fn reset(&self) {
        *lock(&self.state) = State::default();
    }

    pub(super) fn set_pulled(&self) {
        lock(&self.state).was_pulled = true;
    }

    pub(crate) fn has_cleared(&self) -> bool {
        lock(&self.state).has_cleared
    }

    pub(crate) fn set_cleared(&self) {
        lock(&self.state).has_cleared = true;
    }

    /// Records rows that the sink reports as delivered.
    pub(super) fn delivered(&self, rows: Range<u64>) {
        if !self.is_transactional {
            self.insert(rows);
        }
    }

    /// Records rows that the sink has settled.
    pub(super) fn insert(&self, rows: Range<u64>) {
        let mut state = lock(&self.state);
        let is_adjacent = state.settled.contains(&rows.start.saturating_sub(1));
        if state.batch.is_some() && (is_adjacent || state.settled.len() < MAX_RANGES) {
            state.has_advanced |= state.settle(rows);
        }
    }

    /// Returns the rows that have never been passed to [`Self::decide`].
    pub(crate) fn unchecked(&self) -> RangeSet<u64> {
        lock(&self.state).unchecked.clone()
    }

    /// Decides about all [unchecked](Self::unchecked) rows: the sink never gets the `withheld` ones,
    /// which are positions in the unsorted batch, and gets the others in `order`.
    pub(crate) fn decide(&self, mut withheld: RangeSet<u64>, order: Option<Order>, deletes: u64) {
        if let Some(order) = order.as_ref().filter(|_| !withheld.is_empty()) {
            let rows = (0..).zip(order.positions());
            let rows = rows.filter(|(_, unsorted)| withheld.contains(unsorted));
            withheld = rows.map(|(row, _)| row..row + 1).collect();
        }
        let mut state = lock(&self.state);
        (state.order, state.deletes) = (order.map(Arc::new), deletes);
        state.unchecked.clear();
        for rows in withheld {
            state.hidden.insert(rows.clone());
            state.settle(rows);
        }
    }

    pub(crate) fn order(&self) -> Option<Arc<Order>> {
        lock(&self.state).order.clone()
    }

    pub(crate) fn leading_deletes(&self) -> u64 {
        lock(&self.state).deletes
    }

    /// Hides the settled rows, unless the sink expects to see them again. Returns the hidden rows.
    pub(super) fn hide_settled(&self) -> RangeSet<u64> {
        let mut state = lock(&self.state);
        if !state.is_pinned {
            state.hidden = state.settled.clone();
        }
        state.hidden.clone()
    }

    pub(super) fn settled_rows(&self) -> u64 {
        lock(&self.state).settled_rows
    }

    /// Returns the sink's position of its first row that is not settled.
    pub(crate) fn first_unsettled(&self) -> u64 {
        let state = lock(&self.state);
        let end = state.settled.get(&0).map_or(0, |rows| rows.end);
        let hidden = state.hidden.iter().take_while(|rows| rows.start < end);
        end - hidden.map(|rows| rows.end - rows.start).sum::<u64>()
    }

    /// Returns the positions that the settled rows have in the unsorted batch.
    pub(crate) fn settled(&self) -> RangeSet<u64> {
        let state = lock(&self.state);
        let Some(order) = &state.order else {
            return state.settled.clone();
        };
        let rows = (0..).zip(order.positions());
        let settled = rows.filter(|(row, _)| state.settled.contains(row));
        settled.map(|(_, row)| row..row + 1).collect()
    }

    /// Returns the settled rows of `segments`, which are none unless they are the current batch.
    pub(super) fn of(&self, segments: &[Segment]) -> RangeSet<u64> {
        let is_current =
            |batch: &BatchKey| batch.follows_segments && batch.segments == identify(segments);
        let is_current = lock(&self.state).batch.as_ref().is_some_and(is_current);
        if is_current {
            self.settled()
        } else {
            RangeSet::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a batch whose segments have these ids, and ten rows each.
    fn batch(ids: &[SegmentId]) -> BatchKey {
        BatchKey {
            segments: ids.iter().map(|id| (*id, 0, 10)).collect(),
            follows_segments: true,
            ..BatchKey::default()
        }
    }

    #[test]
    fn rows_that_a_rollback_would_lose_are_not_settled() {
        for (guarantee, rows) in [(Guarantee::Transactional, 0), (Guarantee::Convergent, 1)] {
            let acknowledged = Acknowledged::new(guarantee);
            acknowledged.begin(&batch(&[1]), 10, true);
            acknowledged.delivered(0..1);
            assert_eq!(acknowledged.settled_rows(), rows);
        }
    }

    #[test]
    fn a_deferred_batch_keeps_its_visible_rows_when_it_grows() {
        let acknowledged = Acknowledged::default();
        acknowledged.begin(&batch(&[1, 2]), 20, true);
        acknowledged.decide([0..2, 12..13].into(), None, 0);
        acknowledged.set_pulled();
        acknowledged.delivered(2..15);
        assert!(acknowledged.end_attempt(true));
        // An attempt that fails before it reaches the sink changes nothing.
        assert!(!acknowledged.end_attempt(false));

        acknowledged.begin(&batch(&[1, 3, 2]), 30, true);
        assert_eq!(acknowledged.unchecked(), RangeSet::from_iter(Some(10..20)));
        assert_eq!(acknowledged.hide_settled(), [0..2, 22..23].into());
        assert_eq!(acknowledged.first_unsettled(), 8);
        acknowledged.unpin();
        assert_eq!(acknowledged.hide_settled(), [0..10, 20..25].into());

        acknowledged.begin(&batch(&[3, 4]), 20, true);
        assert_eq!(acknowledged.settled_rows(), 0);
    }
}
