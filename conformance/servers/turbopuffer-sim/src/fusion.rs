//! Reciprocal rank fusion of the results of a multi-query.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::Deserialize;
use serde_json::Value as Json;

use crate::error::{Refusal, Result};
use crate::query::Row;

const DEFAULT_RANK_CONSTANT: u32 = 60;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    rank_constant: Option<NonZeroU32>,
    weights: Option<Vec<f64>>,
}

/// Returns each row once, with its score as its distance: best first, and ties by id.
pub(crate) fn fuse<'a>(rerank_by: &Json, rankings: Vec<Vec<Row<'a>>>) -> Result<Vec<Row<'a>>> {
    let options = match rerank_by.as_array().map(Vec::as_slice) {
        Some([name]) if name == "RRF" => Options::default(),
        Some([name, options]) if name == "RRF" => Options::deserialize(options)?,
        Some(_) => {
            return Err(Refusal::shape(
                "rerank_by must be [\"RRF\"] or [\"RRF\", options]",
            ));
        }
        None => return Err(Refusal::unsupported("reranking with a model")),
    };
    let constant = (options.rank_constant).map_or(DEFAULT_RANK_CONSTANT, NonZeroU32::get);
    let weights = options.weights.unwrap_or(vec![1.0; rankings.len()]);
    if weights.len() != rankings.len() || weights.iter().any(|weight| *weight <= 0.0) {
        return Err(Refusal::bad("each query needs one positive weight"));
    }
    let mut fused = BTreeMap::new();
    for (rows, weight) in rankings.into_iter().zip(weights) {
        for (rank, row) in (1_u32..).zip(rows) {
            let (score, first) = fused.entry(row.id).or_insert_with(|| (0.0, row.clone()));
            *score += weight / (f64::from(constant) + f64::from(rank));
            for attribute in row.attributes {
                if first
                    .attributes
                    .iter()
                    .all(|(name, _)| *name != attribute.0)
                {
                    first.attributes.push(attribute);
                }
            }
        }
    }
    let mut fused = Vec::from_iter(fused.into_values());
    fused.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    let scored = fused.into_iter().map(|(score, mut row)| {
        row.distance = Some(score);
        row
    });
    Ok(scored.collect())
}
