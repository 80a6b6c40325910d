//! `rank_by`: the order of a query's rows.

use std::cmp::Ordering;
use std::collections::HashMap;

use serde::Deserialize;
use serde_json::Value as Json;

use crate::bm25::TextQuery;
use crate::coerce::coerce;
use crate::error::{Refusal, Result};
use crate::filter::{Filter, compare_by};
use crate::schema::{DistanceMetric, Schema, Type};
use crate::store::Namespace;
use crate::value::{Id, Value};

/// A row of the response before its attributes are selected.
pub(crate) struct Ranked<'a> {
    pub(crate) id: &'a Id,
    pub(crate) stored: &'a [Value],
    pub(crate) distance: Option<f64>,
}

/// One key of an ordering by attributes. `None` means the id.
pub(crate) struct Key {
    attribute: Option<usize>,
    descending: bool,
}

pub(crate) enum Rank {
    /// Orders by these keys. Without a key, the order is that of the ids.
    Attributes(Vec<Key>),
    /// By descending score, without the documents that score zero.
    Text(TextQuery),
    /// By descending dot product with a sparse vector, without the documents that share no dimension.
    Sparse(usize, HashMap<String, f64>),
    /// An exact search, for both `ANN` and `kNN`.
    Nearest {
        attribute: usize,
        metric: DistanceMetric,
        target: Box<[f32]>,
    },
}

impl Rank {
    pub(crate) fn compile(json: Option<&Json>, schema: &Schema) -> Result<Self> {
        let Some(json) = json else {
            return Ok(Rank::Attributes(Vec::new()));
        };
        match json.as_array().map(Vec::as_slice) {
            Some([Json::String(_), Json::String(order)]) if order == "asc" || order == "desc" => {
                Ok(Rank::Attributes(vec![key(json, schema)?]))
            }
            Some(keys @ [Json::Array(_), ..]) => {
                let keys = keys
                    .iter()
                    .map(|json| key(json, schema))
                    .collect::<Result<_>>()?;
                Ok(Rank::Attributes(keys))
            }
            Some([Json::String(name), Json::String(word), target])
                if word == "ANN" || word == "kNN" =>
            {
                nearest(name, target, schema)
            }
            Some([Json::String(name), word, target]) if word == "SparseKNN" => {
                let has_index = |at: &usize| schema.attributes[*at].sparse_knn.is_some();
                let attribute = schema.find(name).filter(has_index).ok_or_else(|| {
                    Refusal::bad(format_args!(
                        "rank_by: attribute `{name}` has no sparse_knn index"
                    ))
                })?;
                Ok(Rank::Sparse(attribute, HashMap::deserialize(target)?))
            }
            Some([Json::String(_), ..]) => TextQuery::compile(json, schema).map(Rank::Text),
            _ => Err(Refusal::bad(
                "rank_by must be an array such as [\"id\",\"asc\"]",
            )),
        }
    }

    /// Returns the rows `offset..offset + limit` of the matching documents in this order.
    pub(crate) fn page<'a>(
        &self,
        namespace: &'a Namespace,
        filter: Option<&Filter>,
        offset: usize,
        limit: usize,
    ) -> Vec<Ranked<'a>> {
        let ranked = |(id, stored): (&'a Id, &'a [Value])| Ranked {
            id,
            stored,
            distance: None,
        };
        let best = |mut rows: Vec<(f64, (&'a Id, &'a [Value]))>| {
            rows.sort_unstable_by(|(a, (a_id, _)), (b, (b_id, _))| {
                b.total_cmp(a).then(a_id.cmp(b_id))
            });
            let page = rows.into_iter().skip(offset).take(limit);
            Vec::from_iter(page.map(|(score, row)| Ranked {
                distance: Some(score),
                ..ranked(row)
            }))
        };
        let matching = namespace.matching(filter);
        let keys = match self {
            Rank::Attributes(keys) => keys,
            Rank::Text(query) => {
                let scores = query.scores(namespace);
                let scored = matching.filter_map(|row| Some((*scores.get(row.0)?, row)));
                return best(scored.filter(|(score, _)| *score > 0.0).collect());
            }
            Rank::Sparse(attribute, target) => {
                let scored = matching.filter_map(|row| {
                    let Some(Value::Sparse(weights)) = row.1.get(*attribute) else {
                        return None;
                    };
                    let products = weights
                        .iter()
                        .filter_map(|(name, weight)| Some(target.get(name)? * f64::from(*weight)));
                    Some((products.reduce(|sum, product| sum + product)?, row))
                });
                return best(scored.collect());
            }
            Rank::Nearest {
                attribute,
                metric,
                target,
            } => {
                let mut rows: Vec<Ranked<'_>> = matching
                    .filter_map(|(id, stored)| match stored.get(*attribute) {
                        Some(Value::Vector(vector)) => Some(Ranked {
                            id,
                            stored,
                            distance: Some(distance(*metric, vector, target)),
                        }),
                        _ => None,
                    })
                    .collect();
                rows.sort_unstable_by(|a, b| {
                    a.distance
                        .partial_cmp(&b.distance)
                        .unwrap_or(Ordering::Equal)
                        .then_with(|| a.id.cmp(b.id))
                });
                return rows.into_iter().skip(offset).take(limit).collect();
            }
        };
        let by_id = match keys.first() {
            None => Some(false),
            Some(key) if key.attribute.is_none() => Some(key.descending),
            Some(_) => None,
        };
        if let Some(descending) = by_id {
            let page = namespace.page_by_id(filter, descending, offset, limit);
            return page.into_iter().map(ranked).collect();
        }
        let mut rows: Vec<_> = matching.collect();
        rows.sort_unstable_by(|a, b| {
            keys.iter()
                .fold(Ordering::Equal, |order, key| {
                    order.then_with(|| {
                        let order = compare_by(key.attribute, *a, *b);
                        if key.descending {
                            order.reverse()
                        } else {
                            order
                        }
                    })
                })
                .then_with(|| a.0.cmp(b.0))
        });
        rows.into_iter()
            .skip(offset)
            .take(limit)
            .map(ranked)
            .collect()
    }
}

