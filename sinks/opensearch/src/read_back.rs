//! Reads the documents of a view back as rows, so that they can be compared with the view.
//!
//! Documents are read through the readers' alias, so that a broken alias is detected too, such as
//! one that has lost its filter. All pages come from one point in time (PIT), which both servers
//! support under different paths and names.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mz_sink_guest::json::{PlainText, exact};
use mz_sink_guest::mistyped;
use mz_sink_guest::nested::{self, Node};
use mz_sink_guest::text::Type;
use mz_sink_guest::{Clock, ColumnType, Error, Http, KeyLookup, Log, Page, ReadBack, Response};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use crate::client::{Refusal, Trouble, of_all_shards};
use crate::fields::{Elements, Encoding, Field, Table};
use crate::requests::{Searched, existing, parsed, segment};
use crate::sink::OpenSearch;
use crate::source::{SourceFilter, plain_json, plain_number};

/// The maximum number of documents that a search returns at once, unless a setting changes it.
const MAX_PAGE: u32 = 10_000;

/// How long a point in time is kept after each page.
const KEEP_ALIVE: &str = "5m";

/// How often to poll an alias that is not yet at the active index, and the pause between polls. A
/// worker that has just committed a snapshot is about to move it.
const MAX_LOOKS: usize = 10;
const PAUSE_MS: u32 = 200;

/// Which server this is. The two differ here only in their point-in-time APIs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Product {
    OpenSearch,
    Elasticsearch,
}

/// Where the next page begins.
#[derive(Clone, Serialize, Deserialize)]
struct Position {
    product: Product,
    pit: String,
    /// What the documents are sorted by.
    sort: String,
    /// The sort values of the last document.
    after: Vec<Value>,
    /// The only document id to read.
    id: Option<String>,
}

#[derive(Deserialize)]
struct Hit<'a> {
    #[serde(borrow, rename = "_source")]
    source: BTreeMap<String, &'a RawValue>,
    #[serde(default)]
    sort: Vec<Value>,
}

#[derive(Default, Serialize)]
struct Row<'t> {
    /// Makes the row differ without changing its key. The host requires it to be the first member.
    #[serde(rename = "mz:extra", skip_serializing_if = "Vec::is_empty")]
    mistyped_keys: Vec<String>,
    #[serde(flatten)]
    members: BTreeMap<&'t str, Box<RawValue>>,
}

impl<H: Http + Clock + Log> ReadBack for OpenSearch<H> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page, Error> {
        if view >= self.tables.len() {
            let message = format!("there is no view {view}");
            return Err(Error::permanent("no-view", message));
        }
        let limit = max.clamp(1, MAX_PAGE);
        // The host takes the columns to compare from the first page.
        let mut source = SourceFilter::default();
        let lookup = KeyLookup::parse(after);
        let after = if lookup.is_some() { None } else { after };
        let begun = match after {
            Some(after) => Some(serde_json::from_slice(after)?),
            None => {
                self.wait_for_readers(view)?;
                source = self.source_filter(view)?;
                if let Some(checkpoint) = self.control.text().map(String::from) {
                    self.use_own_keys(&checkpoint);
                }
                let begun = existing(self.begin(&self.aliases[view]));
                let table = &self.tables[view];
                let name = |column: usize| table.columns[column].name.as_str();
                let id = lookup.and_then(|lookup| table.id.id_of(&lookup, name));
                let begun = begun.map_err(Trouble::of_idempotent)?;
                begun.map(|position| Position { id, ..position })
            }
        };
        let Some(position): Option<Position> = begun else {
            // Readers have no alias: the view was never loaded, or somebody has deleted its index.
            return Ok(Page {
                rows: "[]".into(),
                next: None,
            });
        };
        let (response, position) = self.page(position.clone(), limit).map_err(|trouble| {
            // A retry of the first page opens another point in time.
            if after.is_none() {
                self.end(&position);
            }
            trouble.of_idempotent()
        })?;
        let found: Searched<Hit<'_>> = serde_json::from_slice(&response.body)?;
        let hits = found.hits.hits;
        let last = if hits.len() >= limit as usize {
            hits.last()
        } else {
            None
        };
        let next = last.map(|last| Position {
            pit: found.pit_id.clone().unwrap_or(position.pit.clone()),
            after: last.sort.clone(),
            ..position.clone()
        });
        if next.is_none() {
            self.end(&position);
        }
        let mut rows: Vec<_> = hits
            .iter()
            .map(|hit| row(&self.tables[view], &hit.source, &source))
            .collect::<Result<_, _>>()?;
        if let Some(Row { members, .. }) = rows.first_mut() {
            let normalizations = normalizations(&self.tables[view]);
            if !normalizations.is_empty() {
                members.insert("mz:normalize", to_raw_value(&normalizations)?);
            }
            members.insert("mz:rejected", to_raw_value("absent")?);
        }
        Ok(Page {
            rows: serde_json::to_string(&rows)?,
            next: next.map(|next| serde_json::to_vec(&next)).transpose()?,
        })
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Waits until a worker has moved the alias to the active index, but not for long.
    fn wait_for_readers(&mut self, view: usize) -> Result<(), Error> {
        for _ in 0..MAX_LOOKS {
            let active = self.control.incarnations().active.swap_remove(view);
            let readable = active.iter().flat_map(|index| self.with_partitions(index));
            let readable = BTreeSet::from_iter(readable);
            if self.behind(view)?.aliases.keys().eq(&readable) {
                break;
            }
            self.client.host().sleep_ms(PAUSE_MS);
            self.read_control()?;
        }
        Ok(())
    }

