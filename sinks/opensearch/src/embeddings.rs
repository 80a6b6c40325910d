//! Adds embeddings to rows, and reuses those that documents have already.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::{self, Place, Unsent};
use mz_sink_guest::embeddings::{Element, Embedder, VectorStore, Vectors, embed_batch};
use mz_sink_guest::requests::RequestLoop;
use mz_sink_guest::wording::mismatch;
use mz_sink_guest::{Batch, Clock, Error, Exchange, Http, Log};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::client::{Client, Trouble};
use crate::config::{Config, RefusedRows, invalid};
use crate::fields::Field;
use crate::lines;
use crate::requests::segment;
use crate::sending::Sending;
use crate::sink::OpenSearch;

/// How many indices of failed snapshots are kept for their embeddings.
const MAX_KEPT: usize = 2;

/// Concurrent requests to the embeddings service. This leaves one of the default
/// `limits.http_in_flight` free for lookups and writes.
const IN_FLIGHT: usize = 15;

#[derive(Deserialize)]
struct Found<'a> {
    #[serde(borrow)]
    docs: Vec<Document<'a>>,
}

#[derive(Deserialize)]
struct Document<'a> {
    #[serde(borrow, default, rename = "_source")]
    source: BTreeMap<String, &'a RawValue>,
}

/// Adds the mapping of each transform's vector to `config.fields`, unless the operator has set one.
pub(crate) fn add_vector_fields<H: Http + Clock + Log>(
    client: &Client<H>,
    config: &mut Config,
) -> Result<(), Error> {
    for transform in &config.transforms {
        if transform.element != Element::F32 {
            return Err(invalid("`transforms.element` must be `f32`")
                .advise("set the server's quantization in `fields`"));
        }
        if !config.fields.contains_key(&transform.attribute) {
            let field = vector_field(client, config, transform.dimensions)?;
            let field = serde_json::from_value(field)?;
            config.fields.insert(transform.attribute.clone(), field);
        }
    }
    Ok(())
}

/// The default mapping of a vector, which differs between the products.
fn vector_field<H: Http>(client: &Client<H>, config: &Config, size: u32) -> Result<Value, Error> {
    // Unlike `GET /`, this needs no further privilege. Any status will do.
    let path = format!("/{}/_alias", segment(&config.control_index()));
    let exchange = client.start("GET", &path, Vec::new());
    let response = exchange.map_err(Trouble::of_idempotent)?.wait();
    let response = response.map_err(|error| crate::client::unanswered(error).of_idempotent())?;
    let response = match response.status {
        408 | 429 | 500.. => response.success()?.into_inner(),
        _ => response,
    };
    Ok(match response.header("x-elastic-product") {
        Some(_) => json!({ "type": "dense_vector", "dims": size }),
        None => json!({
            "type": "knn_vector", "dimension": size,
            "method": { "name": "hnsw", "engine": "lucene", "space_type": "cosinesimil" },
        }),
    })
}

/// Finds vectors in the indices, and writes rows with theirs.
struct Indices<'a, 's, H: Http> {
    sink: &'a OpenSearch<H>,
    sending: &'a mut Sending<'s, H>,
    places: &'a [Option<Place>],
    is_repair: bool,
}

impl<H: Http + Clock + Log> VectorStore for Indices<'_, '_, H> {
    type Error = Unsent;

    fn look_up(&mut self, vectors: &mut Vectors) -> Result<(), Error> {
        let sink = self.sink;
        let view = vectors.chunk().view();
        let active = sink.control.incarnations().active.swap_remove(view);
        let is_snapshot = self.places[view].as_ref().is_some_and(|place| place.is_new);
        let failed = is_snapshot
            .then(|| sink.failed[view].iter())
            .into_iter()
            .flatten();
        for index in active.iter().chain(failed) {
            for (index, rows) in sink.lookups(index, vectors) {
                sink.reuse(index, &rows, vectors, self.is_repair)?;
            }
        }
        Ok(())
    }

    fn check_not_fenced(&mut self) -> Result<(), Error> {
        let check = || self.sink.check_not_fenced();
        convergent::retry(self.sink.client.host(), Error::transient, check)
    }

    fn store(
        &mut self,
        vectors: &Vectors,
        rows: Vec<u32>,
        batch: &mut impl Batch,
    ) -> Result<(), Unsent> {
        if self.sink.config.refused_rows == RefusedRows::Stop && vectors.refused().next().is_some()
        {
            let message = "the embeddings service rejected the text of a row";
            return Err(Error::permanent("row-refused", message)
                .advise("`mz-wasm-sink dlq show` prints its message")
                .into());
        }
        let chunk = vectors.to_chunk(|row| rows.binary_search(&(row as u32)).is_ok())?;
        self.sending.push(chunk, rows, batch)
    }

