//! The vectors that the rows of one chunk need.

use std::collections::{BTreeMap, HashSet};

use super::{Embedded, Embedder, Refusal, Service};
use crate::{Batch, Chunk, Clock, ColumnData, Error, Http, Log, Op, Values};

const TIMEOUT_MS: u32 = 60_000;

/// With the default `batch_texts`, the texts of the largest chunk take one round trip.
const IN_FLIGHT: usize = 8;

/// Collects vectors from the target and from the service. Each is in the text form of `real[]`.
pub struct Vectors<'a> {
    embedders: &'a [Embedder],
    chunk: &'a Chunk,
    /// For each embedder and row. `None` for a delete and for a row without text.
    hashes: Vec<Vec<Option<String>>>,
    found: BTreeMap<String, String>,
    refused: HashSet<String>,
}

impl<'a> Vectors<'a> {
    /// Starts without any vector.
    pub fn new(embedders: &'a [Embedder], chunk: &'a Chunk) -> Self {
        let hash = |embedder: &Embedder, row| {
            let text = (chunk.op(row) == Op::Put).then(|| embedder.text(chunk, row))?;
            (!text.is_empty()).then(|| embedder.hash(&text))
        };
        let of_rows = |embedder| (0..chunk.len()).map(|row| hash(embedder, row)).collect();
        Vectors {
            embedders,
            chunk,
            hashes: embedders.iter().map(of_rows).collect(),
            found: BTreeMap::new(),
            refused: HashSet::new(),
        }
    }

    /// The embedder's index, the row and the hash of each vector that is still needed.
    pub fn missing(&self) -> impl Iterator<Item = (usize, usize, &str)> {
        let all = self.hashes.iter().enumerate().flat_map(|(at, hashes)| {
            let hashes = hashes.iter().enumerate();
            hashes.filter_map(move |(row, hash)| Some((at, row, hash.as_deref()?)))
        });
        all.filter(|(.., hash)| !self.found.contains_key(*hash) && !self.refused.contains(*hash))
    }

    /// Adds a stored vector.
    pub fn insert(&mut self, hash: String, vector: String) {
        self.found.insert(hash, vector);
    }

    /// The vector with this hash.
    pub fn get(&self, hash: &str) -> Option<&str> {
        self.found.get(hash).map(String::as_str)
    }

    /// Marks the missing texts that the service is known to reject.
    pub fn refuse(&mut self, is_refused: impl Fn(&str) -> bool) {
        let refused = self.missing().filter(|(.., hash)| is_refused(hash));
        let refused: Vec<_> = refused.map(|(.., hash)| hash.to_owned()).collect();
        self.refused.extend(refused);
    }

    /// Asks the service for the missing vectors, once for each distinct text, and makes dead letters
    /// of the rows whose text it rejects. The vectors received before an error are kept.
    pub fn compute(
        &mut self,
        host: &(impl Http + Clock + Log),
        batch: &mut impl Batch,
    ) -> Result<(), Error> {
        for (at, embedder) in self.embedders.iter().enumerate() {
            let mut rows: BTreeMap<String, Vec<usize>> = BTreeMap::new();
            for (_, row, hash) in self.missing().filter(|(of, ..)| *of == at) {
                rows.entry(hash.to_owned()).or_default().push(row);
            }
            let text = |rows: &Vec<usize>| embedder.text(self.chunk, rows[0]);
            let texts: Vec<_> = rows.values().map(text).collect();
            let service = Service {
                host,
                embedder,
                timeout_ms: TIMEOUT_MS,
                in_flight: IN_FLIGHT,
            };
            let mut results = Vec::new();
            let outcome = service.embed(&texts, &mut results);
            for ((hash, rows), result) in rows.into_iter().zip(results) {
                match result {
                    Embedded::Vector(numbers) => self.insert(hash, literal(&numbers)),
                    Embedded::Refused(refusal) => {
                        self.reject(embedder, &refusal, &rows, batch)?;
                        self.refused.insert(hash);
                    }
                }
            }
            outcome?;
        }
        Ok(())
    }

    fn reject(
        &self,
        embedder: &Embedder,
        refusal: &Refusal,
        rows: &[usize],
        batch: &mut impl Batch,
    ) -> Result<(), Error> {
        let mut positions = rows.iter().map(|row| self.chunk.position(*row));
        positions.try_for_each(|position| refusal.reject(embedder, position, batch))
    }

    /// The hashes of the texts that the service rejects.
    pub fn refused(&self) -> impl Iterator<Item = &String> {
        self.refused.iter()
    }

    /// The chunk with the columns of [`with_columns`](super::with_columns). A row whose text was
    /// rejected becomes a delete with count 2, like a key violation.
    pub fn into_chunk(self) -> Result<Chunk, Error> {
        if self.missing().next().is_some() {
            let message = "embeddings were lost before their rows were written";
            return Err(Error::retryable("embeddings-lost", message));
        }
        let mut parts = self.chunk.parts().clone();
        for hashes in &self.hashes {
            let hashes = hashes.iter().map(Option::as_deref);
            let vectors = hashes.clone().map(|hash| self.get(hash?));
            parts.columns.push(texts(vectors));
            parts.columns.push(texts(hashes.clone()));
            for (row, hash) in hashes.enumerate() {
                if hash.is_some_and(|hash| self.refused.contains(hash)) {
                    parts.counts.resize(parts.ops.len(), 1);
                    (parts.ops[row], parts.counts[row]) = (1, 2);
                }
            }
        }
        Ok(Chunk::new(parts)?)
    }
}

fn literal(numbers: &[f32]) -> String {
    let numbers: Vec<_> = numbers.iter().map(f32::to_string).collect();
    format!("{{{}}}", numbers.join(","))
}

fn texts<'t>(values: impl Iterator<Item = Option<&'t str>> + Clone) -> ColumnData {
    let validity = crate::chunk::bitmap(values.clone().map(|value| value.is_some()));
    let values = Values::texts(values.map(Option::unwrap_or_default));
    ColumnData::new(Some(validity), values)
}