fn key(json: &Json, schema: &Schema) -> Result<Key> {
    let (name, order) = <(String, String)>::deserialize(json)
        .map_err(|_| Refusal::bad("rank_by: expected [attribute, \"asc\"|\"desc\"]"))?;
    let descending = match order.as_str() {
        "asc" => false,
        "desc" => true,
        _ => return Err(Refusal::bad("rank_by: the order must be asc or desc")),
    };
    if name == "id" {
        return Ok(Key {
            attribute: None,
            descending,
        });
    }
    let attribute = schema.find(&name).ok_or_else(|| {
        Refusal::bad(format_args!(
            "rank_by: attribute `{name}` not found in schema"
        ))
    })?;
    let found = &schema.attributes[attribute];
    if !matches!(found.ty, Type::Scalar(_)) || !found.filterable {
        return Err(Refusal::bad(format_args!(
            "rank_by: attribute `{name}` cannot be ordered by"
        )));
    }
    Ok(Key {
        attribute: Some(attribute),
        descending,
    })
}

fn nearest(name: &str, target: &Json, schema: &Schema) -> Result<Rank> {
    let attribute = schema.find(name).ok_or_else(|| {
        Refusal::bad(format_args!(
            "rank_by: attribute `{name}` not found in schema"
        ))
    })?;
    let ty = schema.attributes[attribute].ty;
    let metric = if ty.is_vector() { schema.metric } else { None };
    let Some(metric) = metric else {
        return Err(Refusal::bad(format_args!(
            "rank_by: attribute `{name}` is not a vector"
        )));
    };
    let mut vector = Value::deserialize(target)
        .map_err(|_| Refusal::unsupported("a vector given as an expression"))?;
    coerce(&mut vector, ty).map_err(|problem| Refusal::bad(format_args!("rank_by: {problem}")))?;
    let Value::Vector(target) = vector else {
        return Err(Refusal::bad("rank_by: the vector must not be null"));
    };
    Ok(Rank::Nearest {
        attribute,
        metric,
        target,
    })
}

fn distance(metric: DistanceMetric, a: &[f32], b: &[f32]) -> f64 {
    let pairs = || a.iter().zip(b).map(|(a, b)| (f64::from(*a), f64::from(*b)));
    match metric {
        DistanceMetric::EuclideanSquared => pairs().map(|(a, b)| (a - b) * (a - b)).sum(),
        DistanceMetric::CosineDistance => {
            let dot: f64 = pairs().map(|(a, b)| a * b).sum();
            let norm = |vector: &[f32]| {
                let square: f64 = vector.iter().map(|x| f64::from(*x) * f64::from(*x)).sum();
                square.sqrt()
            };
            let norms = norm(a) * norm(b);
            // The real distance of a zero vector is unknown. Here it is that of orthogonal vectors.
            if norms == 0.0 { 1.0 } else { 1.0 - dot / norms }
        }
    }
}
