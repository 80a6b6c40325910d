//! A map from digests to small records, whose memory does not follow its size.
//!
//! Recent changes are in memory. When there are many, they are merged into one sorted, unlinked file,
//! of which memory holds only the first key of each page.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;

use mz_sink_core::dead_letter::index::{Record, Records};

/// The memory for changes, unless the map has more than [`FILE_RATIO`] times as many records.
const BUFFER_BYTES: usize = 1 << 20;

/// Bounds how often a record is rewritten, so that the time to fill a map stays linear.
const FILE_RATIO: usize = 64;

/// A lookup reads this many records.
const PAGE_RECORDS: usize = 32;

/// A scan reads this many pages at a time.
const SCAN_PAGES: usize = 64;

/// A map whose keys are hashes, and whose records have `N` words.
///
/// No method fails. If the file cannot be written, the records stay in memory. A record that cannot be
/// read back counts as absent, so an absent record must be the harmless case.
#[derive(Debug, Default)]
pub struct SpillMap<const N: usize> {
    /// `None` removes a record of the file.
    changes: BTreeMap<u128, Option<[u64; N]>>,
    file: Option<SortedFile<N>>,
    /// The number of changes at which the last merge has failed.
    failed_at: usize,
    len: usize,
}

#[derive(Debug)]
struct SortedFile<const N: usize> {
    file: File,
    first_keys: Vec<u128>,
    len: usize,
}

impl<const N: usize> SpillMap<N> {
    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the map has no record.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the record of `key`.
    pub fn get(&self, key: u128) -> Option<[u64; N]> {
        match self.changes.get(&key) {
            Some(record) => *record,
            None => self.file.as_ref()?.get(key),
        }
    }

    /// Sets the record of `key`, and returns its previous one.
    pub fn insert(&mut self, key: u128, record: [u64; N]) -> Option<[u64; N]> {
        let previous = self.get(key);
        self.len += usize::from(previous.is_none());
        self.change(key, Some(record));
        previous
    }

    /// Removes and returns the record of `key`.
    pub fn remove(&mut self, key: u128) -> Option<[u64; N]> {
        let previous = self.get(key)?;
        self.len -= 1;
        self.change(key, None);
        Some(previous)
    }

    /// Iterates over all records, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (u128, [u64; N])> {
        let mut stored = self.file.iter().flat_map(SortedFile::iter).peekable();
        let mut changes = self.changes.iter().peekable();
        let merged = std::iter::from_fn(move || {
            let changed = changes.peek().map(|(key, _)| **key);
            let is_earlier = |(key, _): &(u128, _)| changed.is_none_or(|changed| *key < changed);
            if let Some((key, record)) = stored.next_if(is_earlier) {
                return Some((key, Some(record)));
            }
            let (key, record) = changes.next()?;
            stored.next_if(|(replaced, _)| replaced == key);
            Some((*key, *record))
        });
        merged.filter_map(|(key, record)| Some((key, record?)))
    }

    /// Keeps the records for which `keeps` returns true. It may also change them.
    pub fn retain(&mut self, mut keeps: impl FnMut(u128, &mut [u64; N]) -> bool) {
        for (key, mut record) in std::mem::take(self).iter() {
            if keeps(key, &mut record) {
                self.insert(key, record);
            }
        }
    }

    fn change(&mut self, key: u128, record: Option<[u64; N]>) {
        self.changes.insert(key, record);
        let fitting = BUFFER_BYTES / SortedFile::<N>::RECORD_BYTES;
        if self.changes.len() < fitting.max(self.len / FILE_RATIO).max(2 * self.failed_at) {
            return;
        }
        match SortedFile::write(self.iter()) {
            Ok(file) => {
                self.file = Some(file);
                self.changes.clear();
            }
            Err(error) => {
                tracing::debug!(%error, "an index stays in memory, because no temporary file can be written");
                self.failed_at = self.changes.len();
            }
        }
    }
}

impl Records for SpillMap<4> {
    fn get(&self, digest: u128) -> Option<Record> {
        self.get(digest)
    }

    fn insert(&mut self, digest: u128, record: Record) {
        self.insert(digest, record);
    }
}

impl<const N: usize> SortedFile<N> {
    const RECORD_BYTES: usize = size_of::<u128>() + N * size_of::<u64>();

