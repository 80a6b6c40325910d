//! Finds embeddings that are stored already.

use std::collections::HashMap;

use mz_sink_guest::{Chunk, Clock, Error, Http, Log};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{Client, Trouble};
use crate::encode::{self, Made};
use crate::schema::Table;
use crate::transform::SOURCE_HASH;
use crate::vector;

/// The encoded size of the vectors that one query returns. As JSON numbers they are about three times
/// as large.
const QUERY_BYTES: usize = 2 << 20;

#[derive(Deserialize)]
struct Page {
    rows: Vec<Value>,
}

/// The embeddings of those `rows` that have a document with the same source hash in one of `namespaces`.
pub(super) fn stored_vectors<H: Http + Clock + Log>(
    client: &Client<H>,
    table: &Table,
    chunk: &Chunk,
    rows: &[u32],
    namespaces: &[String],
) -> Result<Made, Error> {
    let mut found = Made::new();
    let attributes: Vec<&str> = table
        .transforms
        .iter()
        .map(|t| t.settings.attribute.as_str())
        .collect();
    let included = [&attributes[..], &[SOURCE_HASH]].concat();
    for namespace in namespaces {
        let missing: Vec<u32> = rows
            .iter()
            .copied()
            .filter(|row| !found.contains_key(row))
            .collect();
        for part in missing.chunks((QUERY_BYTES / table.least_bytes()).max(1)) {
            let ids = part
                .iter()
                .map(|&row| encode::id(table, chunk, row as usize))
                .collect::<Result<Vec<_>, _>>()?;
            let hashes: Vec<_> = part
                .iter()
                .map(|&row| encode::source_hash(table, chunk, row as usize))
                .collect();
            let query = json!({
                "rank_by": ["id", "asc"],
                "filters": ["And", [["id", "In", ids], [SOURCE_HASH, "In", hashes]]],
                "limit": part.len(),
                "include_attributes": included,
            });
            let page: Page = match client
                .retrying(|| client.query_by_key(namespace, query.to_string().into_bytes()))
            {
                Ok(page) => page,
                // It was deleted, or written with other settings.
                Err(Trouble::NoNamespace(_) | Trouble::BadRequest(_)) => break,
                Err(error) => return Err(error.of_idempotent()),
            };
            let by_hash: HashMap<_, _> = page
                .rows
                .iter()
                .map(|document| (document[SOURCE_HASH].as_str(), document))
                .collect();
            found.extend(part.iter().zip(&hashes).filter_map(|(&row, hash)| {
                let document = by_hash.get(&hash.as_deref())?;
                let vectors = attributes.iter().map(|name| {
                    let numbers = Vec::<f32>::deserialize(&document[name]).ok()?;
                    Some(Some(vector::encoded(&numbers)))
                });
                Some((row, vectors.collect::<Option<_>>()?))
            }));
        }
    }
    Ok(found)
}
