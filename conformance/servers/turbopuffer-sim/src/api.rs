//! The paths of the API, and the functions that they call.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use emulator::{Answer, Api, Call};
use serde_json::{Value as Json, json};

use crate::account::Permission;
use crate::embeddings;
use crate::error::{Refusal, Result};
use crate::limits::Limits;
use crate::plan::check_filterable_again;
use crate::query;
use crate::request::WriteRequest;
use crate::schema::Schema;
use crate::shared::Shared;
use crate::store::{Namespace, read, write};
use crate::value::Value;
use crate::write::write as write_documents;

#[derive(Clone, Copy)]
enum Operation {
    Write,
    Query,
    Delete,
    List,
    Schema,
    UpdateSchema,
    Metadata,
    UpdateMetadata,
    HintCacheWarm,
    Embed,
    /// The real service has this path, but the emulator does not.
    Unsupported,
    /// The real service does not have this path either.
    Unknown,
}

/// A recognised method and path.
#[derive(Clone, Copy)]
struct Route<'a> {
    operation: Operation,
    /// The name in logs and counts.
    pattern: &'static str,
    namespace: &'a str,
}

fn route<'a>(method: &str, path: &'a str) -> Route<'a> {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let (operation, pattern) = match (method, parts.as_slice()) {
        ("POST", ["v2", "namespaces", _]) => (Operation::Write, "POST /v2/namespaces/{ns}"),
        ("POST", ["v2", "namespaces", _, "query"]) => {
            (Operation::Query, "POST /v2/namespaces/{ns}/query")
        }
        ("DELETE", ["v2", "namespaces", _]) => (Operation::Delete, "DELETE /v2/namespaces/{ns}"),
        ("GET", ["v1", "namespaces"]) => (Operation::List, "GET /v1/namespaces"),
        ("GET", ["v1", "namespaces", _, "schema"]) => {
            (Operation::Schema, "GET /v1/namespaces/{ns}/schema")
        }
        ("POST", ["v1", "namespaces", _, "schema"]) => {
            (Operation::UpdateSchema, "POST /v1/namespaces/{ns}/schema")
        }
        ("GET", ["v1" | "v2", "namespaces", _, "metadata"]) => {
            (Operation::Metadata, "GET /v2/namespaces/{ns}/metadata")
        }
        ("PATCH", ["v1", "namespaces", _, "metadata"]) => (
            Operation::UpdateMetadata,
            "PATCH /v1/namespaces/{ns}/metadata",
        ),
        ("GET", ["v1", "namespaces", _, "hint_cache_warm"]) => (
            Operation::HintCacheWarm,
            "GET /v1/namespaces/{ns}/hint_cache_warm",
        ),
        ("POST", ["v1", "embeddings"]) => (Operation::Embed, "POST /v1/embeddings"),
        ("POST", ["v2", "namespaces", _, "explain_query" | "async"])
        | ("POST", ["v1", "namespaces", _, "_debug", "recall"])
        | ("GET", ["v1", "namespaces", _, "operations", _]) => {
            (Operation::Unsupported, "unsupported")
        }
        _ => (Operation::Unknown, "unknown"),
    };
    Route {
        operation,
        pattern,
        namespace: parts.get(2).copied().unwrap_or_default(),
    }
}

impl Api for Shared {
    fn route(&self, method: &str, path: &str) -> &'static str {
        route(method, path).pattern
    }

    fn max_body_bytes(&self) -> usize {
        self.limits.request_bytes
    }

    fn latency(&self, method: &str, path: &str) -> Duration {
        let route = route(method, path);
        let mut model = self.latency_model();
        match (&mut *model, route.operation) {
            (None, _) => Duration::ZERO,
            (Some(model), Operation::Write | Operation::Delete | Operation::UpdateSchema) => {
                model.of_write(route.namespace, self.started.elapsed())
            }
            (Some(model), _) => model.of_read(),
        }
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        let header = call.headers.get("authorization");
        let given = header.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let is_allowed = {
            let keys = self.api_keys();
            keys.is_empty() || keys.iter().any(|key| given == Some(key))
        };
        if !is_allowed {
            return refused(&Refusal::new(401, "invalid API key"));
        }
        match run(self, call) {
            Ok(json) => Answer::new(200, json),
            Err(refusal) if refusal.text.is_empty() => Answer::new(refusal.status, ""),
            Err(refusal) => refused(&refusal),
        }
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        refused(&Refusal::new(status, text))
    }
}

fn refused(refusal: &Refusal) -> Answer {
    let body = json!({ "status": "error", "error": refusal.text });
    Answer::json(refusal.status, &body)
}