    /// Which fields readers get. Fails if they lack a part of the key.
    fn source_filter(&self, view: usize) -> Result<SourceFilter, Error> {
        let table = &self.tables[view];
        let alias = &self.aliases[view];
        let index = self.client.describe(alias)?;
        let source = index.unwrap_or_default().source;
        if table.key_fields().all(|field| source.keeps(&field.name)) {
            return Ok(source);
        }
        let message = format!(
            "the documents of `{alias}` cannot be read back, because an index template omits \
             their key from `_source`"
        );
        Err(Error::permanent("index-template", message)
            .advise("run `mz-wasm-sink check` for details"))
    }

    /// Opens a point in time that has every write so far.
    fn begin(&self, alias: &str) -> Result<Position, Trouble> {
        self.client.refresh(alias)?;
        let alias = segment(alias);
        let open = |path: &str| {
            let path = format!("/{alias}/{path}?keep_alive={KEEP_ALIVE}");
            of_all_shards(self.client.send("POST", &path, Vec::new())?)
        };
        let (product, response) = match open("_search/point_in_time") {
            // Elasticsearch does not have this path.
            Err(Trouble::Refused(Refusal {
                status: 400 | 405, ..
            })) => (Product::Elasticsearch, open("_pit")?),
            response => (Product::OpenSearch, response?),
        };
        let opened: Value = parsed(&response)?;
        let id = opened.get("pit_id").or(opened.get("id"));
        Ok(Position {
            product,
            pit: id.and_then(Value::as_str).unwrap_or_default().to_owned(),
            sort: "_shard_doc".into(),
            after: Vec::new(),
            id: None,
        })
    }

    fn page(&self, mut position: Position, limit: u32) -> Result<(Response, Position), Trouble> {
        let search = |position: &Position| {
            let mut search = json!({
                "size": limit,
                "pit": { "id": position.pit, "keep_alive": KEEP_ALIVE },
                "sort": [{ position.sort.as_str(): "asc" }],
                "track_total_hits": false,
            });
            if let Some(id) = &position.id {
                search["query"] = json!({ "ids": { "values": [id] } });
            }
            if !position.after.is_empty() {
                search["search_after"] = json!(position.after);
            }
            self.client.search("/_search", &search)
        };
        let found = search(&position);
        if let Err(Trouble::Refused(Refusal { status: 400, .. })) = &found
            && position.product == Product::OpenSearch
            && position.after.is_empty()
        {
            // Before version 3.3, OpenSearch cannot sort by the place of a document.
            position.sort = "_id".into();
            return Ok((search(&position)?, position));
        }
        Ok((found?, position))
    }

    /// Closes a point in time. Errors are ignored, because it also expires by itself.
    fn end(&self, position: &Position) {
        let (path, body) = match position.product {
            Product::OpenSearch => (
                "/_search/point_in_time",
                json!({ "pit_id": [position.pit] }),
            ),
            Product::Elasticsearch => ("/_pit", json!({ "id": position.pit })),
        };
        let _ = self.client.ask("DELETE", path, &body);
    }
}

/// The columns to compare by value. With vectors or a `_source` filter, the server parses documents and
/// serializes them again, which reorders keys and respells numbers.
fn normalizations(table: &Table) -> Map<String, Value> {
    let of_field = |field: &Field| {
        let of_encoding = match field.encoding {
            Encoding::Json => Some("json"),
            Encoding::Nested(_, Elements::Numbers) => Some("decimal"),
            _ => None,
        };
        let text = (field.value_type == Some(Type::Json)).then_some("text");
        let names: Vec<_> = text.into_iter().chain(of_encoding).collect();
        (!names.is_empty()).then(|| (table.columns[field.column].name.clone(), json!(names)))
    };
    let exact = table.fields.iter().filter(|field| field.is_exact);
    exact.filter_map(of_field).collect()
}

