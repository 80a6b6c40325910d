//! The queries that a search can have.

use std::cmp::Ordering;

use serde_json::{Map, Value};

use crate::error::{Refusal, Result};
use crate::field::{Kind, date_ms};
use crate::mapping::Mapping;

/// A condition on documents.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    All,
    Ids(Vec<String>),
    /// One of the values.
    Terms {
        field: String,
        values: Vec<Value>,
    },
    /// Words of which one must be in the text.
    Match {
        field: String,
        text: String,
    },
    Exists {
        field: String,
    },
    Range {
        field: String,
        bounds: Vec<(Bound, Value)>,
    },
    Bool {
        must: Vec<Query>,
        must_not: Vec<Query>,
        should: Vec<Query>,
    },
}

/// How a value may compare with a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Gt,
    Gte,
    Lt,
    Lte,
}

/// A document whose source was parsed.
pub(crate) struct Subject<'a> {
    pub(crate) id: &'a str,
    pub(crate) source: &'a Value,
    pub(crate) mapping: &'a Mapping,
}

impl Query {
    pub(crate) fn parse(query: &Value) -> Result<Self> {
        let only = |object: &Map<String, Value>| match object.iter().next() {
            Some((name, value)) if object.len() == 1 => Some((name.clone(), value.clone())),
            _ => None,
        };
        let malformed = || {
            let reason = "[query] malformed query, expected one clause with one field";
            Refusal::new(400, "parsing_exception", reason)
        };
        let (name, body) = query.as_object().and_then(only).ok_or_else(malformed)?;
        let field = || body.as_object().and_then(only).ok_or_else(malformed);
        let unwrapped = |value: Value, name: &str| match value {
            Value::Object(mut object) => object.remove(name).unwrap_or_default(),
            other => other,
        };
        Ok(match name.as_str() {
            "match_all" => Self::All,
            "ids" => Self::Ids(serde_json::from_value(body["values"].clone())?),
            "exists" => Self::Exists {
                field: body["field"].as_str().ok_or_else(malformed)?.to_owned(),
            },
            "term" => {
                let (field, value) = field()?;
                let values = vec![unwrapped(value, "value")];
                Self::Terms { field, values }
            }
            "terms" => {
                let (field, values) = field()?;
                let values = serde_json::from_value(values)?;
                Self::Terms { field, values }
            }
            "match" => {
                let (field, text) = field()?;
                let text = unwrapped(text, "query");
                let text = text
                    .as_str()
                    .map_or_else(|| text.to_string(), str::to_owned);
                Self::Match { field, text }
            }
            "range" => {
                let (field, given) = field()?;
                let mut bounds = Vec::new();
                for (name, value) in given.as_object().ok_or_else(malformed)? {
                    let bound = match name.as_str() {
                        "gt" => Bound::Gt,
                        "gte" => Bound::Gte,
                        "lt" => Bound::Lt,
                        "lte" => Bound::Lte,
                        other => {
                            let reason = format!("[range] query does not support [{other}]");
                            return Err(Refusal::new(400, "parsing_exception", reason));
                        }
                    };
                    bounds.push((bound, value.clone()));
                }
                Self::Range { field, bounds }
            }
            "bool" => {
                let clauses = |name: &str| -> Result<Vec<Self>> {
                    match &body[name] {
                        Value::Null => Ok(Vec::new()),
                        Value::Array(all) => all.iter().map(Self::parse).collect(),
                        one => Ok(vec![Self::parse(one)?]),
                    }
                };
                let mut must = clauses("must")?;
                must.extend(clauses("filter")?);
                Self::Bool {
                    must,
                    must_not: clauses("must_not")?,
                    should: clauses("should")?,
                }
            }
            "match_phrase"
            | "multi_match"
            | "prefix"
            | "wildcard"
            | "nested"
            | "query_string"
            | "simple_query_string"
            | "knn"
            | "script"
            | "function_score" => {
                return Err(Refusal::unsupported(format_args!("the query [{name}]")));
            }
            other => {
                let reason = format!("unknown query [{other}]");
                return Err(Refusal::new(400, "parsing_exception", reason));
            }
        })
    }

