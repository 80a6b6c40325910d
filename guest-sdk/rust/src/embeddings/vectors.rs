//! The vectors that the rows of one chunk need.

use std::collections::{BTreeMap, HashSet};

use super::embedder::HASH_DIGITS;
use super::{Embedded, Embedder};
use crate::{Batch, Chunk, ColumnData, Error, Op, Values};

/// Collects the vectors for a chunk's rows, from the target and from the embeddings service. Each
/// vector is held in the text form of `real[]`.
pub struct Vectors {
    chunk: Chunk,
    /// The hash of each text, indexed by embedder and then by row. `None` for a delete and for a
    /// row without text.
    hashes: Vec<Vec<Option<String>>>,
    found: BTreeMap<String, String>,
    refused: HashSet<String>,
}

impl Vectors {
    /// Hashes the texts of `chunk`. All vectors start out as missing.
    pub fn new(embedders: &[Embedder], chunk: Chunk) -> Self {
        let hash = |embedder: &Embedder, row| {
            let text = (chunk.op(row) == Op::Put).then(|| embedder.text(&chunk, row))?;
            (!text.is_empty()).then(|| embedder.hash(&text) + embedder.scope())
        };
        let of_rows = |embedder| (0..chunk.len()).map(|row| hash(embedder, row)).collect();
        Vectors {
            hashes: embedders.iter().map(of_rows).collect(),
            chunk,
            found: BTreeMap::new(),
            refused: HashSet::new(),
        }
    }

    /// Returns the chunk whose rows need the vectors.
    pub fn chunk(&self) -> &Chunk {
        &self.chunk
    }

    /// Returns the hash and the value of each vector that has been collected for a row.
    pub fn of_row(&self, row: usize) -> impl Iterator<Item = (&str, &str)> {
        let hashes = self
            .hashes
            .iter()
            .filter_map(move |hashes| hashes[row].as_deref());
        hashes.filter_map(|hash| Some((hash, self.get(hash)?)))
    }

    /// Returns the embedder index, row index and hash of each vector that is still needed.
    pub fn missing(&self) -> impl Iterator<Item = (usize, usize, &str)> {
        let all = self.hashes.iter().enumerate().flat_map(|(at, hashes)| {
            let hashes = hashes.iter().enumerate();
            hashes.filter_map(move |(row, hash)| Some((at, row, hash.as_deref()?)))
        });
        all.filter(|(.., hash)| !self.found.contains_key(*hash) && !self.refused.contains(*hash))
    }

    /// Records the vector for the text with this hash.
    pub fn insert(&mut self, hash: String, vector: String) {
        self.found.insert(hash, vector);
    }

    /// Returns the vector for the text with this hash, if it has been collected.
    pub fn get(&self, hash: &str) -> Option<&str> {
        self.found.get(hash).map(String::as_str)
    }

    /// Marks missing texts as rejected without asking the service, if `is_refused` returns true for
    /// their hash.
    pub fn refuse(&mut self, is_refused: impl Fn(&str) -> bool) {
        let refused = self.missing().filter(|(.., hash)| is_refused(hash));
        let refused: Vec<_> = refused.map(|(.., hash)| hash.to_owned()).collect();
        self.refused.extend(refused);
    }

    /// Stores the vector of a text, or makes dead letters of its `rows`.
    pub(super) fn record(
        &mut self,
        embedder: &Embedder,
        hash: String,
        result: &Embedded,
        rows: &[usize],
        batch: &mut impl Batch,
    ) -> Result<(), Error> {
        let refusal = match result {
            Embedded::Vector(numbers) => {
                return literal(numbers).map(|vector| self.insert(hash, vector));
            }
            Embedded::Refused(refusal) => refusal,
        };
        self.refused.insert(hash);
        let mut positions = rows.iter().map(|row| self.chunk.position(*row));
        positions.try_for_each(|position| refusal.reject(embedder, position, batch))
    }

    /// Returns the hashes of the texts that the service rejects.
    pub fn refused(&self) -> impl Iterator<Item = &String> {
        self.refused.iter()
    }

    /// Returns the chunk, extended by the vector and hash columns of
    /// [`with_columns`](super::with_columns). A row whose text was rejected becomes a delete with
    /// count 2, which is also how a key violation is represented.
    pub fn into_chunk(self) -> Result<Chunk, Error> {
        if self.missing().next().is_some() {
            let message = "embeddings were lost before their rows were written";
            return Err(Error::retryable("embeddings-lost", message));
        }
        self.to_chunk(|_| true)
    }

    /// Like [`Self::into_chunk`], but only the selected rows get their vectors.
    pub fn to_chunk(&self, is_selected: impl Fn(usize) -> bool) -> Result<Chunk, Error> {
        let mut parts = self.chunk.parts().clone();
        for hashes in &self.hashes {
            let hashes = hashes.iter().enumerate();
            let hashes = hashes.map(|(row, hash)| {
                if is_selected(row) {
                    hash.as_deref()
                } else {
                    None
                }
            });
            let vectors = hashes.clone().map(|hash| self.get(hash?));
            parts.columns.push(texts(vectors));
            parts
                .columns
                .push(texts(hashes.clone().map(|hash| hash?.get(..HASH_DIGITS))));
            for (row, hash) in hashes.enumerate() {
                if hash.is_some_and(|hash| self.refused.contains(hash)) {
                    parts.counts.resize(parts.ops.len(), 1);
                    parts.ops[row] = 1;
                    parts.counts[row] = 2;
                }
            }
        }
        Ok(Chunk::new(parts)?)
    }
}

/// Formats finite numbers as a `real[]` literal. Uses the JSON encoder, which is several times as
/// fast as `Display`.
fn literal(numbers: &[f32]) -> Result<String, Error> {
    let json = serde_json::to_string(numbers)?;
    Ok(["{", json.trim_matches(['[', ']']), "}"].concat())
}

fn texts<'t>(values: impl Iterator<Item = Option<&'t str>> + Clone) -> ColumnData {
    let validity = crate::chunk::bitmap(values.clone().map(|value| value.is_some()));
    let values = Values::texts(values.map(Option::unwrap_or_default));
    ColumnData::new(Some(validity), values)
}
