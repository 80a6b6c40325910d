//! Reads the documents of a view back as rows, so that they can be compared with the view.
//!
//! Columns that `types` makes lossy are left out, with vectors, because their values are not those of
//! the view. A lossy key column is restored from `mz_key` or the id.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mz_sink_guest::convergent::missing;
use mz_sink_guest::json::PlainText;
use mz_sink_guest::{Clock, Error, Http, Log, Page, ReadBack};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::Trouble;
use crate::ids::IdRule;
use crate::schema::{Attribute, EXACT_KEY, Table};
use crate::sink::Turbopuffer;
use crate::tenants::{self, template};
use crate::transform::EMPTY_TEXTS;
use crate::types::Encoding;

/// The maximum number of documents that turbopuffer returns at once.
const MAX_PAGE: u32 = 10_000;

/// The maximum number of further tenants in one page, because each costs a query.
const MAX_TENANTS: usize = 100;

/// The largest integer that every JSON reader keeps exact: 2^53.
const EXACT: u64 = 1 << 53;

type Document = Map<String, Value>;

/// Documents, and the cursor of the next page.
type Documents = (Vec<Document>, Option<Value>);

#[derive(Deserialize)]
struct Found {
    rows: Vec<Document>,
}

/// Returns the rows in the order of their tenants' digests, and then of the documents' ids.
impl<H: Http + Clock + Log> ReadBack for Turbopuffer<H> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page, Error> {
        let no_view = || Error::permanent("no-view", format!("there is no view {view}"));
        let table = self.tables.get(view).ok_or_else(no_view)?;
        let incarnations = self.control.incarnations();
        let Some(namespace) = incarnations.active.get(view).and_then(Option::as_ref) else {
            // The view was never loaded.
            return Ok(Page {
                rows: "[]".into(),
                next: None,
            });
        };
        let limit = max.clamp(1, MAX_PAGE) as usize;
        let after = after
            .map(serde_json::from_slice)
            .transpose()
            .map_err(invalid_cursor)?;
        let (documents, next) = if self.is_routed(namespace)? {
            self.documents_of_tenants(table, namespace, after, limit)?
        } else {
            match self.documents(table, namespace, after, limit)? {
                Some(found) => found,
                None => return Err(missing(self, view, namespace)),
            }
        };
        let rows: Value = documents.iter().map(|d| row(table, d)).collect();
        Ok(Page {
            rows: rows.to_string(),
            next: next.map(|cursor| cursor.to_string().into_bytes()),
        })
    }
}

fn invalid_cursor(_: serde_json::Error) -> Error {
    Error::permanent("no-page", "the page cursor is invalid")
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// The cursor is the last tenant, with its last id unless it has no more documents.
    fn documents_of_tenants(
        &self,
        table: &Table,
        incarnation: &str,
        after: Option<Value>,
        limit: usize,
    ) -> Result<Documents, Error> {
        let cursor = after
            .map(serde_json::from_value)
            .transpose()
            .map_err(invalid_cursor)?;
        let (last, mut id): (String, Option<Value>) = cursor.unwrap_or_default();
        let page = self.registry().page(incarnation, &last, MAX_TENANTS)?;
        let unfinished = id.is_some().then_some(last.as_str());
        let created = page.iter().filter(|it| it.created).map(|it| it.tenant());
        let mut documents = Vec::new();
        for tenant in unfinished.into_iter().chain(created) {
            let namespace = template::namespace(incarnation, tenant);
            let Some((found, next)) =
                self.documents(table, &namespace, id.take(), limit - documents.len())?
            else {
                self.confirm_active(incarnation)?;
                return Err(tenants::deleted(&namespace));
            };
            documents.extend(found);
            if documents.len() >= limit {
                return Ok((documents, Some(json!([tenant, next]))));
            }
        }
        let next = page
            .get(MAX_TENANTS - 1)
            .map(|last| json!([last.tenant(), null]));
        if next.is_none() {
            // The registrations of a deleted incarnation end early.
            self.confirm_active(incarnation)?;
        }
        Ok((documents, next))
    }

    /// The live documents after an id; `None` if the namespace does not exist.
    fn documents(
        &self,
        table: &Table,
        namespace: &str,
        after: Option<Value>,
        limit: usize,
    ) -> Result<Option<Documents>, Error> {
        let mut filters = vec![json!(["deleted", "Eq", false])];
        filters.extend(after.iter().map(|id| json!(["id", "Gt", id])));
        let (projection, names): (_, Value) = if !table.embedded_columns.is_empty() {
            // Naming `mz_empty_texts` would fail in a namespace that predates it.
            let vectors = table.placeholders.iter().map(|(name, _)| name.as_str());
            ("exclude_attributes", vectors.collect())
        } else if table.exact_key.is_some() {
            // Naming `mz_key` would fail in a namespace that predates it.
            ("include_attributes", json!(true))
        } else {
            let compared = table
                .attributes
                .iter()
                .filter(|a| !matches!(a.encoding, Encoding::Vector { .. }));
            (
                "include_attributes",
                compared.map(|a| a.name.as_str()).collect(),
            )
        };
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["And", filters],
            "limit": limit,
            projection: names,
            "consistency": { "level": "strong" },
        });
        let body = query.to_string().into_bytes();
        let found = if after.is_some() {
            self.client.query_by_key(namespace, body)
        } else {
            self.client.query(namespace, body)
        };
        let found: Found = match found {
            Ok(found) => found,
            Err(Trouble::NoNamespace(_)) => return Ok(None),
            // The host asks for fewer rows. If even one fails, the size was not the cause.
            Err(trouble) if limit > 1 && trouble.may_be_too_large() => {
                let message = trouble.of_idempotent().to_string();
                return Err(Error::permanent("page-too-large", message));
            }
            Err(trouble) => return Err(trouble.of_idempotent()),
        };
        let last = found.rows.last().and_then(|document| document.get("id"));
        let next = last.filter(|_| found.rows.len() >= limit).cloned();
        Ok(Some((found.rows, next)))
    }
}

