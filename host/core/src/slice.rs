//! Divides the rows of one timestamp, so that each part fits into `max_result_size`.
//!
//! A slice is a conjunction of up to three predicates: a hash, the buckets that a resync has to
//! read, and a range of the first column.

pub mod ranges;

use crate::catalog::{CatalogError, Object, Table};
use crate::classify::is_bound_on_constant;
use crate::decode::Fields;
use crate::ordinals::BUCKETS;
use crate::release::Start;
use crate::server_error::ServerError;
use crate::session::SessionConfig;
use crate::statements::{self, LiveSubscribe};
use crate::text::parse_unsigned;
use crate::types::{Envelope, Frontier, Guarantee, View};
use ranges::{RangeColumn, Ranges};

/// The maximum number of hash slices. A slice that is still too large at this limit is assumed to
/// consist of a single row or key.
pub(crate) const MAX_SLICES: u32 = 1 << 20;

/// A subset of a relation: the rows whose hash is `index` modulo `modulus`, which is a power of
/// two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slice {
    pub(crate) index: u32,
    pub(crate) modulus: u32,
    /// If set, the slice is also restricted to the range with this index in `Relation::ranges`.
    pub(crate) range: Option<usize>,
}

impl Slice {
    pub(crate) const WHOLE: Self = Self {
        index: 0,
        modulus: 1,
        range: None,
    };
}

/// An object to subscribe to, with the information that is needed to divide it into slices.
#[derive(Clone, Debug)]
pub struct Relation {
    pub(crate) sql: String,
    /// The object's SQL name, for use in messages.
    pub(crate) name: String,
    /// Whether the object has turned out to be a non-materialized view of constants. Such a view is
    /// read without `UP TO`, because its stream ends by itself.
    pub(crate) is_constant: bool,
    /// Whether this is the relation of a [live subscription](crate::live), which is never divided: its
    /// columns may be unknown, and nothing keeps its history.
    pub(crate) is_live: bool,
    /// Whether only the changes after the start are read, without the rows at the start.
    skips_snapshot: bool,
    /// The key columns of the upsert envelope. Empty for the diff envelope.
    key: Vec<String>,
    /// The columns whose hash assigns a row to a slice. The upsert envelope hashes only the key,
    /// because it must see all rows of a key together. The diff envelope hashes all columns.
    hashed: Vec<String>,
    /// Whether each row of a slice includes its hash bucket. An event sink's ordinals are derived
    /// from the bucket.
    has_buckets: bool,
    /// An SQL predicate that applies to every slice.
    pub filter: Option<String>,
    /// The column by which the object can be divided into ranges, if it has a suitable column.
    range_column: Option<RangeColumn>,
    pub(crate) ranges: Option<Ranges>,
}

impl Relation {
    /// Creates the relation for one view of a sink.
    pub fn new(object: &Object, view: &View, config: &SessionConfig) -> Self {
        let (key, hashed) = match config.envelope {
            Envelope::Upsert => (view.key_names(), view.key_names()),
            Envelope::Diff => (
                Vec::new(),
                view.columns.iter().map(|c| c.name.clone()).collect(),
            ),
        };
        Self {
            name: object.sql_name(),
            is_live: false,
            hashed,
            has_buckets: config.guarantee == Guarantee::AtLeastOnce,
            range_column: RangeColumn::of(object, view, config),
            ..Self::live(object.relation(&view.key_names()), key, true)
        }
    }

    /// Creates the relation of the values of `key` that several rows of `object` have.
    pub fn of_duplicates(object: &Object, key: &[String]) -> Self {
        let sql = statements::duplicated_keys(&object.relation(key), key);
        Self {
            name: object.sql_name(),
            ..Self::live(sql, Vec::new(), true)
        }
    }

    pub(crate) fn live(sql: String, key: Vec<String>, with_snapshot: bool) -> Self {
        Self {
            name: sql.clone(),
            sql,
            is_constant: false,
            is_live: true,
            skips_snapshot: !with_snapshot,
            key,
            hashed: Vec::new(),
            has_buckets: false,
            filter: None,
            range_column: None,
            ranges: None,
        }
    }

