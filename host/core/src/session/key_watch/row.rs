//! Rows that own their data, so that the key watch can queue them, and hashes that identify their
//! keys.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use crate::decode::Fields;
use crate::duplicates::Key;

/// A hash of a key's text as the server prints it. Keys are compared by text, because a target sees
/// only the text.
pub(super) type KeyId = u128;

#[derive(Clone)]
pub(in crate::session) struct OwnedRow {
    bytes: Vec<u8>,
    /// The range of each value in `bytes`, or `None` for NULL.
    spans: Vec<Option<Range<u32>>>,
}

impl OwnedRow {
    pub(super) fn new<'a>(values: impl Iterator<Item = Option<&'a [u8]>> + Clone) -> Self {
        let mut row = Self {
            bytes: Vec::with_capacity(values.clone().flatten().map(<[u8]>::len).sum()),
            spans: Vec::with_capacity(values.size_hint().0),
        };
        for value in values {
            let span = value.map(|value| row.append(value));
            row.spans.push(span);
        }
        row
    }

    fn append(&mut self, value: &[u8]) -> Range<u32> {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(value);
        start..self.bytes.len() as u32
    }

    pub(super) fn set(&mut self, index: usize, value: &str) {
        self.spans[index] = Some(self.append(value.as_bytes()));
    }

    /// Returns the ordinal of this row as a withheld one. It is derived from the values, so the rows
    /// of one key get distinct idempotency keys, in whichever order a lookup finds them.
    pub(in crate::session) fn withheld_ordinal(&self) -> u32 {
        hash(values(self, self.len())) as u32
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.spans.as_slice())
    }
}

impl Fields for OwnedRow {
    fn len(&self) -> usize {
        self.spans.len()
    }

    fn get(&self, index: usize) -> Option<&[u8]> {
        let span = self.spans.get(index)?.as_ref()?;
        Some(&self.bytes[span.start as usize..span.end as usize])
    }
}

/// Returns the first `count` values of a row.
pub(super) fn values<R: Fields + ?Sized>(
    row: &R,
    count: usize,
) -> impl Iterator<Item = Option<&[u8]>> + Clone {
    (0..count).map(move |at| row.get(at))
}

/// Returns a hash that identifies a list of values.
pub(super) fn hash<'a>(values: impl Iterator<Item = Option<&'a [u8]>>) -> u128 {
    let mut encoded = Vec::with_capacity(64);
    for value in values {
        let length = value.map_or(u64::MAX, |bytes| bytes.len() as u64);
        encoded.extend(length.to_le_bytes());
        encoded.extend_from_slice(value.unwrap_or_default());
    }
    xxh3_128(&encoded)
}

/// The positions of the key columns within a row, in key order.
pub(super) struct KeyColumns(pub(super) Vec<usize>);

impl KeyColumns {
    /// Returns whether `row` has all key columns. The other methods of this type require that it
    /// does.
    pub(super) fn fit(&self, row: &(impl Fields + ?Sized)) -> bool {
        self.0.iter().all(|at| *at < row.len())
    }

    pub(super) fn id(&self, row: &(impl Fields + ?Sized)) -> KeyId {
        hash(self.0.iter().map(|at| row.get(*at)))
    }

    pub(super) fn key(&self, row: &(impl Fields + ?Sized)) -> Key {
        let text = |at: &usize| Some(String::from_utf8_lossy(row.get(*at)?).into_owned());
        self.0.iter().map(text).collect()
    }
}
