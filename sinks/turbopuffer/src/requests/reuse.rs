//! Reuses the embeddings that are stored already: in place with a patch, or by looking them up.

use std::collections::{HashMap, HashSet, VecDeque};

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::embeddings::Embedder;
use mz_sink_guest::requests::{InFlight, RequestLoop, Requests};
use mz_sink_guest::{Batch, Clock, Error, Http, Log};
use serde::Deserialize;
use serde_json::{Value, json};

use super::flight::Job;
use super::pipeline::{Part, Queues, Step};
use super::writes::{Content, Writes};
use crate::client::{Client, Found, Pending, Trouble, Written};
use crate::encode;
use crate::schema::Attribute;
use crate::transform::SOURCE_HASH;
use crate::vector;

/// The encoded size of the vectors that one query returns.
const QUERY_BYTES: usize = 2 << 20;

/// As JSON numbers, vectors are about this many times as large.
const JSON_FACTOR: usize = 3;

/// turbopuffer runs 16 queries of a namespace at once, and readers need most of them.
const MAX_QUERIES_PER_NAMESPACE: usize = 4;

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
    /// The attributes that must equal the row's too. Whoever has edited a stored text may have edited its
    /// vector, so a repair compares the text itself and not only its hash.
    texts: Vec<&'a Attribute>,
}

