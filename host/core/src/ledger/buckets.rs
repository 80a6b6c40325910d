//! Finds the part of a view that a resync has to read. Rows are hashed into buckets by key, and
//! each bucket's checksum in the ledger is compared with the server's.
//!
//! ```text
//!   ledger ──sum of each bucket──┐
//!                                ├──> Selection: the buckets that differ, and the sum of the rest
//!   server ──sum of each bucket──┘
//! ```
//!
//! The ledger is not fenced while it is summed, so it may change afterwards. The resync therefore
//! sums the entries outside the selection again, and starts over unless they match
//! [`Selection::rest`].

use std::fmt;
use std::ops::AddAssign;

use super::entry::{State, Version};
use super::page::Corrupt;
use super::record::RecordHasher;
use super::rows::Layout;
use crate::decode::Fields;
use crate::duplicates::{DuplicateKeys, Key};
use crate::text::parse_unsigned;
use crate::types::{ColumnType, Frontier, View};

/// The target amount of view data per bucket, in bytes. A bucket's checksum takes about 50 bytes on
/// the wire, so fetching all checksums costs about 1% as much as reading the view.
const BUCKET_BYTES: u64 = 8 << 10;

const MIN_BUCKETS: u64 = 64;

/// The maximum number of hash buckets per view. At this count, a resync after 1,000 changes reads
/// 0.8% of the rows, and its query needs 32 KiB of SQL for the bitmap of buckets to read.
const MAX_BUCKETS: u64 = 1 << 17;

/// Asks the driver for the [`BucketSums`] of a view.
#[derive(Debug)]
pub struct SumRequest {
    /// The request id, which the response echoes.
    pub id: u64,
    pub view: View,
    /// The number of buckets, a power of two.
    pub buckets: usize,
    pub committed: Frontier,
}

/// Returns the number of buckets for a view of `bytes` bytes.
pub(crate) fn bucket_count(bytes: u64) -> usize {
    let buckets = (bytes / BUCKET_BYTES).clamp(MIN_BUCKETS, MAX_BUCKETS);
    buckets.next_power_of_two() as usize
}

/// Hashes `keys` in the same way as the server does to assign rows to buckets.
fn key_hashes<'a>(
    view: &'a View,
    keys: impl Iterator<Item = &'a Key>,
) -> impl Iterator<Item = u64> {
    let mut columns: Vec<_> = view
        .key
        .iter()
        .map(|at| &view.columns[*at])
        .zip(0_usize..)
        .collect();
    columns.sort_by_key(|(column, _)| &column.name);
    let mut hasher = RecordHasher::new("");
    keys.map(move |key| {
        for (column, at) in &columns {
            hasher.push_text(key[*at].as_deref().map(str::as_bytes), &column.ty);
        }
        hasher.finish()
    })
}

/// Returns a bitmap with one bit per hash bucket, in which the buckets of `keys` are set. For up to
/// 256 keys, those buckets hold at most about 1 in 4,096 of the view's other rows. The largest
/// bitmap takes 256 KiB as an SQL literal.
pub(crate) fn key_bitmap(view: &View, keys: &[&Key]) -> Vec<u8> {
    let buckets = keys.len().clamp(1, 256).next_power_of_two() << 12;
    let mut bitmap = vec![0; buckets / 8];
    for hash in key_hashes(view, keys.iter().copied()) {
        let bucket = hash as usize & (buckets - 1);
        bitmap[bucket / 8] |= 1 << (bucket % 8);
    }
    bitmap
}

/// The checksum of a set of rows: their count, and the sum of their digests modulo 2^64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    rows: u64,
    digests: u64,
    /// Whether any of the rows has an unknown state in the target. A sum with this flag never
    /// equals the server's sum, so a resync reads its bucket.
    is_in_doubt: bool,
}

impl Sum {
    const IN_DOUBT: Self = Self {
        is_in_doubt: true,
        ..Self::new(0, 0)
    };

    const fn new(rows: u64, digests: u64) -> Self {
        Self {
            rows,
            digests,
            is_in_doubt: false,
        }
    }
}

impl AddAssign for Sum {
    fn add_assign(&mut self, other: Self) {
        self.rows = self.rows.saturating_add(other.rows);
        self.digests = self.digests.wrapping_add(other.digests);
        self.is_in_doubt = self.is_in_doubt || other.is_in_doubt;
    }
}

/// The checksum of each hash bucket of a view.
pub struct BucketSums {
    pub(crate) salt: String,
    pub buckets: Vec<Sum>,
}

impl fmt::Debug for BucketSums {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} buckets", self.buckets.len())
    }
}

impl BucketSums {
    /// Creates `buckets` empty sums.
    pub fn new(salt: String, buckets: usize) -> Self {
        Self {
            salt,
            buckets: vec![Sum::default(); buckets],
        }
    }

    /// Records one row of the server's response to the query for bucket sums. Returns `None` if the
    /// row is malformed.
    pub(crate) fn push(&mut self, row: &(impl Fields + ?Sized)) -> Option<()> {
        if row.len() != 3 {
            return None;
        }
        let bucket = usize::try_from(parse_unsigned(row.get(0)?)?).ok()?;
        let digests: u128 = str::from_utf8(row.get(2)?).ok()?.parse().ok()?;
        *self.buckets.get_mut(bucket)? += Sum::new(parse_unsigned(row.get(1)?)?, digests as u64);
        Some(())
    }