fn row<'t>(
    table: &'t Table,
    source: &BTreeMap<String, &RawValue>,
    filter: &SourceFilter,
) -> serde_json::Result<Row<'t>> {
    let mut row = Row::default();
    let is_compared = |field: &&Field| field.is_exact && filter.keeps(&field.name);
    for field in table.fields.iter().filter(is_compared) {
        let column = &table.columns[field.column];
        let stored = source.get(&field.name).copied();
        let has_wrong_type = stored.is_some_and(|stored| is_mistyped(field, stored));
        // A repair must be able to find the key.
        let is_key = table.key.contains(&field.column);
        if has_wrong_type && is_key {
            row.mistyped_keys.push(mistyped::marked(&column.name));
        }
        let value = match stored {
            Some(stored) if has_wrong_type && !is_key => {
                to_raw_value(&mistyped::marked(stored.get()))?
            }
            // Parsing would round the numbers in `jsonb` elements.
            Some(stored) if field.encoding == Encoding::Typed => stored.to_owned(),
            stored => to_raw_value(&stored.map(|stored| of_column(table, field, stored)))?,
        };
        row.members.insert(column.name.as_str(), value);
    }
    Ok(row)
}

/// Whether the sink would have written this value with another JSON type.
fn is_mistyped(field: &Field, stored: &RawValue) -> bool {
    let check = |ty: &Type| mistyped::is_mistyped(ty, stored.get());
    match field.encoding {
        // As for floats, only a value that is not finite is a string.
        Encoding::Number(_) => check(&Type::Float64),
        Encoding::Bool => check(&Type::Boolean),
        Encoding::Text(_) => check(&Type::Text),
        Encoding::Typed => field.value_type.as_ref().is_some_and(check),
        _ => false,
    }
}

/// The value in the form of the contract's JSON rows.
pub(crate) fn of_column(table: &Table, field: &Field, stored: &RawValue) -> Value {
    let ty = &table.columns[field.column].ty;
    let text = stored.get();
    let value: Value = serde_json::from_str(text).unwrap_or_default();
    match (field.encoding, value) {
        // The host compares keys exactly. JSON that is too deep was parsed as null.
        (Encoding::Json, value) if !value.is_null() && table.key.contains(&field.column) => {
            json!(plain_json(stored).as_deref().map_or(text, RawValue::get))
        }
        // Use the raw text, which parsing may alter. SQL NULL is not stored, so `null` is JSON's.
        (Encoding::Json, _) => json!(text),
        (Encoding::Number(None), Value::Number(_)) => {
            json!(plain_number(text).as_deref().unwrap_or(text))
        }
        (Encoding::Number(_), number @ Value::Number(_)) => exact(number),
        (Encoding::Timestamp, Value::String(text)) => json!(sql_timestamp(&text, ty)),
        (Encoding::Text(Some(PlainText::Base64)), Value::String(text)) => {
            let bytes = STANDARD.decode(&text).ok();
            bytes.map_or(json!(text), |bytes| {
                json!(format!("\\x{}", hex::encode(bytes)))
            })
        }
        (Encoding::Text(Some(PlainText::Bool)), Value::String(text)) => json!(text == "true"),
        (Encoding::Nested(_, elements), Value::Array(_) | Value::Object(_)) => {
            let mut text = String::new();
            nested::write(&node(stored, elements, ty), false, &mut text);
            json!(text)
        }
        (_, other) => other,
    }
}

/// Restores the elements of an array, list or map. It reads raw JSON, so numbers keep their digits.
fn node<'a>(stored: &'a RawValue, elements: Elements, ty: &ColumnType) -> Node<'a> {
    let raw = stored.get();
    let inner = |value| node(value, elements, ty);
    match raw.bytes().next() {
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(raw).unwrap_or_default();
            Node::List(items.into_iter().map(inner).collect())
        }
        Some(b'{') => {
            let entries: BTreeMap<String, &RawValue> =
                serde_json::from_str(raw).unwrap_or_default();
            let entry = |(key, value): (String, _)| (key.into(), inner(value));
            Node::Map(entries.into_iter().map(entry).collect())
        }
        Some(b'"') => {
            let text: String = serde_json::from_str(raw).unwrap_or_default();
            match elements {
                Elements::Timestamps => Node::Text(sql_timestamp(&text, ty).into()),
                _ => Node::Text(text.into()),
            }
        }
        Some(b'n') => Node::Null,
        Some(b't' | b'f') => Node::Text(raw[..1].into()),
        _ => Node::Text(raw.into()),
    }
}

/// Materialize's form of a timestamp that the sink wrote in ISO 8601.
fn sql_timestamp(iso: &str, ty: &ColumnType) -> String {
    let plain = iso.trim_end_matches('Z').replace('T', " ");
    match ty {
        ColumnType::TimestampTz => plain + "+00",
        ColumnType::Other(name) if name.contains("with time zone") => plain + "+00",
        _ => plain,
    }
}
