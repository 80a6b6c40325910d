//! Reads the documents of a view back as rows, so that they can be compared with the view.
//!
//! A `numeric` is read from its [exact value](crate::exact). With typed values, the host is told how each
//! other attribute rounds. Without them, rounded columns and vectors
//! are left out. A lossy key column is restored from `mz_key` or the id.

mod by_key;
mod documents;
mod foreign;
mod identity;

use base64_simd::STANDARD;
use mz_sink_guest::convergent::missing;
use mz_sink_guest::json::{PlainText, exact};
use mz_sink_guest::text::{Type, append};
use mz_sink_guest::wording::log_failure;
use mz_sink_guest::{Clock, Error, Http, KeyLookup, Level, Log, Page, ReadBack};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::client::{Found, Trouble};
use crate::exact::rounds_to;
use crate::ids::IdRule;
use crate::schema::{Attribute, EXACT_KEY, Table};
use crate::sink::Turbopuffer;
use crate::tenants::{self, template};
use crate::transform::EMPTY_TEXTS;
use crate::types::{AttributeType, Encoding, Rounding};
use documents::{Document, DocumentTable};
use foreign::Marker;

/// The maximum number of documents that turbopuffer returns at once.
const MAX_PAGE: u32 = 10_000;

/// The maximum number of vector elements in one page: about 6 MB of JSON.
const MAX_PAGE_ELEMENTS: u32 = 500_000;

/// The maximum number of further tenants in one page, because each costs a query.
const MAX_TENANTS: usize = 100;

/// The value of each column of the view; `None` if the column is not compared.
type Row = Vec<Option<Cell>>;

/// The rows of documents, and the cursor of the next page.
type Documents = (Vec<PageRow>, Option<Value>);

struct PageRow {
    /// What the sink cannot have written, so that the row differs whatever its values.
    extra: Vec<String>,
    values: Row,
}

/// Where the documents of a page have the sink's attributes.
struct Positions {
    id: Option<usize>,
    exact_key: Option<usize>,
    empty_texts: Option<usize>,
    /// One for each of [`Table::attributes`].
    attributes: Vec<Option<usize>>,
    /// The exact values, one for each of [`Table::attributes`].
    exact_values: Vec<Option<usize>>,
}

