//! The delivered rows of a view in memory, at about eight bytes each, for comparison with a snapshot.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The average number of fingerprints behind one entry of the index.
const BUCKET: usize = 16;

/// A set of pairs of key and digest, which remembers those that were found.
///
/// A changed row is mistaken for one of `n` delivered rows with a probability of `n / 2^63`.
#[derive(Debug)]
pub struct Fingerprints {
    /// Sorted. The lowest bit is set once the row was found.
    values: Vec<u64>,
    /// Where each range of values begins. They are uniform, so this saves most cache misses.
    index: Vec<usize>,
}

impl Fingerprints {
    /// The fingerprint of a row.
    pub fn of(key: &[u8], digest: [u8; 8]) -> u64 {
        xxh3_64_with_seed(key, u64::from_le_bytes(digest)) & !1
    }

    /// The pass, out of `passes`, in which a key is compared.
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

    /// Marks a row as found. Returns whether the set has it.
    pub fn find(&mut self, fingerprint: u64) -> bool {
        let position = self.position(fingerprint);
        position.map(|at| self.values[at] |= 1).is_some()
    }

    /// Whether [`Self::find`] has found it.
    pub fn was_found(&self, fingerprint: u64) -> bool {
        self.position(fingerprint)
            .is_some_and(|at| self.values[at] & 1 == 1)
    }
}

fn bucket(value: u64, buckets: usize) -> usize {
    ((u128::from(value) * buckets as u128) >> 64) as usize
}