    pub(crate) fn subscribe(
        &self,
        slice: Slice,
        start: Start,
        up_to: Option<Frontier>,
    ) -> [String; 2] {
        let range = self.ranges.as_ref().zip(slice.range);
        let range = range.map(|(ranges, at)| ranges.predicate(at));
        let predicates = self.filter.iter().cloned().chain(range).collect();
        let hash = (slice.index, slice.modulus);
        statements::subscribe_live(&LiveSubscribe {
            of: statements::slice(&self.sql, &self.hashed, hash, self.has_buckets, predicates),
            key: &self.key,
            with_snapshot: start.is_snapshot() && !self.skips_snapshot,
            as_of: start.as_of(),
            up_to: if self.is_constant { None } else { up_to },
        })
    }

    /// Estimates the bytes in `slice`, given the total `size` of all slices.
    pub(crate) fn slice_bytes(&self, slice: Slice, size: Size) -> u64 {
        let range = self.ranges.as_ref().zip(slice.range);
        let bytes = range.map_or(size.bytes, |(ranges, at)| ranges.share(at, size.bytes));
        bytes / u64::from(slice.modulus).min(size.rows).max(1)
    }

    /// Stops using `UP TO` if `error` shows that the server refuses it for a view of constants.
    /// Returns whether the subscription should be retried, which is true at most once.
    pub(crate) fn drop_refused_bound(&mut self, error: &ServerError) -> bool {
        is_bound_on_constant(error) && !std::mem::replace(&mut self.is_constant, true)
    }

    /// Divides a slice into about `parts` slices, and at least two. Returns `None` if the slice
    /// cannot be divided further.
    pub(crate) fn split(&self, slice: Slice, parts: u64) -> Option<Vec<Slice>> {
        let max = if self.has_buckets {
            BUCKETS
        } else {
            MAX_SLICES
        };
        let parts = parts
            .max(2)
            .min((max / slice.modulus).into())
            .next_power_of_two() as u32;
        let part = |part| Slice {
            index: slice.index + part * slice.modulus,
            modulus: slice.modulus * parts,
            ..slice
        };
        (parts > 1).then(|| (0..parts).map(part).collect())
    }
}

/// The size of an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The number of rows, including duplicates.
    pub rows: u64,
    /// The total size of the rows in bytes, in the server's encoding.
    pub bytes: u64,
}

impl Size {
    /// Parses the response to [`statements::size`].
    pub fn parse(row: &(impl Fields + ?Sized)) -> Option<Self> {
        if row.len() != 2 {
            return None;
        }
        Some(Self {
            rows: parse_unsigned(row.get(0)?)?,
            bytes: row.get(1).map_or(Some(0), parse_unsigned)?,
        })
    }

    /// Returns how many slices of at most `limit` bytes the object needs, with a 25% margin for
    /// skew.
    pub fn slices(self, limit: u64) -> u64 {
        self.bytes
            .div_ceil((limit - limit / 4).max(1))
            .min(self.rows)
    }
}

/// Returns `value * part / whole`, saturating instead of overflowing.
pub(crate) fn scale(value: u64, part: u64, whole: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(part) / u128::from(whole.max(1));
    scaled.try_into().unwrap_or(u64::MAX)
}

/// Parses the response to [`statements::RESULT_LIMIT`] into bytes.
///
/// # Errors
/// Returns an error if the response is not a byte size such as `1GB`.
pub fn result_limit(table: &Table) -> Result<u64, CatalogError> {
    let parse = || {
        let value = table.rows.first()?.first()?.as_deref()?;
        let digits = value.trim_end_matches(char::is_alphabetic);
        let unit = value[digits.len()..].trim_end_matches('B');
        let power = ["", "k", "M", "G", "T"]
            .iter()
            .position(|known| *known == unit)?;
        digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
    };
    parse().ok_or(CatalogError::Shape("max_result_size"))
}
