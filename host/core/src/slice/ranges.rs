//! Divides a snapshot by ranges of its first column.
//!
//! ```text
//!   ordered sample ──> bounds ──EXPLAIN FILTER PUSHDOWN──> ranges, if storage skips enough
//! ```
//!
//! Materialize stores an object in parts, which compaction sorts, and a read skips the parts whose
//! statistics rule out its filter. A range can therefore skip most parts, while a hash slice scans
//! them all. Only the server compares values, so the host needs no collation. Range bounds are row
//! values, and must never be logged.

#[cfg(test)]
mod tests;

use std::fmt;

use super::{MAX_SLICES, Relation, Size, Slice, scale};
use crate::catalog::Object;
use crate::decode::Fields;
use crate::server_error::ServerError;
use crate::session::SessionConfig;
use crate::statements;
use crate::text::parse_unsigned;
use crate::types::{ColumnType, Envelope, Guarantee, Timestamp, View};

/// The minimum number of slices at which a snapshot is divided by ranges. With fewer slices, ranges
/// save less than the extra scan that samples their bounds.
const MIN_SLICES: u64 = 4;

/// The minimum number of rows per slice for using ranges. With fewer, a single row could make a
/// range oversized, and a hash cannot split a single row.
const MIN_ROWS_PER_SLICE: u64 = 4;

/// The number of sampled rows per slice, which estimates the size of a range to within about 3%.
const SAMPLES_PER_SLICE: u64 = 1024;
const MAX_SAMPLES: u64 = 1 << 18;

/// The maximum number of ranges that are probed with EXPLAIN to estimate the cost of all ranges.
const PROBES: usize = 8;

/// The longest value that can be a range bound, because the server limits the size of a statement.
const MAX_BOUND_BYTES: usize = 4096;

#[derive(Clone, Debug)]
pub(super) struct RangeColumn {
    name: String,
    /// Whether range bounds can be written as unquoted integers. Bounds of other numeric types are
    /// quoted, because an unquoted literal might make the server cast the column, which could
    /// prevent filter pushdown.
    is_integer: bool,
}

impl RangeColumn {
    /// Returns the object's first column if it can be used for ranges. It must be a key column, so
    /// that the rows of a key stay together, and the sink must not depend on the order of rows.
    pub(super) fn of(object: &Object, view: &View, config: &SessionConfig) -> Option<Self> {
        use ColumnType as T;
        let (column, sql_type) = object.columns.first()?;
        // These types are unsuitable for ranges: either equal values can have different text forms,
        // or the server keeps no ordered statistics for them.
        let is_unordered = sql_type == "character"
            || matches!(
                column.ty,
                T::Float32 | T::Float64 | T::Json | T::Interval | T::Other(_)
            );
        let is_eligible = config.envelope == Envelope::Upsert
            && config.guarantee != Guarantee::AtLeastOnce
            && object.index.is_none()
            && view.key_names().contains(&column.name);
        (is_eligible && !is_unordered).then(|| Self {
            name: column.name.clone(),
            is_integer: matches!(column.ty, T::Int32 | T::Int64),
        })
    }
}

/// A run of consecutive rows in sort order: its inclusive lower bound and its estimated size.
#[derive(Clone, Default)]
struct Span {
    lower: Option<String>,
    bytes: u64,
}

/// Omits the lower bound, which is a row value and must not be logged.
impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes)
    }
}

/// A division of a column into ranges that together cover every value and NULL.
#[derive(Clone, Debug)]
pub struct Ranges {
    column: RangeColumn,
    /// The ranges in ascending order. Every range except the first has a lower bound.
    spans: Vec<Span>,
    total_bytes: u64,
    slice_bytes: u64,
    /// The stored bytes that the probed slices would read with filter pushdown, according to
    /// EXPLAIN.
    selected: u64,
    /// The stored bytes that the probed slices would read without filter pushdown.
    stored: u64,
}

impl Ranges {
    /// Returns the name of the column that the ranges divide.
    pub fn column(&self) -> &str {
        &self.column.name
    }

    /// Returns the initial number of slices. A slice may be split later if the server refuses it as
    /// too large.
    pub fn slice_count(&self) -> u64 {
        (0..self.spans.len())
            .map(|at| u64::from(self.parts(at)))
            .sum()
    }

    /// Estimates the total bytes that all slices will scan, in the same encoding as
    /// [`Size::bytes`].
    pub fn scanned_bytes(&self) -> u64 {
        let unfiltered = self.total_bytes.saturating_mul(self.slice_count());
        scale(unfiltered, self.selected, self.stored)
    }

    /// Returns the number of hash slices for the range at index `at`. A range needs several if it
    /// is oversized because many keys have the same value in the column.
    fn parts(&self, at: usize) -> u32 {
        let parts = self.spans[at].bytes.div_ceil(self.slice_bytes);
        parts.min(MAX_SLICES.into()).next_power_of_two() as u32
    }

    pub(crate) fn slices(&self) -> impl Iterator<Item = Slice> {
        (0..self.spans.len()).flat_map(|at| {
            let modulus = self.parts(at);
            let range = Some(at);
            (0..modulus).map(move |index| Slice {
                index,
                modulus,
                range,
            })
        })
    }

    /// Returns the share of `bytes` that falls to the range at index `at`, in proportion to its
    /// size.
    pub(super) fn share(&self, at: usize, bytes: u64) -> u64 {
        scale(bytes, self.spans[at].bytes, self.total_bytes)
    }

