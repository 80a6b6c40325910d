//! Reuses the embeddings that are stored already: in place with a patch, or by looking them up.

use std::collections::{HashMap, HashSet, VecDeque};

use mz_sink_guest::convergent::{Parts, Unsent};
use mz_sink_guest::throttle::Round;
use mz_sink_guest::{Batch, Clock, Error, Http, Log};
use serde::Deserialize;
use serde_json::{Value, json};

use super::flight::Job;
use super::pipeline::{Part, Step};
use super::writes::Writes;
use crate::client::{Querying, Trouble, Written};
use crate::encode;
use crate::transform::SOURCE_HASH;
use crate::vector;

/// The encoded size of the vectors that one query returns.
const QUERY_BYTES: usize = 2 << 20;

/// As JSON numbers, vectors are about this many times as large.
const JSON_FACTOR: usize = 3;

/// turbopuffer runs 16 queries of a namespace at once, and readers need most of them.
const MAX_QUERIES_PER_NAMESPACE: usize = 4;

#[derive(Deserialize)]
struct Page {
    rows: Vec<Value>,
}

/// The search for documents that have the ids and source hashes of a part's rows.
pub(super) struct Lookup<'a> {
    /// Its `made` has the vectors that were found.
    part: Part<'a>,
    /// The namespaces to search. The first is being searched.
    sources: VecDeque<String>,
    /// The rows that the first source has not been asked for.
    unsearched: Vec<u32>,
    /// The rows of the query in flight, with their source hashes.
    searching: Vec<(u32, Option<String>)>,
}

