//! Deletes stray documents, which belong to no row: those with the key of a row but another id, and
//! those with an incomplete key. Only another writer can have created them.
//!
//! This runs during a repair, for the keys of the repaired rows, with one search for each part of
//! the batch. If there are more strays than a search returns, the next comparison with the view
//! finds the rest.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::{Place, Unsent};
use mz_sink_guest::{Batch, Chunk, Clock, Error, Http, Level, Log};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::client::Trouble;
use crate::fields::{DELETED_AT, Field, Table};
use crate::lines;
use crate::read_back::of_column;
use crate::requests::{Searched, segment};
use crate::sink::OpenSearch;

/// Bytes of rows that are pulled at once.
const MAX_PULL_BYTES: u32 = 1 << 20;

/// The most conditions in one search. The servers allow 1024.
const MAX_CLAUSES: usize = 900;

/// The most documents that one search returns.
const MAX_HITS: usize = 1000;

/// The key of a row, as its document has it.
struct Key {
    id: String,
    /// The texts of its values, in the order of the key's fields.
    values: Vec<String>,
    /// A query for documents with this key. It may find others, too.
    query: Value,
}

#[derive(Deserialize)]
struct Hit<'a> {
    #[serde(rename = "_index")]
    index: String,
    #[serde(rename = "_id")]
    id: String,
    #[serde(rename = "_seq_no")]
    seq_no: u64,
    #[serde(rename = "_primary_term")]
    primary_term: u64,
    #[serde(rename = "_routing")]
    routing: Option<String>,
    #[serde(borrow, rename = "_source")]
    source: BTreeMap<String, &'a RawValue>,
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Deletes the strays that have the keys of a written batch, or no complete key.
    pub(crate) fn delete_strays<B: Batch>(
        &self,
        batch: &mut B,
        places: &[Option<Place>],
    ) -> Result<(), Unsent> {
        let mut views = Vec::new();
        batch.rewind();
        while let Some(chunk) = batch.next(MAX_PULL_BYTES)? {
            let view = chunk.view();
            let Some(Some(place)) = places.get(view) else {
                continue;
            };
            let table = &self.tables[view];
            let index = self.searched(view, &place.name);
            if !views.contains(&view) {
                views.push(view);
                let refreshed = self.client.refresh(index);
                refreshed.map_err(Trouble::of_idempotent)?;
                self.delete_keyless(table, index)?;
            }
            self.delete_doubles(table, index, &chunk)?;
        }
        Ok(())
    }

    fn delete_doubles(&self, table: &Table, index: &str, chunk: &Chunk) -> Result<(), Error> {
        let keys = (0..chunk.len()).filter_map(|row| key(table, chunk, row));
        let keys: Vec<Key> = keys.collect();
        let fields: Vec<&Field> = table.key_fields().collect();
        for keys in keys.chunks((MAX_CLAUSES / (fields.len() + 1)).max(1)) {
            let ids: Vec<_> = keys.iter().map(|key| key.id.as_str()).collect();
            let queries: Vec<_> = keys.iter().map(|key| &key.query).collect();
            let query = json!({ "bool": {
                "filter": [{ "bool": { "should": queries } }],
                "must_not": [{ "exists": { "field": DELETED_AT } }, { "ids": { "values": ids } }],
            } });
            self.delete(table, index, &query, |hit| {
                let values = values(table, &fields, &hit.source);
                values.is_some_and(|values| keys.iter().any(|key| key.values == values))
            })?;
        }
        Ok(())
    }

    fn delete_keyless(&self, table: &Table, index: &str) -> Result<(), Error> {
        let fields: Vec<&Field> = table.key_fields().collect();
        let searchable = fields.iter().filter(|field| is_searchable(table, field));
        let without = searchable
            .map(|field| json!({ "bool": { "must_not": { "exists": { "field": field.name } } } }));
        let without: Vec<_> = without.collect();
        if without.is_empty() {
            return Ok(());
        }
        let query = json!({ "bool": {
            "filter": [{ "bool": { "should": without } }],
            "must_not": [{ "exists": { "field": DELETED_AT } }],
        } });
        self.delete(table, index, &query, |hit| {
            values(table, &fields, &hit.source).is_none()
        })
    }

    /// Deletes the documents that a query finds, if they are strays and do not change meanwhile.
    fn delete(
        &self,
        table: &Table,
        index: &str,
        query: &Value,
        is_stray: impl Fn(&Hit<'_>) -> bool,
    ) -> Result<(), Error> {
        let names: Vec<_> = table.key_fields().map(|field| &field.name).collect();
        let search = json!({
            "size": MAX_HITS, "query": query, "seq_no_primary_term": true, "_source": names,
        });
        let path = format!("/{}/_search", segment(index));
        let response = self.client.search(&path, &search);
        let response = response.map_err(Trouble::of_idempotent)?;
        let found: Searched<Hit<'_>> = serde_json::from_slice(&response.body)?;
        let strays = found.hits.hits.iter().filter(|hit| is_stray(hit));
        let lines = strays.map(|hit| {
            let mut action = json!({
                "_id": hit.id, "if_seq_no": hit.seq_no, "if_primary_term": hit.primary_term,
            });
            if hit.index != index {
                action["_index"] = json!(hit.index);
            }
            if let Some(routing) = &hit.routing {
                action["routing"] = json!(routing);
            }
            format!("{}\n", json!({ "delete": action }))
        });
        let lines: Vec<_> = lines.collect();
        if lines.is_empty() {
            return Ok(());
        }
        let path = format!("/{}/_bulk", segment(index));
        let deleted = self.client.send("POST", &path, lines.concat().into_bytes());
        let _ = deleted.map_err(Trouble::of_idempotent)?;
        let count = lines.len().to_string();
        let fields = [("view", table.view.as_str()), ("documents", &count)];
        let what = "deleted documents that this sink did not write";
        self.log(Level::Warn, what, &fields);
        Ok(())
    }
}

