//! Splits a subscription into several smaller SUBSCRIBE statements when the server refuses a result
//! as too large.
//!
//! ```text
//!   unbounded ──refused──> window of time ──refused at width 1──> slices of one timestamp
//!       ^                   halves when refused,                   each halves when refused
//!       └───caught up────── doubles when delivered <──────────────┘
//! ```
//!
//! Each *piece* is a separate SUBSCRIBE, limited to a *window* of timestamps or to a *slice* of one
//! timestamp's rows. To the consumer, the pieces look like one stream.

mod pacing;

use crate::classify::{is_bound_on_constant, is_dropped_id};
use crate::decode::Fields;
use crate::release::Start;
use crate::server_error::ServerError;
use crate::slice::ranges::{self, Ranges};
use crate::slice::{Relation, Slice};
use crate::text::parse_unsigned;
use crate::types::{CLOSED, Frontier, Timestamp};
use pacing::Pacing;

/// The width in milliseconds of the first time window that is read after the server refuses a
/// result as too large. This is about one tick of the server's clock.
const FIRST_WIDTH: u64 = 1024;

/// The number of times that the time window is doubled before an unbounded SUBSCRIBE is tried
/// again.
const DOUBLINGS: u32 = 4;

/// One logical subscription, which may be read in several pieces. Each piece is a separate
/// SUBSCRIBE.
///
/// Run [`Self::statements`] and filter the rows with [`Self::accepts`]. Then call [`Self::advance`]
/// at the end of the cursor, or [`Self::narrow`] if the server refuses the result, and repeat.
#[derive(Debug)]
pub struct Scan {
    pub(crate) relation: Relation,
    /// Where the next SUBSCRIBE starts. All earlier timestamps are closed.
    start: Start,
    end: Option<Frontier>,
    /// The exclusive end of the current SUBSCRIBE's time window, or `None` if it runs to the end of
    /// the whole scan.
    window: Option<Frontier>,
    /// The slices of the current timestamp that remain to be read, as a stack with the current
    /// slice on top.
    slices: Vec<Slice>,
    width: u64,
    /// The end of the last time window that the server refused as too large. Windows do not grow
    /// again until the scan reaches this frontier.
    refused_below: Frontier,
    doublings: u32,
    has_started: bool,
    has_piece_started: bool,
    has_unclosed_rows: bool,
    pacing: Option<Pacing>,
}

/// Why a SUBSCRIBE whose result was too large cannot be replaced with a smaller SUBSCRIBE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NarrowError {
    /// A single row, or the rows of a single key, exceed the server's result size limit.
    Indivisible,
    /// The refused SUBSCRIBE has already delivered rows whose timestamp is not closed, or its start
    /// is unknown. The consumer must discard its unclosed rows and restart the subscription.
    Interrupted,
}

/// A synthetic progress row for the end of a time window. The server sends no progress row at the
/// end of a bounded SUBSCRIBE.
#[derive(Debug)]
pub struct ProgressRow {
    time: String,
    columns: usize,
}

impl Fields for ProgressRow {
    fn len(&self) -> usize {
        self.columns
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        [self.time.as_bytes(), b"t"].get(index).copied()
    }
}

impl Scan {
    /// Creates a subscription from `start` up to the exclusive `end`.
    pub fn new(relation: Relation, start: Start, end: Option<Frontier>) -> Self {
        Self {
            relation,
            start,
            end,
            window: None,
            slices: Vec::new(),
            width: FIRST_WIDTH,
            refused_below: 0,
            doublings: 0,
            has_started: false,
            has_piece_started: false,
            has_unclosed_rows: false,
            pacing: None,
        }
    }

    /// Divides the snapshot into about `slices` slices up front, which avoids attempts that the
    /// server would refuse. Does nothing unless the snapshot's timestamp is known.
    pub fn slice_snapshot(&mut self, slices: u64) {
        if let (Start::SnapshotAt(as_of), 2..) = (self.start, slices) {
            self.window = Some(as_of.saturating_add(1));
            self.slices = self
                .relation
                .split(Slice::WHOLE, slices)
                .unwrap_or_default();
        }
    }

    /// Like [`Self::slice_snapshot`], but slices by ranges, so that the server scans only part of
    /// the object for each slice.
    pub fn slice_snapshot_by(&mut self, ranges: Ranges) {
        if let Start::SnapshotAt(as_of) = self.start {
            self.window = Some(as_of.saturating_add(1));
            self.slices = ranges.slices().collect();
            self.relation.ranges = Some(ranges);
        }
    }

    /// Returns whether the current SUBSCRIBE has yet to deliver its part of the snapshot.
    pub fn is_at_snapshot(&self) -> bool {
        self.start.is_snapshot()
    }

    /// Removes the text of a fatal error if the current SUBSCRIBE is limited to a key range. The
    /// range's bounds are row values, and the error text may quote them.
    pub(crate) fn redact(&self, error: &mut ServerError) {
        let has_bounds = self
            .slices
            .last()
            .is_some_and(|slice| slice.range.is_some());
        if has_bounds && !is_dropped_id(error) && !is_bound_on_constant(error) {
            ranges::redact(error);
        }
    }