    fn settle(&mut self, batch: &mut impl Batch) -> Result<(), Unsent> {
        self.sending.drain(batch)
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Sends the rows of a batch with their vectors.
    pub(crate) fn send_embedded(
        &self,
        sending: &mut Sending<'_, H>,
        places: &[Option<Place>],
        batch: &mut impl Batch,
    ) -> Result<(), Unsent> {
        let mut indices = Indices {
            sink: self,
            sending,
            places,
            is_repair: batch.info().is_repair(),
        };
        let embedders = Vec::from_iter(self.tables.iter().map(|table| &*table.embedders));
        let host = self.client.host();
        embed_batch(host, &embedders, IN_FLIGHT, batch, &mut indices)
    }

    /// The rows that lack vectors, by the index that may have their documents: `index`, or one of its partitions.
    fn lookups<'a>(
        &'a self,
        index: &'a str,
        vectors: &Vectors,
    ) -> BTreeMap<&'a str, BTreeSet<usize>> {
        let chunk = vectors.chunk();
        let partitions = self.document.partitions(index);
        let route = self.tables[chunk.view()].route.as_ref();
        let mut rows = BTreeMap::<_, BTreeSet<_>>::new();
        for (_, row, _) in vectors.missing() {
            let partition = route.and_then(|route| partitions.get(&route.alias(chunk, row).ok()?));
            let index = partition.map_or(index, String::as_str);
            rows.entry(index).or_default().insert(row);
        }
        rows
    }

    /// Adds the missing vectors that the documents of `rows` have in an index. Whoever has edited a stored text may
    /// have edited its vector too, so a repair compares the text itself and not only its hash.
    fn reuse(
        &self,
        index: &str,
        rows: &BTreeSet<usize>,
        vectors: &mut Vectors,
        is_repair: bool,
    ) -> Result<(), Error> {
        let chunk = vectors.chunk();
        let table = &self.tables[chunk.view()];
        let fields = table.embedding_fields();
        let sources = table.embedders.iter().flat_map(Embedder::source_columns);
        let sources = if is_repair {
            BTreeSet::from_iter(sources)
        } else {
            BTreeSet::new()
        };
        let is_source = |field: &&Field| sources.contains(&field.column);
        let texts = Vec::from_iter(table.fields.iter().filter(is_source));
        let names = fields.iter().flatten().chain(texts.iter().copied());
        let names = json!(Vec::from_iter(names.map(|field| &field.name)));
        let mut documents = Vec::new();
        let mut right_texts = Vec::new();
        for &row in rows {
            let mut scratch = Vec::new();
            let mut document = br#"{"_id":"#.to_vec();
            let mut has_key = table.id.push(chunk, row, &mut scratch, &mut document);
            if let Some(routing) = &table.routing {
                document.extend_from_slice(br#","routing":"#);
                has_key &= routing.push(chunk, row, &mut scratch, &mut document);
            }
            document.extend(format!(r#","_source":{names}}}"#).bytes());
            // A row with a null in its key has no document.
            if has_key {
                let document = serde_json::from_slice::<Value>(&document);
                documents.push(document.map_err(|_| mismatch(&table.view))?);
                let right = lines::fields(&texts, chunk, row).unwrap_or_default();
                right_texts.push(serde_json::from_slice::<Value>(&right).unwrap_or_default());
            }
        }
        if documents.is_empty() {
            return Ok(());
        }
        let path = format!("/{}/_mget", segment(index));
        let body = json!({ "docs": documents });
        let ask = || self.client.ask("POST", &path, &body);
        let response = match convergent::retry(self.client.host(), Trouble::transient, ask) {
            Err(Trouble::Refused(refusal)) if refusal.is_missing() => return Ok(()),
            response => response.map_err(Trouble::of_idempotent)?,
        };
        let found: Found<'_> = serde_json::from_slice(&response.body)?;
        for (Document { source }, right) in found.docs.iter().zip(right_texts) {
            let stored = |name: &str| serde_json::from_str::<Value>(source.get(name)?.get()).ok();
            let differs =
                |field: &&Field| stored(&field.name).unwrap_or_default() != right[&field.name];
            if texts.iter().any(differs) {
                continue;
            }
            for ([vector, hash], embedder) in fields.iter().zip(&table.embedders) {
                let literal =
                    |raw: &&RawValue| array_literal(raw.get(), embedder.settings.dimensions);
                let vector = source.get(&vector.name).and_then(literal);
                if let (Some(Value::String(hash)), Some(vector)) = (stored(&hash.name), vector) {
                    vectors.insert(hash + embedder.scope(), vector);
                }
            }
        }
        Ok(())
    }

    /// Keeps the largest indices of failed snapshots for their embeddings, and returns the others.
    pub(crate) fn keep_failed(&mut self, view: usize, abandoned: Vec<String>) -> Vec<String> {
        let mut failed = std::mem::take(&mut self.failed[view]);
        failed.retain(|index| !abandoned.contains(index));
        failed.extend(abandoned);
        failed.sort_by_cached_key(|index| Reverse(self.client.count_all(index).unwrap_or(0)));
        let others = failed.split_off(failed.len().min(MAX_KEPT));
        self.failed[view] = failed;
        others
    }
}

/// A JSON array of numbers in the text form of `real[]`; `None` if it has another length.
fn array_literal(json: &str, dimensions: u32) -> Option<String> {
    let numbers = json.strip_prefix('[')?.strip_suffix(']')?;
    let numbers: String = numbers.split_whitespace().collect();
    (numbers.split_terminator(',').count() == dimensions as usize).then(|| format!("{{{numbers}}}"))
}
