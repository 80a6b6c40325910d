//! A compact in-memory set of a view's delivered rows, at about eight bytes each, for comparison
//! with a snapshot.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The average number of fingerprints per index bucket.
const BUCKET: usize = 16;

/// The number of lookups whose memory is prefetched together.
const PREFETCH: usize = 64;

/// A set of row fingerprints, each a hash of a key and a row digest. The set also tracks which
/// fingerprints a lookup has found.
///
/// A changed row is mistaken for one of `n` delivered rows with a probability of `n / 2^63`.
#[derive(Debug)]
pub struct Fingerprints {
    /// The sorted fingerprints. The lowest bit of each is a flag that is set once a lookup has
    /// found that fingerprint.
    values: Vec<u64>,
    /// The offset in `values` at which each bucket begins. Fingerprints are uniformly distributed,
    /// so this index avoids most cache misses of a search.
    index: Vec<usize>,
}

impl Fingerprints {
    /// A placeholder that matches no row, because real fingerprints are even.
    pub const NONE: u64 = 1;

    /// Computes the fingerprint of a row from its key and digest.
    pub fn of(key: &[u8], digest: [u8; 8]) -> u64 {
        xxh3_64_with_seed(key, u64::from_le_bytes(digest)) & !1
    }

    /// Returns the pass, in `0..passes`, that handles `key`. A comparison can run in several
    /// passes, each over a subset of the keys.
    pub fn pass_of(key: &[u8], passes: u64) -> u64 {
        if passes == 1 {
            0
        } else {
            xxh3_64_with_seed(key, 0) % passes
        }
    }

    /// Creates the set.
    pub fn new(mut values: Vec<u64>) -> Self {
        values.sort_unstable();
        let buckets = values.len() / BUCKET + 1;
        let mut index = vec![0; buckets + 1];
        for value in &values {
            index[bucket(*value, buckets) + 1] += 1;
        }
        for at in 1..index.len() {
            index[at] += index[at - 1];
        }
        Self { values, index }
    }

    fn position(&self, fingerprint: u64) -> Option<usize> {
        let bucket = bucket(fingerprint, self.index.len() - 1);
        (self.index[bucket]..self.index[bucket + 1]).find(|at| self.values[*at] & !1 == fingerprint)
    }

    /// Removes from `rows` every row whose fingerprint is in the set, and marks that fingerprint as
    /// found.
    pub fn take_found(&mut self, rows: &mut Vec<(usize, u64)>) {
        let mut kept = 0;
        for start in (0..rows.len()).step_by(PREFETCH) {
            let group = start..rows.len().min(start + PREFETCH);
            self.prefetch(&rows[group.clone()]);
            for at in group {
                match self.position(rows[at].1) {
                    Some(position) => self.values[position] |= 1,
                    None => {
                        rows[kept] = rows[at];
                        kept += 1;
                    }
                }
            }
        }
        rows.truncate(kept);
    }

    /// Pulls the buckets of `rows` into the CPU cache. The loads do not depend on each other, so
    /// their cache misses overlap.
    fn prefetch(&self, rows: &[(usize, u64)]) {
        let buckets = self.index.len() - 1;
        let loads = rows.iter().flat_map(|(_, fingerprint)| {
            let start = self.index[bucket(*fingerprint, buckets)];
            [start, start + BUCKET / 2].map(|at| self.values.get(at).copied().unwrap_or(0))
        });
        std::hint::black_box(loads.fold(0, u64::wrapping_add));
    }

    /// Keeps only the fingerprints that were never found. These are usually few, so later lookups
    /// stay in the CPU cache.
    #[must_use]
    pub fn into_missing(mut self) -> Self {
        self.values.retain(|value| value & 1 == 0);
        Self::new(self.values)
    }

    /// Returns whether the set contains `fingerprint`.
    pub fn contains(&self, fingerprint: u64) -> bool {
        self.position(fingerprint).is_some()
    }
}

fn bucket(value: u64, buckets: usize) -> usize {
    ((u128::from(value) * buckets as u128) >> 64) as usize
}
