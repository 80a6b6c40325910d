//! Continues a subscription in pieces when the server refuses a result as too large.
//!
//! ```text
//!   unbounded ──refused──> window of time ──refused at width 1──> slices of one timestamp
//!       ^                   halves when refused,                   each halves when refused
//!       └───caught up────── doubles when delivered <──────────────┘
//! ```
//!
//! To the consumer, the pieces look like one stream.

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

/// The first window, in milliseconds: about one tick of the server's clock.
const FIRST_WIDTH: u64 = 1024;

/// The unbounded subscription is tried again after the window has doubled this often.
const DOUBLINGS: u32 = 4;

/// One subscription. Run [`Self::statements`] and filter the rows with [`Self::accepts`]. Then call
/// [`Self::advance`] at the end of the cursor, or [`Self::narrow`] if it is refused, and repeat.
#[derive(Debug)]
pub struct Scan {
    relation: Relation,
    /// The beginning of what is not closed yet.
    start: Start,
    end: Option<Frontier>,
    /// The end of the current piece, unless it is the last.
    window: Option<Frontier>,
    /// The remaining slices of a timestamp. The last is being read.
    slices: Vec<Slice>,
    width: u64,
    /// Windows do not grow until they have passed the last one that was refused.
    refused_below: Frontier,
    doublings: u32,
    has_started: bool,
    has_piece_started: bool,
    has_unclosed_rows: bool,
    pacing: Option<Pacing>,
}

/// Why a refused piece cannot be narrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NarrowError {
    /// One row, or the rows of one key, exceed the limit.
    Indivisible,
    /// The consumer must discard its unclosed rows and start over.
    Interrupted,
}

/// The progress row that the server omits at the end of a piece.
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
    /// A subscription from `start` up to `end`, exclusive.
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

    /// Slices a snapshot at a known time from the outset, which saves the refused attempts.
    pub fn slice_snapshot(&mut self, slices: u64) {
        if let (Start::SnapshotAt(as_of), 2..) = (self.start, slices) {
            self.window = Some(as_of.saturating_add(1));
            self.slices = self
                .relation
                .split(Slice::WHOLE, slices)
                .unwrap_or_default();
        }
    }

    /// [`Self::slice_snapshot`] by ranges, each of which scans only a part of the object. Internal.
    #[doc(hidden)]
    pub fn slice_snapshot_by(&mut self, ranges: Ranges) {
        if let Start::SnapshotAt(as_of) = self.start {
            self.window = Some(as_of.saturating_add(1));
            self.slices = ranges.slices().collect();
            self.relation.ranges = Some(ranges);
        }
    }

    /// Whether the current piece has yet to deliver its part of the snapshot. Internal.
    #[doc(hidden)]
    pub fn is_at_snapshot(&self) -> bool {
        self.start.is_snapshot()
    }

    /// Removes the text of a fatal error if the current piece has bounds, which it may quote. Internal.
    #[doc(hidden)]
    pub fn redact(&self, error: &mut ServerError) {
        let has_bounds = self.slices.last().is_some_and(|it| it.range.is_some());
        if has_bounds && !is_dropped_id(error) && !is_bound_on_constant(error) {
            ranges::redact(error);
        }
    }

    /// Opens the cursor of the current piece.
    pub fn statements(&mut self) -> [String; 2] {
        self.has_piece_started = false;
        self.has_unclosed_rows = false;
        let slice = self.slices.last().copied().unwrap_or(Slice::WHOLE);
        self.relation
            .subscribe(slice, self.start, self.window.or(self.end))
    }

    /// Whether the end of the current cursor is the end of the subscription.
    pub fn is_last_piece(&self) -> bool {
        self.window.is_none() || (self.window == self.end && self.slices.len() <= 1)
    }

    /// Whether the consumer gets this row. Malformed rows pass, for the decoder to report.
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
        // Progress beyond the piece says nothing about the rows that the piece leaves out.
        if self.window.is_some_and(|window| time >= window) {
            return false;
        }
        if self.lower().is_some_and(|lower| time > lower) {
            self.start = Start::Resume(time);
            self.has_unclosed_rows = false;
            // Progress within a window shows that it has reached the present.
            self.doublings = DOUBLINGS;
        }
        true
    }

    /// Returns whether the piece that failed with `error` can be opened again. Internal.
    #[doc(hidden)]
    pub fn drop_refused_bound(&mut self, error: &ServerError) -> bool {
        self.relation.drop_refused_bound(error)
    }

    /// The time that the rows of a plain view of constants stand for. Internal.
    #[doc(hidden)]
    pub fn constant_time(&self) -> Timestamp {
        self.start.as_of().unwrap_or(CLOSED - 1)
    }

    /// The name of the relation in SQL. Internal.
    #[doc(hidden)]
    pub fn relation_name(&self) -> &str {
        &self.relation.name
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

    /// Moves to the next piece. Returns a row with so many columns if the last one closes a time.
    pub fn advance(&mut self, columns: usize) -> Option<ProgressRow> {
        self.slices.pop();
        let upper = self.window.take_if(|_| self.slices.is_empty())?;
        let was_snapshot = std::mem::replace(&mut self.start, Start::Resume(upper)).is_snapshot();
        if let Some(pacing) = self.pacing.as_mut().filter(|_| !was_snapshot) {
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

    /// Replaces the current piece, which was refused, by a smaller one.
    ///
    /// # Errors
    /// [`NarrowError`].
    pub fn narrow(&mut self) -> Result<(), NarrowError> {
        let lower = self
            .lower()
            .filter(|_| !self.has_unclosed_rows)
            .ok_or(NarrowError::Interrupted)?;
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
                // One large timestamp is no sign of a backlog behind it.
                (self.refused_below, self.doublings) = (0, DOUBLINGS);
            }
        }
        Ok(())
    }
}
