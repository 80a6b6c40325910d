//! Searches and counts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::api::{Reply, Request};
use crate::cluster::Indices;
use crate::error::{Refusal, Result};
use crate::indices::shards;
use crate::mapping::Mapping;
use crate::names::{Wildcards, resolve};
use crate::query::{Query, Subject};
use crate::shard::Document;
use crate::sort::{self, SortKey, SortValue};
use crate::version::PRIMARY_TERM;

/// What a search sees of one index.
pub(crate) struct View {
    index: String,
    mapping: Mapping,
    /// The filters of the aliases that were named. A document must match one of them.
    filters: Vec<Query>,
    documents: Vec<Arc<Document>>,
    max_result_window: usize,
}

/// What a search sees now.
pub(crate) fn views(
    indices: &Indices,
    expression: &str,
    expand_wildcards: Option<&str>,
) -> Result<Vec<View>> {
    let targets = resolve(indices, expression, Wildcards::parse(expand_wildcards))?;
    let views = targets.into_iter().map(|target| {
        target.index.check_open()?;
        Ok(View {
            index: target.index.name.clone(),
            mapping: target.index.mapping.clone(),
            filters: target.filters.into_iter().cloned().collect(),
            documents: target.index.visible(),
            max_result_window: target.index.settings.max_result_window(),
        })
    });
    views.collect()
}

/// The body of a search.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Search {
    query: Option<Value>,
    size: Option<usize>,
    from: Option<usize>,
    sort: Value,
    search_after: Option<Vec<Value>>,
    pit: Option<Pit>,
    #[serde(rename = "_source")]
    source: Value,
    track_total_hits: Value,
    version: bool,
    seq_no_primary_term: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pit {
    id: String,
    #[serde(rename = "keep_alive")]
    _keep_alive: Option<String>,
}

/// A document that matches.
struct Hit<'a> {
    view: &'a View,
    document: &'a Arc<Document>,
    sort: Vec<SortValue>,
}

/// The response to a search.
#[derive(Serialize)]
struct Found<'a> {
    took: u64,
    timed_out: bool,
    #[serde(rename = "_shards")]
    shards: Value,
    hits: Hits<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pit_id: Option<&'a str>,
}

#[derive(Serialize)]
struct Hits<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<Value>,
    max_score: Option<f64>,
    hits: Vec<Shown<'a>>,
}

/// A hit as the response has it. The source is exactly what was written, unless only some of its fields
/// are wanted.
#[derive(Serialize)]
struct Shown<'a> {
    #[serde(rename = "_index")]
    index: &'a str,
    #[serde(rename = "_id")]
    id: &'a str,
    #[serde(rename = "_score")]
    score: Option<f64>,
    #[serde(rename = "_source", skip_serializing_if = "Option::is_none")]
    source: Option<Box<RawValue>>,
    #[serde(rename = "_version", skip_serializing_if = "Option::is_none")]
    version: Option<i64>,
    #[serde(rename = "_routing", skip_serializing_if = "Option::is_none")]
    routing: Option<&'a str>,
    #[serde(rename = "_seq_no", skip_serializing_if = "Option::is_none")]
    seq_no: Option<u64>,
    #[serde(rename = "_primary_term", skip_serializing_if = "Option::is_none")]
    primary_term: Option<u64>,
    #[serde(skip_serializing_if = "Value::is_null")]
    sort: Value,
}

/// Runs a search, and returns the JSON of its response.
pub(crate) fn run(request: &mut Request<'_>, expression: Option<&str>) -> Result<String> {
    let parameters = &mut request.parameters;
    let expand = parameters.text("expand_wildcards");
    let mut search: Search = match request.call.body {
        b"" => Search::default(),
        body => serde_json::from_slice(body)?,
    };
    search.size = parameters.number("size")?.or(search.size);
    search.from = parameters.number("from")?.or(search.from);
    parameters.ignore(&[
        "ignore_unavailable",
        "allow_no_indices",
        "preference",
        "routing",
        "rest_total_hits_as_int",
        "typed_keys",
        "request_cache",
    ]);
    request.finish()?;
    let cluster = &request.service.cluster;
    let views = match &search.pit {
        Some(pit) if expression.is_none() => cluster.pits().get(&pit.id)?,
        Some(_) => {
            let reason = "[indices] cannot be used with point in time";
            return Err(Refusal::invalid(reason));
        }
        None => {
            let expression = expression.unwrap_or("_all");
            Arc::new(views(&cluster.read(), expression, expand.as_deref())?)
        }
    };
    let size = search.size.unwrap_or(10);
    let from = search.from.unwrap_or(0);
    for view in &*views {
        if from + size > view.max_result_window {
            return Err(Refusal::illegal(format!(
                "Result window is too large, from + size must be less than or equal to: [{}] but \
                 was [{}].",
                view.max_result_window,
                from + size
            )));
        }
    }
    let mappings: Vec<_> = views.iter().map(|view| &view.mapping).collect();
    let keys = sort::parse(
        &search.sort,
        &mappings,
        search.pit.is_some(),
        request.product(),
    );
    let keys = keys.map_err(|refusal| {
        Refusal::new(400, "search_phase_execution_exception", "all shards failed")
            .because(refusal.kind, refusal.reason)
    })?;
    let mut hits = matching(&views, search.query.as_ref(), &keys)?;
    let total = hits.len();
    if !keys.is_empty() {
        hits.sort_by(|a, b| sort::order(&keys, &a.sort, &b.sort));
    }
    if let Some(after) = &search.search_after {
        let after = after_values(after, &keys, from)?;
        hits.retain(|hit| sort::order(&keys, &hit.sort, &after).is_gt());
    }
    let hits = hits.into_iter().skip(from).take(size);
    let hits = hits.map(|hit| shown(&hit, &search, &keys));
    let hits: Vec<Shown<'_>> = hits.collect::<Result<_>>()?;
    let is_counted = search.track_total_hits != false;
    let found = Found {
        took: 1,
        timed_out: false,
        shards: shards(views.len()),
        hits: Hits {
            total: is_counted.then(|| json!({ "value": total, "relation": "eq" })),
            max_score: None,
            hits,
        },
        pit_id: search.pit.as_ref().map(|pit| pit.id.as_str()),
    };
    Ok(serde_json::to_string(&found)?)
}