    pub(crate) fn matches(&self, subject: &Subject<'_>) -> bool {
        match self {
            Self::All => true,
            Self::Ids(ids) => ids.iter().any(|id| id == subject.id),
            Self::Exists { field } => subject.values(field).next().is_some(),
            Self::Terms { field, values } => {
                let is_equal = |stored: &Value, wanted: &Value| {
                    subject.compare(field, stored, wanted) == Some(Ordering::Equal)
                };
                let mut stored = subject.values(field);
                stored.any(|stored| values.iter().any(|wanted| is_equal(stored, wanted)))
            }
            Self::Match { field, text } => {
                let wanted = words(text);
                let mut stored = subject.values(field);
                stored.any(|stored| {
                    let found = words(&plain(stored));
                    wanted.iter().any(|word| found.contains(word))
                })
            }
            Self::Range { field, bounds } => subject.values(field).any(|stored| {
                bounds.iter().all(|(bound, limit)| {
                    let order = subject.compare(field, stored, limit);
                    order.is_some_and(|order| match bound {
                        Bound::Gt => order.is_gt(),
                        Bound::Gte => order.is_ge(),
                        Bound::Lt => order.is_lt(),
                        Bound::Lte => order.is_le(),
                    })
                })
            }),
            Self::Bool {
                must,
                must_not,
                should,
            } => {
                must.iter().all(|query| query.matches(subject))
                    && !must_not.iter().any(|query| query.matches(subject))
                    && (should.is_empty()
                        || !must.is_empty()
                        || should.iter().any(|query| query.matches(subject)))
            }
        }
    }
}

impl Subject<'_> {
    /// The values of a mapped field. There are none for null.
    fn values(&self, field: &str) -> impl Iterator<Item = &Value> {
        let is_mapped = self.mapping.field(field).is_some();
        let name = match self.mapping.fields.contains_key(field) {
            true => field,
            false => field.rsplit_once('.').map_or(field, |(field, _)| field),
        };
        let stored = if is_mapped {
            self.source.get(name)
        } else {
            None
        };
        let (one, several) = match stored {
            Some(Value::Array(values)) => (None, Some(values)),
            other => (other, None),
        };
        let values = one.into_iter().chain(several.into_iter().flatten());
        values.filter(|value| !value.is_null())
    }

    /// Compares a stored value with another one, as the type of the field demands.
    fn compare(&self, field: &str, stored: &Value, other: &Value) -> Option<Ordering> {
        let kind = self.mapping.field(field)?.kind;
        let [stored, other] = [stored, other].map(plain);
        compare(kind, &stored, &other)
    }
}

/// Compares two texts as values of a field.
pub(crate) fn compare(kind: Kind, a: &str, b: &str) -> Option<Ordering> {
    match kind {
        Kind::Integer { .. } => match (a.parse::<i128>(), b.parse::<i128>()) {
            (Ok(a), Ok(b)) => Some(a.cmp(&b)),
            _ => a.parse::<f64>().ok()?.partial_cmp(&b.parse().ok()?),
        },
        Kind::Float { .. } => a.parse::<f64>().ok()?.partial_cmp(&b.parse().ok()?),
        Kind::Date { .. } => Some(date_ms(a)?.cmp(&date_ms(b)?)),
        Kind::Binary | Kind::Stored | Kind::Vector { .. } => None,
        Kind::Keyword | Kind::Text | Kind::Boolean | Kind::Flat => Some(a.cmp(b)),
    }
}

/// The text of a value without quotes.
pub(crate) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn words(text: &str) -> Vec<String> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    let words = words.filter(|word| !word.is_empty());
    words.map(str::to_lowercase).collect()
}
