//! Tracks which rows of the current batch are *settled* (delivered, rejected or not to be sent),
//! across all attempts to write the batch.
//!
//! Rows are identified by their position in the whole batch. An attempt may *hide* settled rows from
//! the sink, whose positions then count only the other rows.

use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::{Order, RetryQueue, Verdicts};
use crate::batch::BatchInfo;
use crate::chunk::Chunk;
use crate::release::{Segment, SegmentId};
use crate::types::Timestamp;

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
    is_netted: bool,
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
            is_netted,
            follows_segments: !is_netted && info.snapshot_of.is_empty(),
        }
    }

    /// If this batch is `earlier` with added segments, returns the earlier positions of each earlier
    /// segment, with the distance by which its rows have moved.
    fn moves_from(&self, earlier: &Self) -> Option<Vec<(Range<u64>, u64)>> {
        let is_comparable = self.follows_segments
            && earlier.follows_segments
            && (self.epoch, self.generation) == (earlier.epoch, earlier.generation);
        let mut earlier = earlier.segments.iter().peekable();
        let mut moves = Vec::new();
        let mut position = 0;
        let mut added = 0;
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

/// The passes of a leased sink over a batch. A target can have one record for several keys, so a delete
/// that is sent after a put may undo that put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pass {
    #[default]
    First,
    /// A late delete of the first pass may have reached the target, so a second pass must follow.
    Overtaking,
    /// The second pass sends the overtaken puts again. It has no deletes, and so is the last one.
    Second,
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
    /// The refused rows that get another attempt. They are hidden, although they are not settled.
    pub retries: RetryQueue,
    pub pass: Pass,
    /// Whether a put of a leased sink's batch has a dead letter.
    pub has_refused_put: bool,
    /// The number of rows that a leased sink has rejected in this batch.
    pub rejections: u64,
    /// The number of rows at the end of the batch that an earlier worker has seen refused.
    pub late: u64,
    /// The number of rows at the end of the batch that have a dead letter already.
    pub optional: u64,
    /// The [unproved](super::Verdict::Unproved) deletes that have no dead letter yet.
    pub unproved: Vec<Arc<Chunk>>,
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
        let moves = if may_grow && earlier.order.is_none() {
            earlier.batch
        } else {
            None
        };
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

    /// Returns the rows that have never been passed to [`Self::decide`].
    pub fn unchecked(&self) -> RangeSet<u64> {
        self.unchecked.clone()
    }

    /// Decides about all [unchecked](Self::unchecked) rows: the sink never gets those that `verdicts`
    /// withhold, and gets the others in `order`.
    pub fn decide(&mut self, verdicts: Verdicts, order: Option<Order>) {
        let withheld = match &order {
            Some(order) => order.sorted(&verdicts.withheld),
            None => verdicts.withheld,
        };
        for rows in withheld {
            self.hidden.insert(rows.clone());
            self.add(rows);
        }
        self.order = order.map(Arc::new);
        self.leading_deletes = verdicts.leading_deletes;
        self.late = verdicts.late;
        self.optional = verdicts.optional;
        self.unchecked.clear();
    }

    /// Hides the settled rows, unless the sink expects to see them again. Returns the hidden rows.
    pub fn hide(&mut self) -> RangeSet<u64> {
        if !self.is_pinned {
            self.hidden = self.rows.clone();
            (self.hidden).extend(self.retries.positions().map(|row| row..row + 1));
        }
        self.hidden.clone()
    }

    /// Returns the number of settled rows.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Whether the row at this position of the whole batch is settled.
    pub fn contains(&self, position: u64) -> bool {
        self.rows.contains(&position)
    }

    /// Returns the sink's position of its first row that is not settled.
    pub fn first_unsettled(&self) -> u64 {
        let end = self.rows.get(&0).map_or(0, |rows| rows.end);
        let hidden = self.hidden.iter().take_while(|rows| rows.start < end);
        end - count(hidden.cloned())
    }

    /// Returns the positions of the settled rows in the unsorted batch. No row is final while a
    /// second pass is due.
    pub fn positions(&self) -> RangeSet<u64> {
        match &self.order {
            _ if self.pass == Pass::Overtaking => RangeSet::new(),
            Some(order) => order.unsorted(&self.rows),
            None => self.rows.clone(),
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
        let mut settled = Settled::default();
        let mut verdicts = Verdicts::default();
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
}