    pub(super) fn predicate(&self, at: usize) -> String {
        let bound = |at: usize| {
            let value = self.spans.get(at)?.lower.as_deref()?;
            Some(match value.parse::<i64>() {
                Ok(number) if self.column.is_integer => number.to_string(),
                _ => statements::literal(value),
            })
        };
        statements::in_range(&self.column.name, bound(at), bound(at + 1))
    }

    /// Adds `group`, the sampled rows that share the next distinct value. Starts a new range with
    /// them if the last range is full.
    fn push(&mut self, group: Span) {
        let at = group.lower.as_ref().map_or(0, |_| self.spans.len() - 1);
        // The wire protocol cannot carry NUL in a statement.
        let is_bound = |value: &String| value.len() <= MAX_BOUND_BYTES && !value.contains('\0');
        let span = &mut self.spans[at];
        let joined = span.bytes.saturating_add(group.bytes);
        if span.bytes > 0 && joined > self.slice_bytes && group.lower.as_ref().is_some_and(is_bound)
        {
            self.spans.push(group);
        } else {
            span.bytes = joined;
        }
    }
}

/// Removes the text of an error but keeps its code, because the server may quote range bounds.
pub(crate) fn redact(error: &mut ServerError) {
    error.message = "a read by range failed (details omitted, because they can quote a key)".into();
    error.detail = None;
    error.remedy.clear();
}

/// Plans [`Ranges`]. Run [`Self::statement`], pass its rows to [`Self::push`], and repeat while
/// [`Self::advance`] returns true. Then call [`Self::finish`].
#[derive(Debug)]
pub struct RangePlanner {
    relation: String,
    sample: String,
    step: u64,
    hash_slices: u64,
    ranges: Ranges,
    /// The sampled rows that share the most recently read value. They have not been added to a
    /// range yet.
    group: Span,
    /// The indexes of the ranges that remain to be probed with EXPLAIN, with the current range
    /// last. Empty while the sample is read.
    probes: Vec<usize>,
}

impl RangePlanner {
    /// Creates a planner for a relation of the given size that would otherwise be read in `slices`
    /// hash slices. Returns `None` if ranges cannot help.
    pub fn new(
        relation: &Relation,
        Size { rows, bytes }: Size,
        slices: u64,
        as_of: Option<Timestamp>,
    ) -> Option<Self> {
        if slices < MIN_SLICES || rows / slices < MIN_ROWS_PER_SLICE {
            return None;
        }
        let column = relation.range_column.clone()?;
        let step = (bytes / slices.saturating_mul(SAMPLES_PER_SLICE).min(MAX_SAMPLES)).max(1);
        Some(Self {
            relation: relation.sql.clone(),
            sample: statements::sample(&relation.sql, &column.name, &relation.key, step, as_of),
            step,
            hash_slices: slices,
            ranges: Ranges {
                column,
                spans: vec![Span::default()],
                total_bytes: bytes,
                slice_bytes: bytes.div_ceil(slices).max(1),
                selected: 0,
                stored: 0,
            },
            group: Span::default(),
            probes: Vec::new(),
        })
    }

    /// Returns the next statement to run. Call this again to retry a statement that failed.
    pub fn statement(&mut self) -> String {
        if let Some(at) = self.probes.last() {
            return statements::explain_pushdown(&self.relation, &self.ranges.predicate(*at));
        }
        self.ranges.spans = vec![Span::default()];
        self.group = Span::default();
        self.sample.clone()
    }

    /// Processes one row of the current statement's response. Returns `None` if the row is
    /// malformed.
    pub fn push(&mut self, row: &(impl Fields + ?Sized)) -> Option<()> {
        let number = |at| parse_unsigned((at < row.len()).then(|| row.get(at))??);
        let ranges = &mut self.ranges;
        if let Some(at) = self.probes.last() {
            let parts = u64::from(ranges.parts(*at));
            ranges.stored = ranges.stored.checked_add(number(1)?.checked_mul(parts)?)?;
            ranges.selected = ranges
                .selected
                .checked_add(number(2)?.checked_mul(parts)?)?;
            return Some(());
        }
        let bytes = number(1)?.max(self.step);
        let value = row.get(0).map(str::from_utf8).transpose().ok()?;
        if value != self.group.lower.as_deref() {
            ranges.push(std::mem::take(&mut self.group));
            self.group.lower = value.map(String::from);
        }
        self.group.bytes = self.group.bytes.checked_add(bytes)?;
        Some(())
    }

    /// Finishes the current response, and returns whether another statement follows.
    pub fn advance(&mut self) -> bool {
        if self.probes.pop().is_none() {
            self.ranges.push(std::mem::take(&mut self.group));
            if let count @ 2.. = self.ranges.spans.len() {
                self.probes = (0..count).step_by(count.div_ceil(PROBES)).collect();
            }
        }
        !self.probes.is_empty()
    }

    /// Returns the ranges if they scan at least a quarter less than hash slices. Returns `None` if
    /// EXPLAIN returned no rows, which happens for an indexed input.
    pub fn finish(self) -> Option<Ranges> {
        let by_hash = self.ranges.total_bytes.saturating_mul(self.hash_slices);
        Some(self.ranges)
            .filter(|ranges| ranges.stored > 0 && ranges.scanned_bytes() <= by_hash / 4 * 3)
    }
}