/// Runs a request. Returns the JSON of a response with status 200.
fn run(shared: &Shared, call: &Call<'_>) -> Result<Vec<u8>> {
    let route = route(call.method, call.path);
    let name = route.namespace;
    let missing = || Refusal::missing_namespace(name);
    let account = shared.account().clone();
    account.require(match route.operation {
        Operation::Write
        | Operation::Delete
        | Operation::UpdateSchema
        | Operation::UpdateMetadata => Permission::Write,
        Operation::List => Permission::List,
        _ => Permission::Read,
    })?;
    match route.operation {
        Operation::Write => {
            account.check_values(call.body)?;
            let slot = shared.store.slot(name)?;
            // The body is parsed before the lock is taken, so that concurrent writes parse in
            // parallel.
            let request: WriteRequest = serde_json::from_slice(call.body)?;
            let mut limits: Limits = shared.limits.clone();
            if let Some(rows) = call.fault.by_filter_rows {
                limits.delete_by_filter_rows = rows;
                limits.patch_by_filter_rows = rows;
            }
            let mut namespace = write(&slot);
            let backlog =
                shared.unindexed(namespace.as_ref().map(|n| n.backlog).unwrap_or_default());
            if shared
                .indexer()
                .indexing
                .is_some_and(|limits| backlog.exceeds(limits))
                && !request.ignores_backlog()
            {
                return Err(Refusal::new(429, "too much unindexed data"));
            }
            let response =
                write_documents(name, &mut namespace, request, &limits, &account, backlog)?;
            Ok(serde_json::to_vec(&response)?)
        }
        Operation::Query => {
            let slot = shared.store.slot(name)?;
            query::answer(read(&slot).as_ref().ok_or_else(missing)?, call.body)
        }
        Operation::Delete => {
            let deleted = write(&shared.store.slot(name)?).take();
            deleted.ok_or_else(missing)?;
            reply(&json!({ "status": "OK" }))
        }
        Operation::List => list(shared, call.query),
        Operation::Schema => {
            let slot = shared.store.slot(name)?;
            reply(
                &read(&slot)
                    .as_ref()
                    .ok_or_else(missing)?
                    .schema
                    .to_json(false),
            )
        }
        Operation::UpdateSchema => {
            let entries: BTreeMap<String, Json> = serde_json::from_slice(call.body)?;
            let slot = shared.store.slot(name)?;
            let mut guard = write(&slot);
            let namespace = guard.as_mut().ok_or_else(missing)?;
            let mut schema: Schema = namespace.schema.clone();
            let metric = schema.metric;
            schema.declare(&entries, metric, true)?;
            check_filterable_again(namespace, &schema, &shared.limits)?;
            namespace.schema = schema;
            namespace.updated_at = jiff::Timestamp::now();
            reply(&namespace.schema.to_json(false))
        }
        Operation::Metadata => {
            let slot = shared.store.slot(name)?;
            reply(&metadata(shared, read(&slot).as_ref().ok_or_else(missing)?))
        }
        Operation::UpdateMetadata => {
            let update = serde_json::from_slice(call.body)?;
            let slot = shared.store.slot(name)?;
            let mut guard = write(&slot);
            let namespace = guard.as_mut().ok_or_else(missing)?;
            namespace.settings.update(&update);
            reply(&metadata(shared, namespace))
        }
        Operation::HintCacheWarm => {
            let slot = shared.store.slot(name)?;
            read(&slot).as_ref().ok_or_else(missing)?;
            reply(&json!({ "status": "ACCEPTED", "message": "cache warm hint accepted" }))
        }
        Operation::Embed => reply(&embeddings::embed(call.body)?),
        Operation::Unsupported => Err(Refusal::unsupported("this endpoint")),
        Operation::Unknown => Err(Refusal::new(404, "")),
    }
}

fn reply(json: &Json) -> Result<Vec<u8>> {
    Ok(serde_json::to_vec(json)?)
}

fn metadata(shared: &Shared, namespace: &Namespace) -> Json {
    let backlog = shared.unindexed(namespace.backlog);
    let index = if backlog.rows > 0.0 {
        json!({
            "status": "updating",
            "unindexed_rows": backlog.rows.ceil() as u64,
            "unindexed_bytes": backlog.bytes.ceil() as u64,
        })
    } else {
        json!({ "status": "up-to-date" })
    };
    let bytes: usize = namespace
        .documents
        .values()
        .take(SAMPLED_DOCUMENTS)
        .map(|document| document.iter().map(Value::logical_bytes).sum::<usize>())
        .sum();
    let stored = namespace.documents.len();
    let rows = namespace.counted_rows.swap(stored, Relaxed);
    let mut metadata = json!({
        "approx_logical_bytes": bytes * rows / stored.clamp(1, SAMPLED_DOCUMENTS),
        "approx_row_count": rows,
        "created_at": namespace.created_at.to_string(),
        "updated_at": namespace.updated_at.to_string(),
        "last_write_at": namespace.last_write_at.to_string(),
        "encryption": namespace.settings.encryption,
        "index": index,
        "schema": namespace.schema.to_json(true),
    });
    if let Some(sharding) = namespace.settings.sharding {
        metadata["sharding"] = json!(sharding);
    }
    if let Some(pinning) = namespace.settings.pinning {
        metadata["pinning"] = json!(pinning);
    }
    metadata
}

/// A larger namespace's size is extrapolated, because the real service does not scan for metadata.
const SAMPLED_DOCUMENTS: usize = 1000;

const DEFAULT_PAGE: usize = 100;
const MAX_PAGE: usize = 1000;

fn list(shared: &Shared, query: &str) -> Result<Vec<u8>> {
    let mut prefix = String::new();
    let mut cursor = String::new();
    let mut page_size = DEFAULT_PAGE;
    for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
        match &*name {
            "prefix" => prefix = value.into_owned(),
            "cursor" => cursor = value.into_owned(),
            "page_size" => {
                page_size = value
                    .parse()
                    .ok()
                    .filter(|size| (1..=MAX_PAGE).contains(size))
                    .ok_or_else(|| {
                        Refusal::bad(format_args!("page_size must be 1 to {MAX_PAGE}"))
                    })?;
            }
            _ => {}
        }
    }
    let mut names = shared.store.list(&prefix, &cursor, page_size + 1);
    let more = names.len() > page_size;
    names.truncate(page_size);
    let mut answer = json!({
        "namespaces": names.iter().map(|name| json!({ "id": name })).collect::<Vec<_>>(),
    });
    if let (true, Some(last)) = (more, names.last()) {
        answer["next_cursor"] = json!(last);
    }
    reply(&answer)
}
