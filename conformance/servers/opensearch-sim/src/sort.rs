//! The order of hits.

use std::cmp::Ordering;

use serde_json::{Value, json};

use crate::error::{Refusal, Result};
use crate::field::{Kind, date_ms};
use crate::mapping::Mapping;
use crate::query::{compare, plain};
use crate::server::Product;

/// Something that hits are sorted by.
#[derive(Clone, Debug)]
pub(crate) struct SortKey {
    name: String,
    is_descending: bool,
    /// `None` for a field that is not mapped, but may be missing.
    kind: Option<Kind>,
}

/// The value of a hit for a [`SortKey`]; `None` is last.
pub(crate) type SortValue = Option<String>;

/// Reads the `sort` of a search.
pub(crate) fn parse(
    given: &Value,
    mappings: &[&Mapping],
    has_pit: bool,
    product: Product,
) -> Result<Vec<SortKey>> {
    let keys = match given {
        Value::Null => return Ok(Vec::new()),
        Value::Array(keys) => keys.as_slice(),
        one => std::slice::from_ref(one),
    };
    let mut sort = Vec::new();
    for key in keys {
        let (name, options) = match key {
            Value::String(name) => (name, &Value::Null),
            Value::Object(key) if key.len() == 1 => match key.iter().next() {
                Some(entry) => entry,
                None => continue,
            },
            _ => return Err(Refusal::illegal("malformed sort format")),
        };
        let order = options.get("order").unwrap_or(options);
        sort.push(SortKey {
            name: name.clone(),
            is_descending: order == "desc",
            kind: kind(name, options, mappings, has_pit, product)?,
        });
    }
    Ok(sort)
}

fn kind(
    name: &str,
    options: &Value,
    mappings: &[&Mapping],
    has_pit: bool,
    product: Product,
) -> Result<Option<Kind>> {
    let number = Kind::Integer {
        min: 0,
        max: i128::MAX,
    };
    match (name, product) {
        ("_doc" | "_score", _) => return Ok(Some(number)),
        ("_shard_doc", Product::Elasticsearch) if has_pit => return Ok(Some(number)),
        ("_id", Product::OpenSearch) => return Ok(Some(Kind::Keyword)),
        ("_id", Product::Elasticsearch) => {
            return Err(Refusal::illegal(
                "Fielddata access on the _id field is disallowed, you can re-enable it by updating \
                 the dynamic cluster setting: indices.id_field_data.enabled",
            ));
        }
        _ => {}
    }
    let mut fields = mappings.iter().map(|mapping| mapping.field(name));
    match fields.find_map(|field| field) {
        Some(field) => match field.kind {
            Kind::Text | Kind::Binary | Kind::Stored | Kind::Vector { .. } => {
                Err(Refusal::illegal(format!(
                    "Text fields are not optimised for operations that require per-document field data \
                 like aggregations and sorting, so these operations are disabled by default. Please \
                 use a keyword field instead. Field: [{name}]"
                )))
            }
            kind => Ok(Some(kind)),
        },
        None if options.get("unmapped_type").is_some() => Ok(None),
        None => Err(Refusal::new(
            400,
            "query_shard_exception",
            format!("No mapping found for [{name}] in order to sort on"),
        )),
    }
}

impl SortKey {
    /// The value of a hit. `position` is its place among all documents.
    pub(crate) fn value(&self, id: &str, source: &Value, position: usize) -> SortValue {
        match self.name.as_str() {
            "_id" => Some(id.to_owned()),
            "_doc" | "_shard_doc" => Some(position.to_string()),
            "_score" => Some("1".into()),
            name => {
                let value = source.get(name)?;
                let first = value
                    .as_array()
                    .map_or(Some(value), |values| values.first());
                first.filter(|value| !value.is_null()).map(plain)
            }
        }
    }

    /// The value as the response has it.
    fn to_json(&self, value: &SortValue) -> Value {
        let Some(text) = value else {
            return Value::Null;
        };
        match self.kind {
            Some(Kind::Date { .. }) => json!(date_ms(text)),
            Some(Kind::Integer { .. } | Kind::Float { .. }) => {
                serde_json::from_str(text).unwrap_or_default()
            }
            _ => json!(text),
        }
    }
}

/// The values of a hit in its response.
pub(crate) fn values(keys: &[SortKey], values: &[SortValue]) -> Value {
    let values = keys.iter().zip(values);
    values.map(|(key, value)| key.to_json(value)).collect()
}

/// Compares two hits.
pub(crate) fn order(keys: &[SortKey], a: &[SortValue], b: &[SortValue]) -> Ordering {
    let orders = keys.iter().zip(a.iter().zip(b)).map(|(key, (a, b))| {
        let order = match (a, b) {
            (None, None) => return Ordering::Equal,
            // What is missing is last in both directions.
            (None, Some(_)) => return Ordering::Greater,
            (Some(_), None) => return Ordering::Less,
            (Some(a), Some(b)) => key.kind.and_then(|kind| compare(kind, a, b)),
        };
        let order = order.unwrap_or(Ordering::Equal);
        if key.is_descending {
            order.reverse()
        } else {
            order
        }
    });
    orders.fold(Ordering::Equal, Ordering::then)
}
