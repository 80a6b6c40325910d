//! Tracks which rows of the current batch are *settled* (delivered, rejected or not to be sent),
//! across all attempts to write the batch.
//!
//! Rows are identified by their position in the whole batch. An attempt may *hide* settled rows from
//! the sink, whose positions then count only the other rows.
//!
//! An interrupted batch is netted and reordered, so a put can overtake the update that frees its unique
//! value. While an update is outstanding, a rejected put is therefore only *held*: it counts as settled
//! until all other rows are, and is then sent again in another round. The held updates go first, for as
//! long as some of them succeed. The ledger records a hold, and a later worker repeats it only if
//! a row was delivered since, so that a load also ends if each run has only a few requests.

use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::{Order, Verdicts};
use crate::batch::BatchInfo;
use crate::release::{Segment, SegmentId};
use crate::types::Timestamp;

/// The most rounds after which a row can be held again. A chain of updates can need one for each link.
const MAX_ROUNDS: u32 = 16;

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
pub struct BatchKey {
    epoch: u64,
    generation: u64,
    segments: Vec<SegmentKey>,
    /// Whether the rows are exactly those of the segments, in the same order.
    follows_segments: bool,
}

impl BatchKey {
    /// The row counts in `segments` must be those that the sink sees.
    pub fn new(info: &BatchInfo, is_netted: bool, segments: &[Segment]) -> Self {
        Self {
            epoch: info.epoch,
            generation: info.generation,
            segments: identify(segments),
            follows_segments: !is_netted && info.snapshot_of.is_empty(),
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

/// The limits of a leased sink's next piece.
#[derive(Clone, Copy, Debug)]
pub struct NextPiece {
    /// The position in the whole batch before which the piece must end.
    pub end: Option<u64>,
    /// Whether a put that the sink rejects must be [held](Settled::hold).
    pub holds: bool,
}

/// The settled rows of the current batch. The default has no batch.
#[derive(Default)]
pub struct Settled {
    batch: Option<BatchKey>,
    rows: RangeSet<u64>,
    /// The number of rows in `rows`.
    count: u64,
    hidden: RangeSet<u64>,
    /// The rows that the ledger has not yet been asked about.
    unchecked: RangeSet<u64>,
    held: RangeSet<u64>,
    /// The number of rows in `held`.
    held_count: u64,
    /// The rows of this round that were held before.
    repeated: RangeSet<u64>,
    /// The repeated rows whose next rejection is final.
    stalled: RangeSet<u64>,
    /// The updates in this round that a rejected row may be waiting for.
    updates: RangeSet<u64>,
    holds_update: bool,
    round: u32,
    /// The order of the rows, unless they have that of the segments.
    pub order: Option<Arc<Order>>,
    /// The number of deletes at the start of a shared target's batch.
    pub leading_deletes: u64,
    /// Whether the next attempt must show the sink the same rows as the last one.
    pub is_pinned: bool,
    /// Whether a leased sink has cleared its target for the batch's snapshots.
    pub has_cleared: bool,
    /// Whether the sink has pulled rows in this attempt.
    pub was_pulled: bool,
    /// Whether the sink has settled rows in this attempt.
    has_advanced: bool,
}

fn count(ranges: impl Iterator<Item = Range<u64>>) -> u64 {
    ranges.map(|rows| rows.end - rows.start).sum()
}

impl Settled {
    /// Starts an attempt at a batch of `rows` rows. A retry of the same batch, or of one that has
    /// grown if `may_grow` is true, keeps the rows that are already settled.
    pub fn begin(&mut self, batch: &BatchKey, rows: u64, may_grow: bool) {
        if self.batch.as_ref() == Some(batch) {
            return;
        }
        let earlier = std::mem::take(self);
        let moves = earlier
            .batch
            .filter(|_| may_grow && earlier.order.is_none());
        let moves = moves.and_then(|earlier| batch.moves_from(&earlier));
        self.batch = Some(batch.clone());
        self.unchecked.extend((rows > 0).then_some(0..rows));
        self.is_pinned = earlier.is_pinned && moves.is_some();
        for (segment, distance) in moves.into_iter().flatten() {
            let moved = |set: &RangeSet<u64>| -> Vec<_> {
                let ranges = set.overlapping(&segment);
                let within =
                    ranges.map(|rows| rows.start.max(segment.start)..rows.end.min(segment.end));
                within
                    .map(|rows| rows.start + distance..rows.end + distance)
                    .collect()
            };
            for rows in moved(&earlier.rows) {
                self.add(rows);
            }
            self.hidden.extend(moved(&earlier.hidden));
            for rows in earlier.unchecked.gaps(&segment) {
                self.unchecked
                    .remove(rows.start + distance..rows.end + distance);
            }
        }
    }

    /// Ends a failed attempt, and returns whether the sink has settled any rows in it. If `pins` is
    /// true, the sink expects the same rows in the next attempt.
    pub fn end_attempt(&mut self, pins: bool) -> bool {
        // An attempt that did not reach the sink leaves the sink's expectation as it was.
        if std::mem::take(&mut self.was_pulled) {
            self.is_pinned = pins;
        }
        std::mem::take(&mut self.has_advanced)
    }

    fn add(&mut self, rows: Range<u64>) -> bool {
        let new = count(self.rows.gaps(&rows));
        self.rows.insert(rows);
        self.count += new;
        new > 0
    }

    /// Records rows that the sink has delivered or rejected.
    pub fn insert(&mut self, rows: Range<u64>) {
        let is_adjacent = self.rows.contains(&rows.start.saturating_sub(1));
        if self.batch.is_some() && (is_adjacent || self.rows.len() < MAX_RANGES) {
            self.has_advanced |= self.add(rows);
        }
    }

    /// Returns the limits of the piece that begins with the first unsettled row.
    pub fn next_piece(&self, shares_target: bool) -> NextPiece {
        let start = self.rows.get(&0).map_or(0, |rows| rows.end);
        let is_outstanding = |last: &Range<u64>| !self.rows.contains(&(last.end - 1));
        let holds = self.holds_update || self.updates.last().is_some_and(is_outstanding);
        let next = |rows: &RangeSet<u64>| rows.overlapping(start..u64::MAX).next().cloned();
        let stalled = next(&self.stalled).map(|rows| {
            if rows.start > start {
                rows.start
            } else {
                rows.end
            }
        });
        // A failed piece of several rows would make the sink the owner of keys that it has rejected.
        let repeated = next(&self.repeated).filter(|_| shares_target);
        let repeated = repeated.map(|rows| rows.start.max(start + 1));
        NextPiece {
            end: stalled.into_iter().chain(repeated).min(),
            holds: holds && !self.stalled.contains(&start),
        }
    }

    /// Records that the sink has delivered a row, which may help any row that was held before.
    pub fn record_delivery(&mut self) {
        self.stalled.clear();
    }

    /// Leaves `rows` to a later round.
    pub fn hold(&mut self, rows: Range<u64>) {
        self.holds_update |= self.updates.overlaps(&rows);
        self.held_count += count(self.held.gaps(&rows));
        self.held.insert(rows.clone());
        self.has_advanced |= self.add(rows);
    }

    /// Begins a round with held rows, once all others are settled. Returns false if there are none.
    pub fn next_round(&mut self) -> bool {
        let updates = RangeSet::from_iter(self.updates.intersection(&self.held));
        // Without a delivered update, nothing has changed for the held rows.
        let has_updated = count(updates.iter().cloned()) < count(self.updates.iter().cloned());
        if has_updated && !updates.is_empty() && self.round < MAX_ROUNDS {
            (self.repeated, self.updates) = (updates.clone(), updates);
        } else {
            (self.repeated, self.updates) = (self.held.clone(), RangeSet::new());
        }
        (self.holds_update, self.is_pinned) = (false, false);
        self.stalled.clear();
        self.round += 1;
        for rows in self.repeated.iter() {
            self.count -= rows.end - rows.start;
            self.held_count -= rows.end - rows.start;
            self.rows.remove(rows.clone());
            self.held.remove(rows.clone());
        }
        !self.repeated.is_empty()
    }

    /// Returns the rows that have never been passed to [`Self::decide`].
    pub fn unchecked(&self) -> RangeSet<u64> {
        self.unchecked.clone()
    }

    /// Decides about all [unchecked](Self::unchecked) rows: the sink never gets those that `verdicts`
    /// withhold, and gets the others in `order`.
    pub fn decide(&mut self, verdicts: Verdicts, order: Option<Order>) {
        let sorted = |rows| match &order {
            Some(order) => order.sorted(&rows),
            None => rows,
        };
        (self.updates, self.repeated) = (sorted(verdicts.updates), sorted(verdicts.held));
        self.stalled = sorted(verdicts.stalled);
        for rows in sorted(verdicts.withheld) {
            self.hidden.insert(rows.clone());
            self.add(rows);
        }
        (self.order, self.leading_deletes) = (order.map(Arc::new), verdicts.shared_deletes);
        self.unchecked.clear();
    }

    /// Hides the settled rows, unless the sink expects to see them again. Returns the hidden rows.
    pub fn hide(&mut self) -> RangeSet<u64> {
        if !self.is_pinned {
            self.hidden = self.rows.clone();
        }
        self.hidden.clone()
    }

    /// Returns the number of rows that are settled for good.
    pub fn count(&self) -> u64 {
        self.count - self.held_count
    }

    /// Returns the sink's position of its first row that is not settled.
    pub fn first_unsettled(&self) -> u64 {
        let end = self.rows.get(&0).map_or(0, |rows| rows.end);
        let hidden = self.hidden.iter().take_while(|rows| rows.start < end);
        end - count(hidden.cloned())
    }

    /// Returns the positions in the unsorted batch of the rows that are settled for good.
    pub fn positions(&self) -> RangeSet<u64> {
        let mut rows = self.rows.clone();
        self.held.iter().for_each(|held| rows.remove(held.clone()));
        match &self.order {
            Some(order) => order.unsorted(&rows),
            None => rows,
        }
    }

    /// Like [`Self::positions`], but returns none unless `segments` are the current batch.
    pub fn positions_in(&self, segments: &[Segment]) -> RangeSet<u64> {
        match &self.batch {
            Some(batch) if batch.follows_segments && batch.segments == identify(segments) => {
                self.positions()
            }
            _ => RangeSet::new(),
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
    fn a_deferred_batch_keeps_its_visible_rows_when_it_grows() {
        let (mut settled, mut verdicts) = (Settled::default(), Verdicts::default());
        settled.begin(&batch(&[1, 2]), 20, true);
        verdicts.withheld = [0..2, 12..13].into();
        settled.decide(verdicts, None);
        settled.was_pulled = true;
        settled.insert(2..15);
        assert!(settled.end_attempt(true));
        // An attempt that fails before it reaches the sink changes nothing.
        assert!(!settled.end_attempt(false));

        settled.begin(&batch(&[1, 3, 2]), 30, true);
        assert_eq!(settled.unchecked(), RangeSet::from_iter(Some(10..20)));
        assert_eq!(settled.hide(), [0..2, 22..23].into());
        assert_eq!(settled.first_unsettled(), 8);
        settled.is_pinned = false;
        assert_eq!(settled.hide(), [0..10, 20..25].into());

        settled.begin(&batch(&[3, 4]), 20, true);
        assert_eq!(settled.count(), 0);
    }

    /// Rows 2 and 4 are updates, and the sink always rejects rows 0, 2 and 9.
    #[test]
    fn a_rejection_is_final_once_no_update_can_help() {
        let (mut settled, mut verdicts) = (Settled::default(), Verdicts::default());
        settled.begin(&batch(&[1]), 10, false);
        verdicts.updates = [2..3, 4..5].into();
        settled.decide(verdicts, None);
        let mut rounds = Vec::new();
        while rounds.is_empty() || settled.next_round() {
            let rows = Vec::from_iter(settled.hide().gaps(&(0..10)).flatten());
            for row in rows.iter().copied() {
                if [0, 2, 9].contains(&row) && settled.next_piece(false).holds {
                    settled.hold(row..row + 1);
                    assert!(!settled.positions().contains(&row));
                } else {
                    settled.insert(row..row + 1);
                }
            }
            rounds.push(rows.len());
        }
        assert_eq!((rounds, settled.count()), (vec![10, 1, 3], 10));
    }
}