impl Positions {
    fn new(table: &Table, found: &DocumentTable) -> Self {
        let attributes = table.attributes.iter();
        Self {
            id: found.position("id"),
            exact_key: table.exact_key.as_ref().and(found.position(EXACT_KEY)),
            empty_texts: found.position(EMPTY_TEXTS),
            exact_values: attributes
                .clone()
                .map(|attribute| found.position(attribute.exact_name.as_ref()?))
                .collect(),
            attributes: attributes
                .map(|attribute| found.position(&attribute.name))
                .collect(),
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Cell {
    Value(Value),
    /// Raw JSON, because parsing would round its numbers.
    Json(Box<RawValue>),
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
        let elements = table.attributes.iter().map(|a| match a.encoding {
            Encoding::Vector { dimensions } if a.is_verified => dimensions,
            _ => 0,
        });
        let fitting = MAX_PAGE_ELEMENTS / elements.sum::<u32>().max(1);
        let limit = max.min(fitting).clamp(1, MAX_PAGE) as usize;
        let lookup = KeyLookup::parse(after);
        if let Some(lookup) = &lookup
            && let Some(rows) = self.documents_by_key(table, namespace, lookup)?
        {
            let rows = page_json(table, &rows)?;
            return Ok(Page { rows, next: None });
        }
        let after = if lookup.is_some() { None } else { after };
        let after: Option<Value> = after
            .map(serde_json::from_slice)
            .transpose()
            .map_err(invalid_cursor)?;
        if after.is_none()
            && let Ok(Some(warning)) = self.schema_warning(&table.view)
        {
            log_failure(self.client.host(), Level::Warn, &warning, &[]);
        }
        let (rows, next) = if self.is_routed(namespace)? {
            self.documents_of_tenants(table, namespace, after, limit)?
        } else {
            match self.documents(table, namespace, after.map(following), limit)? {
                Some(found) => found,
                None => return Err(missing(self, view, namespace)),
            }
        };
        Ok(Page {
            rows: page_json(table, &rows)?,
            next: next.map(|cursor| cursor.to_string().into_bytes()),
        })
    }
}

fn page_json(table: &Table, rows: &[PageRow]) -> Result<String, Error> {
    let members = Vec::from_iter(table.columns.iter().map(|name| format!("{}:", json!(name))));
    let mut json = b"[".to_vec();
    for (index, row) in rows.iter().enumerate() {
        json.push(b'{');
        // The host recognizes `mz:extra` only as the first member of a row.
        if !row.extra.is_empty() {
            json.extend(format!(r#""mz:extra":{},"#, json!(row.extra)).bytes());
        }
        for (member, cell) in members.iter().zip(&row.values) {
            if let Some(cell) = cell {
                append(member.as_bytes(), &mut json);
                serde_json::to_writer(&mut json, cell)?;
                json.push(b',');
            }
        }
        if index == 0 {
            // A rejected row leaves a tombstone, so a live document under its key is foreign.
            json.extend_from_slice(br#""mz:rejected":"absent","#);
            if table.has_typed_values || table.attributes.iter().any(has_exact_numbers) {
                json.extend(format!(r#""mz:normalize":{},"#, normalizations(table)).bytes());
            }
        }
        json.pop_if(|last| *last == b',');
        json.extend_from_slice(b"},");
    }
    json.pop_if(|last| *last == b',');
    json.push(b']');
    String::from_utf8(json)
        .map_err(|_| Error::permanent("unreadable-value", "a value is not UTF-8"))
}

/// Returns the filter for the documents after `id`.
fn following(id: Value) -> Value {
    Value::Array(vec!["id".into(), "Gt".into(), id])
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
        let created = page
            .iter()
            .filter(|entry| entry.created)
            .map(|entry| entry.tenant());
        let mut documents = Vec::new();
        for tenant in unfinished.into_iter().chain(created) {
            let namespace = template::namespace(incarnation, tenant);
            let Some((found, next)) = self.documents(
                table,
                &namespace,
                id.take().map(following),
                limit - documents.len(),
            )?
            else {
                self.confirm_active(incarnation)?;
                return Err(tenants::deleted(&namespace));
            };
            if found
                .iter()
                .any(|row| is_misplaced(table, &row.values, tenant))
                && self.registry().template_of(incarnation)?.as_ref()
                    == Some(&self.config.namespace)
            {
                let message =
                    format!("the namespace `{namespace}` has a document of another tenant");
                return Err(Error::permanent("misplaced-document", message)
                    .advise("run `mz-wasm-sink resnapshot`"));
            }
            documents.extend(found);
            if documents.len() >= limit {
                return Ok((documents, Some(json!([tenant, next]))));
            }
        }
        let next = page
            .get(MAX_TENANTS - 1)
            .map(|last| json!([last.tenant(), null]));
        if next.is_none() {
            // The registrations may have ended early because the incarnation was deleted meanwhile.
            self.confirm_active(incarnation)?;
        }
        Ok((documents, next))
    }

    /// The documents that pass `id_filter`, and are live or in the future; `None` if the namespace does
    /// not exist.
    fn documents(
        &self,
        table: &Table,
        namespace: &str,
        id_filter: Option<Value>,
        limit: usize,
    ) -> Result<Option<Documents>, Error> {
        let max_timestamp =
            foreign::max_timestamp(self.control.text(), self.client.host().now_ms());
        // A tombstone in the future blocks the writes of its key, as a live document does.
        let mut filters = vec![json!([
            "Or",
            [
                ["deleted", "Eq", false],
                ["mz_timestamp", "Gt", max_timestamp]
            ]
        ])];
        filters.extend(id_filter.clone());
        // Excluding attributes also returns those of other writers. Naming `mz_empty_texts` or `mz_key`
        // would fail in a namespace that predates it.
        let is_unused = |a: &&Attribute| !a.is_verified && !table.key.contains(&a.column);
        let unused = table.attributes.iter().filter(is_unused);
        let embeddings = table
            .transforms
            .iter()
            .map(|transform| transform.settings.attribute.as_str());
        let excluded: Vec<&str> = unused
            .map(|a| a.name.as_str())
            .chain(embeddings)
            .chain(["written_at"])
            .collect();
        let query = json!({
            "rank_by": ["id", "asc"],
            "filters": ["And", filters],
            "limit": limit,
            "exclude_attributes": excluded,
            "consistency": { "level": "strong" },
        });

        let found = if id_filter.is_some() {
            self.client.query_by_key(namespace, &query).parse()
        } else {
            self.client.query(namespace, &query)
        };
        let found: Found<DocumentTable> = match found {
            Ok(found) => found,
            Err(Trouble::NoNamespace(_)) => return Ok(None),
            // The host asks for fewer rows. If even one fails, the size was not the cause.
            Err(trouble) if limit > 1 && trouble.may_be_too_large() => {
                let message = trouble.of_idempotent().to_string();
                return Err(Error::permanent("page-too-large", message));
            }
            Err(trouble) => return Err(trouble.of_idempotent()),
        };
        let found = found.rows;
        let schema = serde_json::from_str(&table.schema)?;
        let positions = Positions::new(table, &found);
        let marker = Marker::new(&found, &schema, max_timestamp);
        let last = found
            .documents
            .last()
            .and_then(|document| document.get(positions.id));
        let next = if found.documents.len() >= limit {
            last.cloned()
        } else {
            None
        };
        let rows = found.documents.into_iter().map(|document| {
            let id = document.get(positions.id).cloned().unwrap_or_default();
            let mut extra = marker.marks(&document);
            extra.extend(contradicting_exact_values(table, &positions, &document));
            let values = row(table, &positions, document);
            identity::identified(table, &id, PageRow { extra, values }).ok_or_else(|| {
                let message = format!(
                    "the namespace `{namespace}` has a document whose id is not that of its key"
                );
                Error::permanent("misplaced-document", message)
                    .advise("run `mz-wasm-sink resnapshot`")
            })
        });
        Ok(Some((rows.collect::<Result<_, _>>()?, next)))
    }
}

/// Whether the row belongs to a tenant with another digest. The host cannot tell, because it sees no namespaces.
fn is_misplaced(table: &Table, row: &Row, digest: &str) -> bool {
    let differs = |value: &str| template::tenant(value) != digest;
    match table.tenant_column.and_then(|column| row[column].as_ref()) {
        // Only a write knows whether the column is a padded `char(n)`.
        Some(Cell::Value(Value::String(text))) => {
            differs(text) && differs(text.trim_end_matches(' '))
        }
        Some(Cell::Value(Value::Number(number))) => differs(&number.to_string()),
        _ => false,
    }
}

fn has_exact_numbers(attribute: &Attribute) -> bool {
    attribute.exact_name.is_some() && attribute.rounding == Some(Rounding::Float64)
}

/// Names the exact values of a document that do not round to their attributes.
fn contradicting_exact_values(
    table: &Table,
    positions: &Positions,
    document: &Document,
) -> Vec<String> {
    let mut marks = Vec::new();
    for (index, attribute) in table.attributes.iter().enumerate() {
        let exact = document
            .get(positions.exact_values[index])
            .unwrap_or(&Value::Null);
        let rounded = document
            .get(positions.attributes[index])
            .unwrap_or(&Value::Null);
        if !exact.is_null() && !rounds_to(exact, rounded) {
            marks.push(format!(
                "{} (does not match its exact value)",
                attribute.name
            ));
        }
    }
    marks
}

fn normalizations(table: &Table) -> Value {
    let of_column = |attribute: &Attribute| {
        let normalization = match attribute.value_type {
            Type::Json => json!(["text"]),
            _ if has_exact_numbers(attribute) => json!(["decimal"]),
            _ => json!([attribute.rounding?]),
        };
        Some((table.columns[attribute.column].as_str(), normalization))
    };
    let verified = table
        .attributes
        .iter()
        .filter(|attribute| attribute.is_verified);
    verified.filter_map(of_column).collect()
}

fn row(table: &Table, positions: &Positions, mut document: Document) -> Row {
    let mut row = Row::from_iter(table.columns.iter().map(|_| None));
    if let IdRule::Uint { column } | IdRule::NonNegative { column } | IdRule::Uuid { column } =
        table.id
        && let (Some(cell), Some(id)) = (row.get_mut(column), document.get(positions.id))
    {
        // The document's id may be the only place where the key is stored.
        *cell = Some(Cell::Value(exact(id.clone())));
    }
    let empty_texts = document
        .get(positions.empty_texts)
        .and_then(Value::as_u64)
        .unwrap_or(0);
    for (index, attribute) in table.attributes.iter().enumerate() {
        let position = |columns: &[usize]| {
            columns
                .iter()
                .position(|candidate| *candidate == attribute.column)
        };
        let is_empty =
            position(&table.embedded_columns).is_some_and(|bit| empty_texts >> bit & 1 == 1);
        let exact_number = document
            .take(positions.exact_values[index])
            .filter(|value| has_exact_numbers(attribute) && !value.is_null());
        let stored = exact_number
            .or_else(|| document.take(positions.attributes[index]))
            .or(is_empty.then(|| json!("")))
            .unwrap_or_default();
        if let Some(position) = position(&table.key)
            && attribute.is_lossy()
        {
            let string = |position| document.get(position).and_then(Value::as_str);
            let id = string(positions.exact_key).or(string(positions.id));
            row[attribute.column].get_or_insert(
                match id.and_then(|id| key_part(id, position, table.key.len())) {
                    Some(text) => Cell::Value(json!(text)),
                    // The attribute is right unless this value was rounded.
                    None => cell(attribute, stored),
                },
            );
        } else if attribute.is_verified {
            row[attribute.column] = Some(cell(attribute, stored));
        }
    }
    row
}

fn cell(attribute: &Attribute, stored: Value) -> Cell {
    let json = if attribute.encoding == Encoding::JsonText {
        stored.as_str()
    } else {
        None
    };
    match json.map(serde_json::from_str) {
        Some(Ok(json)) => Cell::Json(json),
        Some(Err(_)) => Cell::Value(invalid_text(&stored)),
        None => Cell::Value(of_column(attribute.encoding, &attribute.value_type, stored)),
    }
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
fn of_column(encoding: Encoding, ty: &Type, stored: Value) -> Value {
    let (Encoding::Plain(plain), Value::String(text)) = (encoding, &stored) else {
        return match (encoding, &stored) {
            // A float attribute returns 5 as 5.0.
            (Encoding::Integer | Encoding::NumericAsFloat, number) if number.is_f64() => {
                json!(number.as_f64().map(|number| number.to_string()))
            }
            (Encoding::Integer | Encoding::Unsigned, _) => exact(stored),
            (Encoding::Datetime { has_zone }, Value::String(iso)) => {
                let millis = iso.trim_end_matches('Z').replace('T', " ");
                json!(format!("{millis:.23}{}", if has_zone { "+00" } else { "" }))
            }
            (Encoding::Midnight, Value::String(iso)) => match iso.split_once('T') {
                Some((date, time)) if time.chars().all(|character| "0:.Z".contains(character)) => {
                    json!(date)
                }
                _ => stored,
            },
            (Encoding::Array(_) | Encoding::Vector { .. }, Value::Array(items)) => {
                let (Type::Array(ty) | Type::List(ty)) = ty else {
                    // A list of a named type is compared in text form.
                    let numbers = Vec::from_iter(items.iter().map(Value::to_string));
                    return json!(format!("{{{}}}", numbers.join(",")));
                };
                let element = match (encoding, &**ty) {
                    (_, Type::Float32 | Type::Float64) => return stored,
                    (_, Type::Date) => Encoding::Midnight,
                    (Encoding::Array(AttributeType::Float) | Encoding::Vector { .. }, _) => {
                        Encoding::NumericAsFloat
                    }
                    _ => return stored,
                };
                items
                    .iter()
                    .map(|item| of_column(element, ty, item.clone()))
                    .collect()
            }
            _ => stored,
        };
    };
    let number = || text.parse::<serde_json::Number>().ok().map(Value::Number);
    let converted = match plain {
        PlainText::Bool => text.parse().ok().map(Value::Bool),
        PlainText::Integer => integer(text),
        // NaN and infinities are text in JSON rows, too.
        PlainText::Float | PlainText::Float32 => return number().unwrap_or(stored),
        PlainText::Base64 => {
            let bytes = STANDARD.decode_to_vec(text).ok();
            bytes.map(|bytes| json!(format!("\\x{}", hex::encode(bytes))))
        }
        PlainText::Date | PlainText::Time | PlainText::Timestamp | PlainText::TimestampTz => {
            return stored;
        }
    };
    converted.unwrap_or_else(|| invalid_text(&stored))
}

/// A string that the sink cannot have written. It is quoted, or the host could take it for another
/// spelling of the right value, such as `t` for `true`.
fn invalid_text(stored: &Value) -> Value {
    json!(stored.to_string())
}

/// `None` unless this is how the sink writes an integer.
fn integer(text: &str) -> Option<Value> {
    let number: serde_json::Number = text.parse().ok()?;
    (!number.is_f64() && number.to_string() == text).then(|| exact(number.into()))
}
