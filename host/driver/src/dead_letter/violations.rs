//! Finds the stored lines that end when a key is unique again, without reading any other line.

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::dead_letter::index::digest;

use crate::spill_map::SpillMap;

/// The locations of the reports and displacements of each duplicated key. A location has `N` words, such
/// as an offset in a file.
#[derive(Debug, Default)]
pub struct ViolationLines<const N: usize> {
    /// The locations of a key are under consecutive digests, from that of the key on.
    locations: SpillMap<N>,
    counts: SpillMap<1>,
}

impl<const N: usize> ViolationLines<N> {
    /// Records the `location` of a stored `entry`, if that ends when its key is unique again.
    pub fn add(&mut self, entry: &Entry, location: [u64; N]) {
        if entry.displaced || entry.is_duplicated_key() {
            let key = digest(&entry.key);
            let [count] = self.counts.get(key).unwrap_or_default();
            self.locations
                .insert(key.wrapping_add(count.into()), location);
            self.counts.insert(key, [count + 1]);
        }
    }

    /// Returns the locations of a correlation key.
    pub fn of(&self, key: &str) -> Vec<[u64; N]> {
        let key = digest(key);
        let [count] = self.counts.get(key).unwrap_or_default();
        let location = |index: u64| self.locations.get(key.wrapping_add(index.into()));
        (0..count).filter_map(location).collect()
    }

    /// Forgets the locations of a correlation key.
    pub fn remove(&mut self, key: &str) {
        let key = digest(key);
        let [count] = self.counts.remove(key).unwrap_or_default();
        for index in 0..count {
            self.locations.remove(key.wrapping_add(index.into()));
        }
    }
}
