//! The ledger's page format: an XXH3 checksum, followed by postcard-encoded entries in key order.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::{Version, reduce};

/// A page is sealed once it reaches this size. A merge keeps one page of each run in memory.
const PAGE_BYTES: usize = 64 << 10;

const CHECKSUM_BYTES: usize = 8;

/// A stored page or manifest cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ledger is corrupt")]
pub struct Corrupt;

/// Encodes entries that arrive in key order.
#[derive(Debug)]
pub struct PageWriter {
    seed: u64,
    open: Vec<u8>,
    sealed: Vec<Vec<u8>>,
    entries: u64,
}

impl PageWriter {
    /// Creates a writer. `seed` is the manifest's seed, which seeds the page checksums.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            open: vec![0; CHECKSUM_BYTES],
            sealed: Vec::new(),
            entries: 0,
        }
    }

    /// Appends the entries of a key.
    pub fn push(&mut self, key: &[u8], versions: &[Version]) {
        for version in versions {
            append(&(serde_bytes::Bytes::new(key), version), &mut self.open);
            self.entries += 1;
            if self.open.len() >= PAGE_BYTES {
                self.seal();
            }
        }
    }

    /// Finishes the current page by writing its checksum. Does nothing if the page is empty.
    pub fn seal(&mut self) {
        if self.open.len() > CHECKSUM_BYTES {
            let mut page = std::mem::replace(&mut self.open, vec![0; CHECKSUM_BYTES]);
            let (checksum, entries) = page.split_at_mut(CHECKSUM_BYTES);
            checksum.copy_from_slice(&xxh3_64_with_seed(entries, self.seed).to_le_bytes());
            self.sealed.push(page);
        }
    }

    /// Returns the number of sealed pages that have not been taken yet.
    pub fn sealed(&self) -> usize {
        self.sealed.len()
    }

    /// Takes the sealed pages.
    pub fn take(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.sealed)
    }

    /// Returns the number of entries written so far.
    pub fn entries(&self) -> u64 {
        self.entries
    }
}

pub(super) fn append(value: &impl serde::Serialize, out: &mut Vec<u8>) {
    postcard::to_io(value, out).expect("numbers and byte strings can be written to a vector");
}

/// Decodes one page.
#[derive(Debug, Default)]
pub struct PageReader {
    page: Vec<u8>,
    at: usize,
}

impl PageReader {
    /// Verifies the checksum of `page`, and returns a reader for its entries.
    ///
    /// # Errors
    /// Returns an error if the page is corrupt, or belongs to a ledger with a different seed.
    pub fn new(page: Vec<u8>, seed: u64) -> Result<Self, Corrupt> {
        let (checksum, entries) = page.split_first_chunk().ok_or(Corrupt)?;
        if u64::from_le_bytes(*checksum) != xxh3_64_with_seed(entries, seed) {
            return Err(Corrupt);
        }
        Ok(Self {
            page,
            at: CHECKSUM_BYTES,
        })
    }

    /// Reads the next entry, and replaces `key` with its key. Returns `None` at the end.
    ///
    /// # Errors
    /// Returns an error if the entry cannot be decoded.
    pub fn next(&mut self, key: &mut Vec<u8>) -> Result<Option<Version>, Corrupt> {
        if self.at == self.page.len() {
            return Ok(None);
        }
        let ((read, version), rest): ((&[u8], Version), _) =
            postcard::take_from_bytes(&self.page[self.at..]).map_err(|_| Corrupt)?;
        key.clear();
        key.extend_from_slice(read);
        self.at = self.page.len() - rest.len();
        Ok(Some(version))
    }
}

/// Collects entries in memory, and sorts them into a run.
#[derive(Debug, Default)]
pub struct RunBuilder {
    keys: Vec<u8>,
    /// The collected entries. Each holds the first eight bytes of its key, the key's range in
    /// `keys`, and the version. The eight-byte prefix decides most comparisons without reading
    /// `keys`.
    entries: Vec<(u64, Range<usize>, Version)>,
}

impl RunBuilder {
    /// Adds an entry.
    pub fn push(&mut self, key: &[u8], version: Version) {
        let mut prefix = [0; 8];
        let length = key.len().min(prefix.len());
        prefix[..length].copy_from_slice(&key[..length]);
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.entries
            .push((u64::from_be_bytes(prefix), start..self.keys.len(), version));
    }

    /// Returns the memory that the collected entries use, in bytes.
    pub fn bytes(&self) -> usize {
        self.keys.len() + size_of_val(self.entries.as_slice())
    }

    /// Encodes the entries as one run, and empties the builder.
    pub fn finish(&mut self, seed: u64) -> PageWriter {
        let key = |range: &Range<usize>| &self.keys[range.clone()];
        self.entries
            .sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| key(&a.1).cmp(key(&b.1))));
        let mut pages = PageWriter::new(seed);
        let mut versions = Vec::new();
        for group in self
            .entries
            .chunk_by(|a, b| a.0 == b.0 && key(&a.1) == key(&b.1))
        {
            versions.clear();
            versions.extend(group.iter().map(|entry| entry.2));
            reduce(&mut versions, None);
            pages.push(key(&group[0].1), &versions);
        }
        pages.seal();
        self.keys.clear();
        self.entries.clear();
        pages
    }
}