fn after_values(after: &[Value], keys: &[SortKey], from: usize) -> Result<Vec<SortValue>> {
    if after.len() != keys.len() {
        return Err(Refusal::illegal(format!(
            "search_after has {} value(s) but sort has {}.",
            after.len(),
            keys.len()
        )));
    }
    if from > 0 {
        let reason = "`from` parameter must be set to 0 when `search_after` is used.";
        return Err(Refusal::invalid(reason));
    }
    let text = |value: &Value| (!value.is_null()).then(|| crate::query::plain(value));
    Ok(after.iter().map(text).collect())
}

/// The documents that match, in any order.
fn matching<'a>(
    views: &'a [View],
    query: Option<&Value>,
    keys: &[SortKey],
) -> Result<Vec<Hit<'a>>> {
    let query = query.map_or(Ok(Query::All), Query::parse)?;
    let mut hits = Vec::new();
    for view in views {
        for (position, document) in view.documents.iter().enumerate() {
            let source: Value = serde_json::from_str(&document.source)?;
            let subject = Subject {
                id: &document.id,
                source: &source,
                mapping: &view.mapping,
            };
            let is_shown =
                view.filters.is_empty() || view.filters.iter().any(|f| f.matches(&subject));
            if is_shown && query.matches(&subject) {
                let sort = keys.iter();
                let sort = sort.map(|key| key.value(&document.id, &source, position));
                let sort = sort.collect();
                hits.push(Hit {
                    view,
                    document,
                    sort,
                });
            }
        }
    }
    Ok(hits)
}

fn shown<'a>(hit: &Hit<'a>, search: &Search, keys: &[SortKey]) -> Result<Shown<'a>> {
    let document = hit.document;
    Ok(Shown {
        index: &hit.view.index,
        id: &document.id,
        score: None,
        source: filtered(&document.source, &search.source)?,
        version: search.version.then_some(document.version),
        routing: document.routing.as_deref(),
        seq_no: search.seq_no_primary_term.then_some(document.seq_no),
        primary_term: search.seq_no_primary_term.then_some(PRIMARY_TERM),
        sort: match keys {
            [] => Value::Null,
            keys => sort::values(keys, &hit.sort),
        },
    })
}

/// The fields of the source that the search asks for.
fn filtered(source: &str, wanted: &Value) -> Result<Option<Box<RawValue>>> {
    let wanted = wanted.get("includes").unwrap_or(wanted);
    let names = match wanted {
        Value::Bool(false) => return Ok(None),
        Value::Null | Value::Bool(true) => {
            return Ok(Some(RawValue::from_string(source.to_owned())?));
        }
        Value::Array(names) => names.as_slice(),
        one => std::slice::from_ref(one),
    };
    let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
    let mut source: Map<String, Value> = serde_json::from_str(source)?;
    source.retain(|name, _| {
        names
            .iter()
            .any(|wanted| crate::names::matches(wanted, name))
    });
    Ok(Some(serde_json::value::to_raw_value(&source)?))
}

/// Counts documents.
pub(crate) fn count(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    let expand = request.parameters.text("expand_wildcards");
    request
        .parameters
        .ignore(&["ignore_unavailable", "allow_no_indices"]);
    request.finish()?;
    let body = request.object()?;
    let query = body.get("query");
    let views = views(
        &request.service.cluster.read(),
        expression,
        expand.as_deref(),
    )?;
    let is_plain = query.is_none() && views.iter().all(|view| view.filters.is_empty());
    let count = match is_plain {
        true => views.iter().map(|view| view.documents.len()).sum(),
        false => matching(&views, query, &[])?.len(),
    };
    Ok((
        200,
        json!({ "count": count, "_shards": shards(views.len()) }),
    ))
}

/// The documents that match a query, each with the name of its index.
pub(crate) fn found(views: &[View], query: &Value) -> Result<Vec<(String, Arc<Document>)>> {
    let hits = matching(views, Some(query), &[])?.into_iter();
    let found = hits.map(|hit| (hit.view.index.clone(), hit.document.clone()));
    Ok(found.collect())
}
