//! Divides a snapshot by ranges of its first column. Internal to the host; not a stable API.
//!
//! ```text
//!   ordered sample ──> bounds ──EXPLAIN FILTER PUSHDOWN──> ranges, if storage skips enough
//! ```
//!
//! Compaction sorts an object's parts, and a read skips those whose statistics exclude its filter. A
//! slice by hash always scans all of them. Only the server compares values, so the host needs no
//! collation. Bounds are row values, and must not reach a log.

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

/// With fewer slices, ranges cannot save the scan that the sample takes.
const MIN_SLICES: u64 = 4;

/// With fewer rows in a slice, single rows would make ranges oversized, which no hash can split.
const MIN_ROWS_PER_SLICE: u64 = 4;

/// This many give the size of a range to about 3%.
const SAMPLES_PER_SLICE: u64 = 1024;
const MAX_SAMPLES: u64 = 1 << 18;

/// The number of ranges from which the cost of all is extrapolated.
const PROBES: usize = 8;

/// A statement has a size limit.
const MAX_BOUND_BYTES: usize = 4096;

#[derive(Clone, Debug)]
pub(super) struct RangeColumn {
    name: String,
    /// Whether a bare number has its type. A cast of the column could prevent the pushdown.
    is_integer: bool,
}

impl RangeColumn {
    /// `None` unless ranges keep the rows of a key together, and may change the order of rows.
    pub(super) fn of(object: &Object, view: &View, config: &SessionConfig) -> Option<Self> {
        use ColumnType as T;
        let (column, sql_type) = object.columns.first()?;
        // These have equal values with different texts, or no ordered statistics.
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

/// Consecutive rows from a value on.
#[derive(Clone, Default)]
struct Span {
    lower: Option<String>,
    bytes: u64,
}

/// Leaves out the row value.
impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes)
    }
}

/// Ranges that cover every value and NULL.
#[derive(Clone, Debug)]
pub struct Ranges {
    column: RangeColumn,
    /// Only the first has no lower bound.
    spans: Vec<Span>,
    total_bytes: u64,
    slice_bytes: u64,
    /// Over the slices that were explained: the stored bytes that they read, and that exist.
    selected: u64,
    stored: u64,
}

impl Ranges {
    /// The name of the column.
    pub fn column(&self) -> &str {
        &self.column.name
    }

    /// The number of slices at the outset.
    pub fn slice_count(&self) -> u64 {
        (0..self.spans.len())
            .map(|at| u64::from(self.parts(at)))
            .sum()
    }

    /// The bytes that all slices together are expected to scan, in the unit of the object's size.
    pub fn scanned_bytes(&self) -> u64 {
        let unfiltered = self.total_bytes.saturating_mul(self.slice_count());
        scale(unfiltered, self.selected, self.stored)
    }

    /// A range is oversized if many keys have one value, and is then split by hash.
    fn parts(&self, at: usize) -> u32 {
        let parts = self.spans[at].bytes.div_ceil(self.slice_bytes);
        parts.min(MAX_SLICES.into()).next_power_of_two() as u32
    }

    pub(crate) fn slices(&self) -> impl Iterator<Item = Slice> {
        (0..self.spans.len()).flat_map(|at| {
            let (modulus, range) = (self.parts(at), Some(at));
            (0..modulus).map(move |index| Slice {
                index,
                modulus,
                range,
            })
        })
    }

    /// One range's share of `bytes`.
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

    /// Adds the rows of the next value.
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

/// Reduces an error of a statement with bounds to its code, because the server may quote them.
pub(crate) fn redact(error: &mut ServerError) {
    error.message = "a read by range failed (details omitted, because they can quote a key)".into();
    (error.detail, error.hint) = (None, None);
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
    /// The sampled rows with the latest value.
    group: Span,
    /// The ranges that are left to explain, the current one last. Empty during the sample.
    probes: Vec<usize>,
}

impl RangePlanner {
    /// For a relation of this size that would be read in `slices` by hash. `None` if ranges cannot help.
    pub fn new(
        relation: &Relation,
        Size { rows, bytes }: Size,
        slices: u64,
        as_of: Option<Timestamp>,
    ) -> Option<Self> {
        let column = relation
            .range_column
            .clone()
            .filter(|_| slices >= MIN_SLICES && rows / slices >= MIN_ROWS_PER_SLICE)?;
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

    /// The next statement. Call it again to repeat one that has failed.
    pub fn statement(&mut self) -> String {
        if let Some(at) = self.probes.last() {
            return statements::explain_pushdown(&self.relation, &self.ranges.predicate(*at));
        }
        (self.ranges.spans, self.group) = (vec![Span::default()], Span::default());
        self.sample.clone()
    }

    /// Takes a row of the response. Returns `None` if it is malformed.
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

    /// Ends a response. Returns whether another statement follows.
    pub fn advance(&mut self) -> bool {
        if self.probes.pop().is_none() {
            self.ranges.push(std::mem::take(&mut self.group));
            if let count @ 2.. = self.ranges.spans.len() {
                self.probes = (0..count).step_by(count.div_ceil(PROBES)).collect();
            }
        }
        !self.probes.is_empty()
    }

    /// The ranges, if they save at least a quarter. EXPLAIN has no row for an indexed input.
    pub fn finish(self) -> Option<Ranges> {
        let by_hash = self.ranges.total_bytes.saturating_mul(self.hash_slices);
        Some(self.ranges).filter(|it| it.stored > 0 && it.scanned_bytes() <= by_hash / 4 * 3)
    }
}