    pub(crate) fn rows(&self) -> u64 {
        let rows = self.buckets.iter().map(|sum| sum.rows);
        rows.fold(0, u64::saturating_add)
    }

    /// Marks the buckets of `keys` as in doubt, so that a resync reads them.
    pub(crate) fn doubt(&mut self, view: &View, keys: &DuplicateKeys) {
        let mask = self.buckets.len() - 1;
        for hash in key_hashes(view, keys.0.iter()) {
            self.buckets[hash as usize & mask] += Sum::IN_DOUBT;
        }
    }

    /// Selects the buckets whose sum differs from the server's. Returns `None` if there are more
    /// differing buckets than matching non-empty ones.
    pub(crate) fn compare(&self, server: &Self) -> Option<Selection> {
        let mut selection = Selection {
            bitmap: vec![0; self.buckets.len() / 8],
            rest: Sum::default(),
        };
        let mut equal = 0;
        for (bucket, (ours, theirs)) in self.buckets.iter().zip(&server.buckets).enumerate() {
            if ours == theirs {
                selection.rest += *theirs;
                equal += usize::from(theirs.rows > 0);
            } else {
                selection.bitmap[bucket / 8] |= 1 << (bucket % 8);
            }
        }
        (selection.selected() <= equal).then_some(selection)
    }
}

/// The buckets of a view that a resync reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// One bit per bucket, set if the bucket is read, in the bit order of SQL's `get_bit`.
    pub(crate) bitmap: Vec<u8>,
    /// The server's combined sum of the buckets that are not read.
    pub rest: Sum,
}

impl Selection {
    /// Returns the total number of buckets, selected or not.
    pub fn buckets(&self) -> usize {
        self.bitmap.len() * 8
    }

    pub fn contains(&self, bucket: usize) -> bool {
        self.bitmap[bucket / 8] & (1 << (bucket % 8)) != 0
    }

    pub(crate) fn selected(&self) -> usize {
        self.bitmap
            .iter()
            .map(|byte| byte.count_ones() as usize)
            .sum()
    }

    pub(crate) fn unread_rows(&self) -> u64 {
        self.rest.rows
    }
}

/// Computes buckets and their sums from the ledger entries of one view.
#[derive(Debug)]
pub struct BucketCodec {
    /// The type of each field of a ledger key, and whether the field is hashed to choose the
    /// bucket.
    fields: Vec<(ColumnType, bool)>,
    key: RecordHasher,
    /// The hasher for row digests. Present only if ledger keys are whole rows, because the entries
    /// then store no digest.
    row: Option<RecordHasher>,
    mask: usize,
}

impl BucketCodec {
    /// Creates a codec. `layout` must be the layout of `view`, `seed` is the manifest's seed, and
    /// `buckets` must be a power of two.
    pub fn new(view: &View, layout: &Layout, seed: u64, buckets: usize) -> Self {
        let mut columns = view.hashed_columns();
        let has_whole_rows = layout.has_whole_rows();
        columns.retain(|(_, is_key)| *is_key || has_whole_rows);
        Self {
            fields: columns
                .iter()
                .map(|(column, is_key)| (column.ty.clone(), *is_key))
                .collect(),
            key: RecordHasher::new(""),
            row: has_whole_rows.then(|| RecordHasher::new(&layout.salt(seed))),
            mask: buckets - 1,
        }
    }

    /// Returns the bucket of `key`, and the sum that the key's [reduced](super::reduce) entries
    /// contribute to that bucket.
    ///
    /// # Errors
    /// Returns an error if `key` is not a key in this layout.
    pub fn sum(
        &mut self,
        mut key: &[u8],
        versions: &[Version],
        committed: Frontier,
    ) -> Result<(usize, Sum), Corrupt> {
        for (ty, is_key) in &self.fields {
            let value: Option<&[u8]>;
            (value, key) = postcard::take_from_bytes(key).map_err(|_| Corrupt)?;
            if *is_key {
                self.key.push_text(value, ty);
            }
            if let Some(row) = &mut self.row {
                row.push_text(value, ty);
            }
        }
        let mut sum = Sum::default();
        let mut count = 0_i64;
        for version in versions {
            match version.state {
                State::Present(digest) => sum += Sum::new(1, u64::from_le_bytes(digest)),
                State::Deleted => {}
                State::Counted { diff, .. } if version.time < committed => {
                    count = count.saturating_add(diff);
                }
                State::Counted { .. } | State::InFlight | State::Rejected => sum += Sum::IN_DOUBT,
            }
        }
        if let Some(digest) = self.row.as_mut().map(RecordHasher::finish) {
            let copies = |count| Sum::new(count, digest.wrapping_mul(count));
            sum += u64::try_from(count).map_or(Sum::IN_DOUBT, copies);
        }
        Ok((self.key.finish() as usize & self.mask, sum))
    }
}
