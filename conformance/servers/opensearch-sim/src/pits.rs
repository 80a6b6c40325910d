//! Points in time: searches of the same documents, whatever changes meanwhile.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::api::{Reply, Request};
use crate::error::{Refusal, Result};
use crate::indices::shards;
use crate::search::{View, views};
use crate::server::Product;

/// The open points in time by id.
#[derive(Default)]
pub(crate) struct Pits {
    open: HashMap<String, Arc<Vec<View>>>,
    count: u64,
}

impl Pits {
    pub(crate) fn get(&self, id: &str) -> Result<Arc<Vec<View>>> {
        self.open.get(id).cloned().ok_or_else(|| {
            Refusal::new(404, "search_phase_execution_exception", "all shards failed").because(
                "search_context_missing_exception",
                "No search context found for this id",
            )
        })
    }
}

pub(crate) fn create(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    if request.parameters.text("keep_alive").is_none() {
        return Err(Refusal::invalid("keep alive not specified"));
    }
    let expand = request.parameters.text("expand_wildcards");
    request
        .parameters
        .ignore(&["preference", "routing", "allow_partial_pit_creation"]);
    request.finish()?;
    let cluster = &request.service.cluster;
    let found = views(&cluster.read(), expression, expand.as_deref())?;
    let shards = shards(found.len());
    let mut pits = cluster.pits();
    pits.count += 1;
    let id = format!("point-in-time-{}", pits.count);
    pits.open.insert(id.clone(), Arc::new(found));
    let reply = match request.product() {
        Product::OpenSearch => json!({ "pit_id": id, "_shards": shards, "creation_time": 0 }),
        Product::Elasticsearch => json!({ "id": id, "_shards": shards }),
    };
    Ok((200, reply))
}

pub(crate) fn delete(request: &mut Request<'_>) -> Result<Reply> {
    request.finish()?;
    let body = request.object()?;
    let given = body.get("pit_id").or(body.get("id"));
    let ids = match given {
        Some(Value::Array(ids)) => ids.iter().filter_map(Value::as_str).collect(),
        Some(Value::String(id)) => vec![id.as_str()],
        _ => return Err(Refusal::invalid("no pit ids specified")),
    };
    let mut pits = request.service.cluster.pits();
    let removed: Vec<_> = ids
        .iter()
        .map(|id| pits.open.remove(*id).is_some())
        .collect();
    let count = removed.iter().filter(|removed| **removed).count();
    let reply = match request.product() {
        Product::OpenSearch => {
            let pits = ids.iter().zip(&removed);
            let pits = pits.map(|(id, removed)| json!({ "pit_id": id, "successful": removed }));
            json!({ "pits": pits.collect::<Vec<_>>() })
        }
        Product::Elasticsearch => json!({ "succeeded": true, "num_freed": count }),
    };
    Ok((if count == 0 { 404 } else { 200 }, reply))
}