fn row(table: &Table, document: &Map<String, Value>) -> Value {
    let mut row = Map::new();
    if let IdRule::Uint { column } | IdRule::NonNegative { column } | IdRule::Uuid { column } =
        table.id
        && let (Some(name), Some(id)) = (table.columns.get(column), document.get("id"))
    {
        // The document's id may be the only place where the key is stored.
        row.insert(name.clone(), exact(id.clone()));
    }
    let empty_texts = document
        .get(EMPTY_TEXTS)
        .and_then(Value::as_u64)
        .unwrap_or(0);
    for attribute in table.attributes.iter().filter(|a| !a.is_lossy) {
        if let Some(name) = table.columns.get(attribute.column) {
            let bit = table
                .embedded_columns
                .iter()
                .position(|it| *it == attribute.column);
            let empty = bit
                .filter(|bit| empty_texts >> bit & 1 == 1)
                .map(|_| json!(""));
            let stored = document.get(&attribute.name).cloned().or(empty);
            let value = stored.map_or(Value::Null, |stored| of_column(attribute, stored));
            row.insert(name.clone(), value);
        }
    }
    for attribute in table.attributes.iter().filter(|a| a.is_lossy) {
        if let Some(position) = table.key.iter().position(|key| *key == attribute.column) {
            row.entry(&table.columns[attribute.column])
                .or_insert_with(|| {
                    let string = |name| document.get(name).and_then(Value::as_str);
                    let id = table
                        .exact_key
                        .as_ref()
                        .and(string(EXACT_KEY))
                        .or(string("id"));
                    match id.and_then(|id| key_part(id, position, table.key.len())) {
                        Some(text) => json!(text),
                        // The attribute is right unless this value was rounded.
                        None => of_column(
                            attribute,
                            document.get(&attribute.name).cloned().unwrap_or_default(),
                        ),
                    }
                });
        }
    }
    Value::Object(row)
}

/// One of the `count` values in an id such as `3:abc2:42`. `None` if the id is a hash.
fn key_part(mut id: &str, position: usize, count: usize) -> Option<&str> {
    if count == 1 {
        return Some(id).filter(|id| !id.starts_with("sha256:"));
    }
    let mut part = "";
    for _ in 0..=position {
        let (length, rest) = id.split_once(':')?;
        (part, id) = rest.split_at_checked(length.parse().ok()?)?;
    }
    Some(part)
}

/// The value in the form of the contract's JSON rows.
fn of_column(attribute: &Attribute, stored: Value) -> Value {
    let (Encoding::Plain(plain), Value::String(text)) = (attribute.encoding, &stored) else {
        return match (attribute.encoding, &stored) {
            // A float attribute returns 5 as 5.0.
            (Encoding::Integer | Encoding::NumericAsFloat, number) if number.is_f64() => {
                json!(number.as_f64().map(|number| number.to_string()))
            }
            (Encoding::Integer | Encoding::Unsigned, _) => exact(stored),
            (Encoding::Datetime { has_zone }, Value::String(iso)) => {
                let millis = iso.trim_end_matches('Z').replace('T', " ");
                json!(format!("{millis:.23}{}", if has_zone { "+00" } else { "" }))
            }
            _ => stored,
        };
    };
    let number = || text.parse::<serde_json::Number>().ok().map(Value::Number);
    let converted = match plain {
        PlainText::Bool => Some(json!(text == "true")),
        PlainText::Integer => number().map(exact),
        // NaN and infinities are text in JSON rows, too.
        PlainText::Float | PlainText::Float32 => number(),
        PlainText::Base64 => {
            let bytes = STANDARD.decode(text).ok();
            bytes.map(|bytes| json!(format!("\\x{}", hex::encode(bytes))))
        }
        PlainText::Date | PlainText::Time | PlainText::Timestamp | PlainText::TimestampTz => None,
    };
    converted.unwrap_or(stored)
}

/// Integers above 2^53 become text.
fn exact(value: Value) -> Value {
    let magnitude = value.as_u64().or(value.as_i64().map(i64::unsigned_abs));
    match magnitude {
        Some(magnitude) if magnitude > EXACT => json!(value.to_string()),
        _ => value,
    }
}