/// The queries of lookups.
pub(super) struct Lookups<'a, H: Http> {
    client: &'a Client<H>,
    requests: Requests<'a, H, Lookup<'a>, Pending<H::Exchange>>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(part: Part<'a>, sources: &[String], is_repair: bool) -> Self {
        let columns = part
            .table
            .transforms
            .iter()
            .flat_map(Embedder::source_columns);
        let columns = if is_repair {
            Vec::from_iter(columns)
        } else {
            Vec::new()
        };
        // turbopuffer returns other types in another notation.
        let is_text = |attribute: &&Attribute| {
            columns.contains(&attribute.column) && attribute.encoding.is_string()
        };
        Self {
            texts: part.table.attributes.iter().filter(is_text).collect(),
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

    fn query(&self) -> Result<Value, Error> {
        let table = self.part.table;
        let chunk = &self.part.input.chunk;
        let rows = self.searching.iter();
        let ids = rows.map(|(row, _)| encode::id(table, chunk, *row as usize));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        let hashes = Vec::from_iter(self.searching.iter().map(|(_, hash)| hash));
        let texts = self.texts.iter().map(|text| text.name.as_str());
        Ok(json!({
            "rank_by": ["id", "asc"],
            "filters": ["And", [["id", "In", ids], [SOURCE_HASH, "In", hashes]]],
            "limit": self.searching.len(),
            "include_attributes": Vec::from_iter(self.attributes().chain([SOURCE_HASH]).chain(texts)),
        }))
    }

    fn record(&mut self, documents: &[Value]) {
        let mut by_hash = HashMap::<_, Vec<_>>::new();
        for document in documents {
            by_hash
                .entry(document[SOURCE_HASH].as_str())
                .or_default()
                .push(document);
        }
        for (row, hash) in std::mem::take(&mut self.searching) {
            let has_right_texts = |document: &&&Value| {
                self.texts.iter().all(|text| {
                    let stored = &document[&text.name];
                    let right = encode::value(text, &self.part.input.chunk, row);
                    // An empty text is omitted if turbopuffer embeds it.
                    *stored == right || (stored.is_null() && right == "")
                })
            };
            let mut documents = by_hash.get(&hash.as_deref()).into_iter().flatten();
            let Some(document) = documents.find(has_right_texts) else {
                continue;
            };
            let vectors = self
                .part
                .table
                .transforms
                .iter()
                .map(|Embedder { settings, .. }| {
                    let numbers = Vec::<f32>::deserialize(&document[&settings.attribute]).ok()?;
                    (numbers.len() == settings.dimensions as usize)
                        .then(|| Some(vector::encoded(&numbers)))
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

impl<'a, H: Http + Clock + Log> Lookups<'a, H> {
    pub(super) fn new(client: &'a Client<H>, max_bytes: usize) -> Self {
        let requests = client.requests(max_bytes);
        Self { client, requests }
    }
}

impl<'a, H: Http + Clock + Log> RequestLoop<'a, H, Queues<'a>> for Lookups<'a, H> {
    type Job = Lookup<'a>;
    type Pending = Pending<H::Exchange>;
    type Error = Error;

    fn requests(&mut self) -> &mut Requests<'a, H, Lookup<'a>, Self::Pending> {
        &mut self.requests
    }

    fn next_job(&mut self, _: &mut Queues<'a>) -> Result<Option<Lookup<'a>>, Error> {
        let namespace = self.requests.waiting.front().map(|next| &next.sources[0]);
        let in_flight = self.requests.in_flight.iter();
        let same = in_flight.filter(|query| Some(&query.job.sources[0]) == namespace);
        let has_room = same.count() < MAX_QUERIES_PER_NAMESPACE;
        Ok(has_room.then(|| self.requests.pop_ready()).flatten())
    }

    fn start(&mut self, lookup: &mut Lookup<'a>) -> Result<Option<(Self::Pending, usize)>, Error> {
        let query = self
            .client
            .query_by_key(&lookup.sources[0], &lookup.query()?);
        // The part keeps the vectors of all its queries until it is written.
        let vectors = lookup.part.rows.len() + lookup.searching.len() * JSON_FACTOR;
        Ok(Some((query, vectors * lookup.part.table.least_bytes())))
    }

    fn receive(
        &mut self,
        query: InFlight<Lookup<'a>, Self::Pending>,
        queues: &mut Queues<'a>,
    ) -> Result<(), Error> {
        let mut lookup = query.job;
        let page = query.pending.parse::<Found<Vec<Value>>>();
        if let Some(failure) = page.as_ref().err().and_then(Trouble::passing) {
            return self.requests.retry(lookup, query.round, failure);
        }
        self.requests.throttle.succeeded();
        match page {
            Ok(page) => lookup.record(&page.rows),
            // The source namespace was deleted, or written with other settings.
            Err(Trouble::NoNamespace(_) | Trouble::BadRequest(_)) => lookup.unsearched.clear(),
            Err(trouble) => return Err(trouble.of_idempotent()),
        }
        if lookup.unsearched.is_empty() {
            lookup.sources.pop_front();
            lookup.unsearched = lookup.missing();
        }
        queues.steps.push_back(Step::Lookup(lookup));
        Ok(())
    }
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Starts the next query of a lookup, or passes its rows on if it is complete.
    pub(super) fn start_lookup(&mut self, mut lookup: Lookup<'a>) -> Result<(), Error> {
        if lookup.sources.is_empty() || lookup.unsearched.is_empty() {
            let missing = lookup.missing();
            let mut part = lookup.part;
            self.embed_later(part.with_rows(missing));
            part.rows.retain(|row| part.made.contains_key(row));
            self.queues.writable.push_back(part);
            return Ok(());
        }
        let table = lookup.part.table;
        let chunk = &lookup.part.input.chunk;
        let count = (QUERY_BYTES / table.least_bytes()).clamp(1, lookup.unsearched.len());
        let hashed = |row: u32| (row, encode::source_hash(table, chunk, row as usize));
        lookup.searching = lookup.unsearched.drain(..count).map(hashed).collect();
        self.lookups.submit(lookup, &mut self.queues)
    }

    /// Passes on the rows that the patch skipped. A rejected patch is bisected.
    pub(super) fn receive_patch<B: Batch>(
        &mut self,
        mut job: Job<'a>,
        response: Result<Written, Trouble>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let table = job.write.table;
        let input = job.write.input.clone();
        let chunk = &input.chunk;
        let place = &input.place;
        let count = job.rows.len();
        let patched: HashSet<String> = match response {
            Ok(written) => written.patched_ids.iter().map(Value::to_string).collect(),
            Err(Trouble::RowsRejected(..)) => {
                let is_first = matches!(job.write.content, Content::Patch { is_probed: false });
                job.write.content = Content::Patch { is_probed: true };
                if is_first && self.probe(chunk.view(), place)? {
                    self.requests.waiting.push_front(job);
                    return Ok(());
                } else if count > 1 {
                    self.requests.split(job, count / 2);
                    return Ok(());
                }
                // A row that cannot be patched is upserted, which rejects it if necessary.
                HashSet::new()
            }
            Err(trouble) => return Err(self.explain(trouble, chunk.view(), place)),
        };
        let mut rows = Vec::new();
        for row in job.rows {
            if patched.contains(&encode::id(table, chunk, row as usize)?.to_string()) {
                batch.acknowledge(chunk.position(row as usize), 1);
            } else {
                rows.push(row);
            }
        }
        self.embed_later(Part::new(table, &input, rows));
        Ok(())
    }

    fn embed_later(&mut self, part: Part<'a>) {
        if !part.rows.is_empty() {
            self.queues.steps.push_back(Step::Embed(part));
        }
    }
}