/// The key that a document has, as texts. `None` if a part is missing.
fn values(
    table: &Table,
    fields: &[&Field],
    source: &BTreeMap<String, &RawValue>,
) -> Option<Vec<String>> {
    let value = |field: &&Field| {
        let stored = source.get(&field.name)?;
        match of_column(table, field, stored) {
            Value::Null => None,
            Value::String(text) => Some(text),
            other => Some(other.to_string()),
        }
    };
    fields.iter().map(value).collect()
}

/// The key of a row. `None` if a part is null, or no search can find it.
fn key(table: &Table, chunk: &Chunk, row: usize) -> Option<Key> {
    let mut scratch = Vec::new();
    let mut id = Vec::new();
    if !table.id.push(chunk, row, &mut scratch, &mut id) {
        return None;
    }
    let fields: Vec<&Field> = table.key_fields().collect();
    let document = lines::fields(&fields, chunk, row)?;
    let source: BTreeMap<String, &RawValue> = serde_json::from_slice(&document).ok()?;
    let terms = fields.iter().filter_map(|field| {
        let value: Value = serde_json::from_str(source.get(&field.name)?.get()).ok()?;
        // The server refuses such terms.
        let is_double = table.mapping["properties"][&field.name]["type"] == "double";
        if value.is_array() || (is_double && value == "NaN") {
            return None;
        }
        Some(json!({ "term": { exact_name(table, field)?: value } }))
    });
    let terms: Vec<_> = terms.collect();
    (!terms.is_empty()).then_some(())?;
    Some(Key {
        id: serde_json::from_slice(&id).ok()?,
        values: values(table, &fields, &source)?,
        query: json!({ "bool": { "filter": terms } }),
    })
}

fn is_searchable(table: &Table, field: &Field) -> bool {
    let definition = &table.mapping["properties"][&field.name];
    let is_stored_only = matches!(
        definition["type"].as_str(),
        Some("object" | "binary" | "flat_object" | "flattened")
    );
    !is_stored_only && definition["index"] != false
}

/// The name under which a field's whole value can be searched.
pub(crate) fn exact_name(table: &Table, field: &Field) -> Option<String> {
    if !is_searchable(table, field) {
        return None;
    }
    let definition = &table.mapping["properties"][&field.name];
    if definition["type"] != "text" {
        return Some(field.name.clone());
    }
    let mut subfields = definition["fields"].as_object()?.iter();
    let (name, _) = subfields.find(|(_, subfield)| subfield["type"] == "keyword")?;
    Some(format!("{}.{name}", field.name))
}