    /// Returns the statements that open a cursor for the current piece of the scan.
    pub fn statements(&mut self) -> [String; 2] {
        self.has_piece_started = false;
        self.has_unclosed_rows = false;
        let slice = self.slices.last().copied().unwrap_or(Slice::WHOLE);
        self.relation
            .subscribe(slice, self.start, self.window.or(self.end))
    }

    /// Returns whether the end of the current cursor is the end of the subscription.
    pub fn is_last_piece(&self) -> bool {
        self.window.is_none() || (self.window == self.end && self.slices.len() <= 1)
    }

    /// Returns whether the last SUBSCRIBE has delivered a row, and so holds its own history. The result
    /// is outdated between two pieces.
    pub(crate) fn holds_history(&self) -> bool {
        self.is_last_piece() && self.has_piece_started
    }

    /// Tracks the stream's progress, and returns whether the consumer should get this row.
    /// Malformed rows are passed on, so that the decoder reports them.
    pub fn accepts(&mut self, row: &(impl Fields + ?Sized)) -> bool {
        if row.len() < 2 || row.get(1) != Some(b"t") {
            self.has_unclosed_rows = true;
            if let (Some(pacing), Some(_)) = (&mut self.pacing, self.window) {
                pacing.count(row);
            }
            return true;
        }
        let Some(time) = row.get(0).and_then(parse_unsigned) else {
            return true;
        };
        if !std::mem::replace(&mut self.has_piece_started, true) {
            self.relation.is_constant |= time == CLOSED;
            if self.start == Start::Snapshot {
                self.start = Start::SnapshotAt(time.min(CLOSED - 1));
            }
            return !std::mem::replace(&mut self.has_started, true);
        }
        // Drop progress at or beyond the end of the time window. It would close timestamps whose
        // rows the current SUBSCRIBE does not deliver.
        if self.window.is_some_and(|window| time >= window) {
            return false;
        }
        if self.lower().is_some_and(|lower| time > lower) {
            self.start = Start::Resume(time);
            self.has_unclosed_rows = false;
            // Progress inside a time window shows that the stream has caught up, so the next
            // SUBSCRIBE can be unbounded.
            self.doublings = DOUBLINGS;
        }
        true
    }

    /// Returns the timestamp to assign to the rows of a non-materialized view of constants, which
    /// the server sends with the maximum timestamp.
    pub fn constant_time(&self) -> Timestamp {
        self.start.as_of().unwrap_or(CLOSED - 1)
    }

    fn lower(&self) -> Option<Frontier> {
        match self.start {
            Start::Snapshot => None,
            Start::SnapshotAt(time) | Start::Resume(time) => Some(time),
        }
    }

    fn open_window(&mut self, lower: Frontier, width: u64) {
        self.window = Some(lower.saturating_add(width).min(self.end.unwrap_or(CLOSED)));
    }

    /// Moves to the next piece of the scan after a SUBSCRIBE has ended. If that completes a time
    /// window, returns a progress row with `columns` columns, which the caller must pass to the
    /// consumer.
    pub fn advance(&mut self, columns: usize) -> Option<ProgressRow> {
        self.slices.pop();
        let upper = self.window.take_if(|_| self.slices.is_empty())?;
        let was_snapshot = std::mem::replace(&mut self.start, Start::Resume(upper)).is_snapshot();
        if !was_snapshot && let Some(pacing) = self.pacing.as_mut() {
            pacing.close_window(upper);
        }
        if upper < self.refused_below {
            self.open_window(upper, self.width);
        } else if !was_snapshot && self.doublings < DOUBLINGS {
            self.doublings += 1;
            self.width = self.width.saturating_mul(2);
            self.open_window(upper, self.width);
        }
        Some(ProgressRow {
            time: upper.to_string(),
            columns,
        })
    }

    /// Replaces the current piece, which the server refused as too large, with a smaller piece.
    ///
    /// # Errors
    /// Returns a [`NarrowError`] if the piece cannot be divided, or cannot be retried without a
    /// restart.
    pub fn narrow(&mut self) -> Result<(), NarrowError> {
        if self.relation.is_live {
            return Err(NarrowError::Indivisible);
        }
        if self.has_unclosed_rows {
            return Err(NarrowError::Interrupted);
        }
        let lower = self.lower().ok_or(NarrowError::Interrupted)?;
        self.doublings = 0;
        match self.window {
            None if self.start.is_snapshot() => self.open_window(lower, 1),
            None => {
                self.width = self.width.max(FIRST_WIDTH);
                self.open_window(lower, self.width);
            }
            Some(upper) if upper.saturating_sub(lower) > 1 => {
                self.refused_below = upper;
                self.width = (upper - lower) / 2;
                self.open_window(lower, self.width);
            }
            Some(_) => {
                let slice = self.slices.pop().unwrap_or(Slice::WHOLE);
                self.slices.extend(
                    self.relation
                        .split(slice, 2)
                        .ok_or(NarrowError::Indivisible)?,
                );
                // One large timestamp does not imply a backlog, so try an unbounded SUBSCRIBE after
                // this timestamp.
                self.refused_below = 0;
                self.doublings = DOUBLINGS;
            }
        }
        Ok(())
    }
}