/// A lookup with a query in flight.
pub(super) struct PendingLookup<'a, E> {
    lookup: Lookup<'a>,
    round: Round,
    query: Querying<E>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(part: Part<'a>, sources: &[String]) -> Self {
        Self {
            unsearched: part.rows.clone(),
            part,
            sources: sources.iter().cloned().collect(),
            searching: Vec::new(),
        }
    }

    fn attributes(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let transforms = self.part.table.transforms.iter();
        transforms.map(|transform| transform.settings.attribute.as_str())
    }

    fn query(&self) -> Result<Vec<u8>, Error> {
        let (table, chunk) = (self.part.table, &self.part.input.chunk);
        let rows = self.searching.iter();
        let ids = rows.map(|(row, _)| encode::id(table, chunk, *row as usize));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        let hashes = Vec::from_iter(self.searching.iter().map(|(_, hash)| hash));
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["And", [["id", "In", ids], [SOURCE_HASH, "In", hashes]]],
            "limit": self.searching.len(),
            "include_attributes": Vec::from_iter(self.attributes().chain([SOURCE_HASH])),
        });
        Ok(query.to_string().into_bytes())
    }

    fn record(&mut self, page: &Page) {
        let documents = page.rows.iter();
        let by_hash: HashMap<_, _> = documents.map(|it| (it[SOURCE_HASH].as_str(), it)).collect();
        for (row, hash) in std::mem::take(&mut self.searching) {
            let Some(document) = by_hash.get(&hash.as_deref()) else {
                continue;
            };
            let vectors = self.attributes().map(|name| {
                let numbers = Vec::<f32>::deserialize(&document[name]).ok()?;
                Some(Some(vector::encoded(&numbers)))
            });
            if let Some(vectors) = vectors.collect() {
                self.part.made.insert(row, vectors);
            }
        }
    }

    fn missing(&self) -> Vec<u32> {
        let rows = self.part.rows.iter().copied();
        rows.filter(|row| !self.part.made.contains_key(row))
            .collect()
    }
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Starts the next query of a lookup, or passes its rows on if it is complete.
    pub(super) fn start_lookup(&mut self, mut lookup: Lookup<'a>) -> Result<(), Unsent> {
        if lookup.sources.is_empty() || lookup.unsearched.is_empty() {
            let (missing, mut part) = (lookup.missing(), lookup.part);
            self.embed_later(part.with_rows(missing));
            part.rows.retain(|row| part.made.contains_key(row));
            self.queues.writable.push_back(part);
            return Ok(());
        }
        let (table, chunk) = (lookup.part.table, &lookup.part.input.chunk);
        let count = (QUERY_BYTES / table.least_bytes()).clamp(1, lookup.unsearched.len());
        let hashed = |row: u32| (row, encode::source_hash(table, chunk, row as usize));
        lookup.searching = lookup.unsearched.drain(..count).map(hashed).collect();
        while !self.has_room_for_query(&lookup.sources[0])
            && let Some(oldest) = self.lookups.pop()
        {
            self.receive_lookup(oldest)?;
        }
        let round = self.client.admit();
        let query = (self.client).start_query_by_key(&lookup.sources[0], lookup.query()?);
        // The part keeps the vectors of all its queries until it is written.
        let bytes = (lookup.part.rows.len() + count * JSON_FACTOR) * table.least_bytes();
        self.lookups.push(
            PendingLookup {
                lookup,
                round,
                query,
            },
            bytes,
        );
        Ok(())
    }

    fn has_room_for_query(&self, namespace: &str) -> bool {
        let same = self
            .lookups
            .iter()
            .filter(|pending| pending.lookup.sources[0] == namespace);
        same.count() < MAX_QUERIES_PER_NAMESPACE
            && !self.lookups.is_full(self.client.throttle.limit())
    }

    pub(super) fn receive_lookup(
        &mut self,
        pending: PendingLookup<'a, H::Exchange>,
    ) -> Result<(), Unsent> {
        let PendingLookup {
            mut lookup,
            round,
            query,
        } = pending;
        let page = query.wait::<Page>();
        match page.as_ref().err().and_then(Trouble::passing) {
            Some(failure) if self.client.back_off(round, failure) => {
                lookup
                    .unsearched
                    .splice(..0, lookup.searching.drain(..).map(|(row, _)| row));
                self.queues.steps.push_back(Step::Lookup(lookup));
                return Ok(());
            }
            Some(_) => {}
            None => self.client.throttle.succeeded(),
        }
        match page {
            Ok(page) => lookup.record(&page),
            // It was deleted, or written with other settings.
            Err(Trouble::NoNamespace(_) | Trouble::BadRequest(_)) => lookup.unsearched.clear(),
            Err(trouble) => return Err(trouble.of_idempotent().into()),
        }
        if lookup.unsearched.is_empty() {
            lookup.sources.pop_front();
            lookup.unsearched = lookup.missing();
        }
        self.queues.steps.push_back(Step::Lookup(lookup));
        Ok(())
    }

    /// Starts to patch the documents that keep their vectors.
    pub(super) fn start_patch<B: Batch>(
        &mut self,
        part: Part<'a>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let body = self.patch_body(&part, &part.rows)?;
        let bytes = body.len();
        if bytes <= self.limits.bytes {
            self.submit(Job::Patch(part), body, batch)?;
        } else if let [row] = part.rows[..] {
            self.too_large(part.table, &part.input, row, bytes, batch)?;
        } else {
            for half in part.rows.chunks(part.rows.len().div_ceil(2)) {
                let half = part.with_rows(half.to_vec());
                self.queues.steps.push_back(Step::Patch(half));
            }
        }
        Ok(())
    }

    pub(super) fn patch_body(&self, part: &Part<'_>, rows: &[u32]) -> Result<Vec<u8>, Error> {
        let body = encode::patch(part.table, &part.input.chunk, rows, self.stamp)?;
        Ok(self.schemas.adapt(part.table, &part.input.place.name, body))
    }

    /// Passes on the rows that the patch skipped. A rejected patch is bisected.
    pub(super) fn receive_patch<B: Batch>(
        &mut self,
        part: &Part<'a>,
        response: Result<Written, Trouble>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let (table, chunk, place) = (part.table, &part.input.chunk, &part.input.place);
        let (mut parts, mut first) = (Parts::new(&part.rows, usize::MAX), Some(response));
        let (mut skipped, mut is_probed) = (Vec::new(), false);
        let mut repeated = None;
        while let Some(rows) = repeated.take().or_else(|| parts.next()) {
            let body = match first {
                Some(Ok(_)) => Vec::new(),
                _ => self.patch_body(part, rows)?,
            };
            let written = self.client.retrying(|| {
                first.take().unwrap_or_else(|| {
                    (self.client.start_write_of_rows(&place.name, body.clone()))?.wait()
                })
            });
            let written = match written {
                Ok(written) => written,
                // A row that cannot be patched is upserted, which rejects it if necessary.
                Err(Trouble::RowsRejected(..)) => {
                    if !std::mem::replace(&mut is_probed, true)
                        && self.probe(table, chunk.view(), place)?
                    {
                        repeated = Some(rows);
                    } else {
                        skipped.extend(parts.halve(rows).err());
                    }
                    continue;
                }
                Err(trouble) => return Err(self.explain(trouble, table, chunk.view(), place)),
            };
            let ids = written.patched_ids().iter().map(Value::to_string);
            let patched: HashSet<String> = ids.collect();
            for &row in rows {
                if patched.contains(&encode::id(table, chunk, row as usize)?.to_string()) {
                    batch.acknowledge(chunk.position(row as usize), 1);
                } else {
                    skipped.push(row);
                }
            }
        }
        self.embed_later(part.with_rows(skipped));
        Ok(())
    }

    fn embed_later(&mut self, part: Part<'a>) {
        if !part.rows.is_empty() {
            self.queues.steps.push_back(Step::Embed(part));
        }
    }
}