    fn write(records: impl Iterator<Item = (u128, [u64; N])>) -> io::Result<Self> {
        let mut out = BufWriter::new(tempfile::tempfile()?);
        let mut first_keys = Vec::new();
        let mut len = 0;
        for (key, record) in records {
            if len % PAGE_RECORDS == 0 {
                first_keys.push(key);
            }
            len += 1;
            out.write_all(&key.to_le_bytes())?;
            out.write_all(record.map(u64::to_le_bytes).as_flattened())?;
        }
        Ok(Self {
            file: out.into_inner()?,
            first_keys,
            len,
        })
    }

    fn get(&self, key: u128) -> Option<[u64; N]> {
        let page = self.first_keys.partition_point(|first| *first <= key);
        let bytes = self.read(page.checked_sub(1)?, 1);
        let mut records = bytes.chunks(Self::RECORD_BYTES);
        let key = key.to_le_bytes();
        let (_, record) = Self::decode(records.find(|record| record.starts_with(&key))?)?;
        Some(record)
    }

    fn iter(&self) -> impl Iterator<Item = (u128, [u64; N])> {
        let pages = (0..self.first_keys.len()).step_by(SCAN_PAGES);
        pages.flat_map(|page| {
            let bytes = self.read(page, SCAN_PAGES);
            Vec::from_iter(bytes.chunks(Self::RECORD_BYTES).filter_map(Self::decode))
        })
    }

    fn read(&self, first_page: usize, pages: usize) -> Vec<u8> {
        let first = first_page * PAGE_RECORDS;
        let count = (pages * PAGE_RECORDS).min(self.len - first);
        let mut bytes = vec![0; count * Self::RECORD_BYTES];
        let offset = (first * Self::RECORD_BYTES) as u64;
        if let Err(error) = self.file.read_exact_at(&mut bytes, offset) {
            tracing::warn!("the temporary file of an index cannot be read: {error}");
            bytes.clear();
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<(u128, [u64; N])> {
        let (key, rest) = bytes.split_first_chunk()?;
        let words = <[[u8; 8]; N]>::try_from(rest.as_chunks().0).ok()?;
        Some((u128::from_le_bytes(*key), words.map(u64::from_le_bytes)))
    }
}

/// Packs a SHA-256 in lower-case hexadecimal, such as an id or a correlation key, into four words.
pub fn pack_hex(hex: &str) -> Option<[u64; 4]> {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if hex.len() != 64 || !hex.bytes().all(is_digit) {
        return None;
    }
    let word = |at: usize| u64::from_str_radix(&hex[at * 16..][..16], 16).unwrap_or_default();
    Some(std::array::from_fn(word))
}

/// Reverses [`pack_hex`].
pub fn unpack_hex([a, b, c, d]: [u64; 4]) -> String {
    format!("{a:016x}{b:016x}{c:016x}{d:016x}")
}

#[cfg(test)]
mod tests {
    use mz_sink_core::dead_letter::index::digest;

    use super::*;

    #[test]
    fn a_map_agrees_with_one_in_memory_and_keeps_few_records_there() {
        // Wide records make the map spill early.
        let mut map = SpillMap::<62>::default();
        let mut model = BTreeMap::new();
        for step in 0..30_000_u64 {
            let key = digest(&(step * step % 9973).to_string());
            if step % 5 == 0 {
                assert_eq!(map.remove(key), model.remove(&key));
            } else {
                assert_eq!(map.insert(key, [step; 62]), model.insert(key, [step; 62]));
            }
            assert!(map.changes.len() < 2048);
        }
        assert!(map.file.is_some());
        assert!(map.iter().eq(model.clone()));

        map.retain(|_, record| record[0] % 2 == 0);
        model.retain(|_, record| record[0] % 2 == 0);
        assert!(map.iter().eq(model.clone()));
        model
            .keys()
            .for_each(|key| assert!(map.remove(*key).is_some()));
        assert!(map.is_empty());
    }

    #[test]
    fn only_a_whole_hash_is_packed() {
        let hex = format!("0{}", "9f".repeat(32).split_off(1));
        assert_eq!(pack_hex(&hex).map(unpack_hex), Some(hex.clone()));
        assert_eq!(pack_hex(&hex.to_uppercase()), None);
        assert_eq!(pack_hex(&hex[1..]), None);
    }
}
