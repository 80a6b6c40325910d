//! The page token of `read-back`, and the SCANs that find the keys of a page.
//!
//! The COUNT of a SCAN limits the keys that the server examines, not those that match. So it follows
//! the density of the view's keys: a few rows in a large database must not take many small SCANs.

use mz_sink_guest::Result;
use redis_fence::{Cursor, FULL_SCAN_COUNT, first_cursor};
use serde::{Deserialize, Serialize};

use crate::sets::{Members, SetScan};

const MIN_SCAN_COUNT: usize = 16;

/// How far the keys of a view have been read.
#[derive(Serialize, Deserialize)]
pub(crate) struct Position {
    cursor: Cursor,
    /// Keys that SCAN has returned, and that have not been read yet.
    pub keys: Vec<Vec<u8>>,
    /// The sets among those keys whose members are being read.
    pub sets: Vec<SetScan>,
    /// Members that were read, and did not fit into the last page.
    pub surplus: Option<Members>,
    /// The COUNT of the last SCAN.
    examined: usize,
    /// The number of keys that the last SCAN returned.
    matched: usize,
}

impl Position {
    pub fn start() -> Self {
        Self {
            cursor: first_cursor(),
            keys: Vec::new(),
            sets: Vec::new(),
            surplus: None,
            examined: 1,
            matched: 1,
        }
    }

    /// The position from which only `key` is read.
    pub fn only(key: Vec<u8>) -> Self {
        Self {
            cursor: None,
            keys: vec![key],
            ..Self::start()
        }
    }

    pub fn is_at_end(&self) -> bool {
        self.cursor.is_none() && self.keys.is_empty() && !self.has_members()
    }

    /// Whether some sets have been found, but not read to their end.
    pub fn has_members(&self) -> bool {
        !self.sets.is_empty() || self.surplus.is_some()
    }

    /// Scans until there are enough keys for a page of up to `max` rows.
    ///
    /// In a large database, the first page ends at its first key. The host reads that page once
    /// only for its declarations, and then starts again, so filling it would double the SCANs.
    pub fn fill(
        &mut self,
        max: usize,
        is_first_page: bool,
        mut scan: impl FnMut(&mut Cursor, usize) -> Result<Vec<Vec<u8>>>,
    ) -> Result {
        // SCAN can return more than it is asked for.
        let wanted = max.div_ceil(2);
        let mut examined_in_all = 0;
        while self.cursor.is_some() && self.keys.len() < wanted {
            if is_first_page && examined_in_all > FULL_SCAN_COUNT && !self.keys.is_empty() {
                break;
            }
            let count = self.count_for(wanted);
            let mut cursor = self.cursor.clone();
            let keys = scan(&mut cursor, count)?;
            self.examined = count;
            self.matched = keys.len();
            // The density can jump, as at the next primary of a cluster. Repeat that SCAN with a lower
            // COUNT, because its surplus keys would be in the tokens of many pages.
            if keys.len() > max && count > MIN_SCAN_COUNT {
                continue;
            }
            examined_in_all += count;
            self.cursor = cursor;
            self.keys.extend(keys);
        }
        Ok(())
    }

    /// The COUNT that would return about `wanted` keys at the density of the last SCAN.
    fn count_for(&self, wanted: usize) -> usize {
        let count = self.examined.saturating_mul(wanted + 1) / (self.matched + 1);
        count.clamp(MIN_SCAN_COUNT, FULL_SCAN_COUNT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATABASE_KEYS: usize = 1_000_000;
    const FULL_SCANS: usize = DATABASE_KEYS / FULL_SCAN_COUNT;

    #[derive(Default)]
    struct Reading {
        scans: usize,
        keys: Vec<usize>,
        /// The most keys in a token.
        max_surplus: usize,
    }

    /// Reads up to `pages` pages from a database whose keys are numbers, in the order of SCAN.
    fn read(matches: impl Fn(&usize) -> bool, max: usize, pages: usize) -> Reading {
        let mut reading = Reading::default();
        let mut position = Position::start();
        let number = |text: &[u8]| serde_json::from_slice::<usize>(text).expect("a number");
        for page in 0..pages {
            let scan = |cursor: &mut Cursor, count| {
                reading.scans += 1;
                let start = number(cursor.as_ref().expect("a cursor").as_bytes());
                let end = DATABASE_KEYS.min(start + count);
                *cursor = (end < DATABASE_KEYS).then(|| end.to_string());
                let keys = (start..end).filter(&matches);
                Ok(keys.map(|key| key.to_string().into()).collect())
            };
            position.fill(max, page == 0, scan).expect("no error");
            let keys = position.keys.drain(..max.min(position.keys.len()));
            reading.keys.extend(keys.map(|key| number(&key)));
            reading.max_surplus = reading.max_surplus.max(position.keys.len());
            if position.is_at_end() {
                break;
            }
        }
        reading
    }

    #[test]
    fn one_row_among_a_million_keys_takes_the_scans_of_one_pass() {
        for max in [1, 100, 5000] {
            let reading = read(|key| *key == 700_000, max, usize::MAX);
            assert_eq!(reading.keys, [700_000]);
            assert!(reading.scans <= FULL_SCANS + 10, "{}", reading.scans);
        }
    }

    #[test]
    fn the_first_page_of_a_sparse_view_ends_at_its_first_key() {
        let reading = read(|key| key % 100_000 == 20_000, 100, 1);
        assert_eq!(reading.keys, [20_000]);
        assert!(reading.scans <= 6, "{}", reading.scans);
    }

    #[test]
    fn a_token_stays_small_where_the_keys_become_dense() {
        let dense = 500_000..510_000;
        for max in [1, 8, 100, 5000] {
            let reading = read(|key| dense.contains(key), max, usize::MAX);
            assert_eq!(reading.keys, Vec::from_iter(dense.clone()));
            assert!(reading.max_surplus <= MIN_SCAN_COUNT.max(max / 2), "{max}");
        }
    }
}
