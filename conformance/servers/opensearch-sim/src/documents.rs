//! Single documents.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::api::{Reply, Request};
use crate::cluster::{Index, write_target};
use crate::error::{Refusal, Result};
use crate::indices::{create_for_documents, shards};
use crate::parameters::Parameters;
use crate::server::Product;
use crate::shard::{Done, Written};
use crate::source;
use crate::version::{Condition, PRIMARY_TERM};

/// The longest id, in bytes.
const MAX_ID_BYTES: usize = 512;

/// One write of a document, from a request of its own or from a bulk request.
pub(crate) struct Write<'a> {
    pub(crate) id: &'a str,
    pub(crate) routing: Option<&'a str>,
    /// `None` to delete it.
    pub(crate) source: Option<&'a str>,
    pub(crate) condition: Condition,
}

impl Write<'_> {
    /// Rejects a write that cannot be valid, whatever is stored.
    pub(crate) fn check(&self) -> Result<()> {
        let len = self.id.len();
        if len > MAX_ID_BYTES {
            return Err(Refusal::invalid(format_args!(
                "id [{}] is too long, must be no longer than {MAX_ID_BYTES} bytes but was: {len}",
                self.id
            )));
        }
        match self.condition {
            Condition::Newer(version) | Condition::NewerOrEqual(version) if version < 0 => {
                Err(Refusal::invalid(format_args!(
                    "illegal version value [{version}] for version type [EXTERNAL]"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Applies the write.
    pub(crate) fn apply(self, index: &Index, product: Product) -> Result<Written> {
        index.check_writable()?;
        let Self { id, routing, .. } = self;
        if id.is_empty() {
            return Err(Refusal::illegal("if _id is specified it must not be empty"));
        }
        if index.mapping.requires_routing && routing.is_none() {
            let reason = format!("routing is required for [{}]/[{id}]", index.name);
            return Err(Refusal::new(400, "routing_missing_exception", reason));
        }
        if let Some(source) = self.source {
            index.mapping.check(id, source, product)?;
        }
        let gc_deletes = index.settings.gc_deletes()?;
        let stored = |source| {
            source::stored(
                source,
                &index.mapping.source,
                index.settings.derives_vectors(),
            )
        };
        let source = self.source.map(stored).transpose()?;
        let mut shard = index.shard(id, routing);
        let written = shard.write(id, routing, source, self.condition, gc_deletes);
        written.map_err(|why| Refusal::conflict(&index.name, id, why))
    }
}

/// The condition that a request gives.
pub(crate) fn condition(
    version: Option<i64>,
    version_type: Option<&str>,
    unchanged: (Option<u64>, Option<u64>),
) -> Result<Condition> {
    match (version, version_type, unchanged) {
        (None, None | Some("internal"), (None, None)) => Ok(Condition::Any),
        (None, None | Some("internal"), (Some(seq_no), Some(primary_term))) => {
            Ok(Condition::Unchanged {
                seq_no,
                primary_term,
            })
        }
        (Some(version), Some("external" | "external_gt"), (None, None)) => {
            Ok(Condition::Newer(version))
        }
        (Some(version), Some("external_gte"), (None, None)) => Ok(Condition::NewerOrEqual(version)),
        (Some(_), None | Some("internal"), (None, None)) => Err(Refusal::invalid(
            "internal versioning can not be used for optimistic concurrency control. Please use \
             `if_seq_no` and `if_primary_term` instead",
        )),
        (_, Some(other), _)
            if !["internal", "external", "external_gt", "external_gte"].contains(&other) =>
        {
            Err(Refusal::illegal(format!("No version type match [{other}]")))
        }
        (_, _, (Some(_), None) | (None, Some(_))) => Err(Refusal::invalid(
            "ifSeqNo and ifPrimaryTerm must be given together",
        )),
        _ => Err(Refusal::invalid(
            "compare and write operations can not be used with versions, and an external version \
             must be given",
        )),
    }
}

fn condition_of(parameters: &mut Parameters) -> Result<Condition> {
    let version_type = parameters.text("version_type");
    condition(
        parameters.number("version")?,
        version_type.as_deref(),
        (
            parameters.number("if_seq_no")?,
            parameters.number("if_primary_term")?,
        ),
    )
}

/// The fields of a response that every write has.
pub(crate) fn written(index: &str, id: &str, written: Written) -> Value {
    let result = match written.done {
        Done::Created => "created",
        Done::Updated => "updated",
        Done::Deleted => "deleted",
        Done::NotFound => "not_found",
    };
    json!({
        "_index": index,
        "_id": id,
        "_version": written.version,
        "result": result,
        "_shards": shards(1),
        "_seq_no": written.seq_no,
        "_primary_term": PRIMARY_TERM,
    })
}

pub(crate) fn status(done: Done) -> u16 {
    match done {
        Done::Created => 201,
        Done::Updated | Done::Deleted => 200,
        Done::NotFound => 404,
    }
}

/// An id for a document that comes without one.
pub(crate) fn new_id() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("generated-{:09}", COUNT.fetch_add(1, Ordering::Relaxed))
}

pub(crate) fn put(
    request: &mut Request<'_>,
    name: &str,
    id: &str,
    is_create: bool,
) -> Result<Reply> {
    let parameters = &mut request.parameters;
    let is_create = is_create || parameters.text("op_type").is_some_and(|t| t == "create");
    let condition = match (condition_of(parameters)?, is_create) {
        (Condition::Any, true) => Condition::Absent,
        (_, true) => {
            let reason = "create operations do not support versions. use index instead";
            return Err(Refusal::invalid(reason));
        }
        (condition, false) => condition,
    };
    let source = std::str::from_utf8(request.call.body)
        .map_err(|_| Refusal::new(400, "json_parse_exception", "Invalid UTF-8"))?;
    if source.trim().is_empty() {
        return Err(Refusal::new(
            400,
            "parse_exception",
            "request body is required",
        ));
    }
    write(request, name, id, Some(source), condition)
}

pub(crate) fn delete(request: &mut Request<'_>, name: &str, id: &str) -> Result<Reply> {
    let condition = condition_of(&mut request.parameters)?;
    write(request, name, id, None, condition)
}

fn write(
    request: &mut Request<'_>,
    name: &str,
    id: &str,
    source: Option<&str>,
    condition: Condition,
) -> Result<Reply> {
    let parameters = &mut request.parameters;
    let routing = parameters.text("routing");
    let requires_alias = parameters.flag("require_alias")?;
    let refreshes = refreshes(parameters)?;
    parameters.ignore(&["timeout", "wait_for_active_shards"]);
    request.finish()?;
    let write = Write {
        id,
        routing: routing.as_deref(),
        source,
        condition,
    };
    write.check()?;
    let cluster = &request.service.cluster;
    // Without an external version, a deletion has nothing to keep.
    let creates = source.is_some() || condition.is_external();
    if write_target(&cluster.read(), name, requires_alias)?.is_none() && creates {
        create_for_documents(&mut cluster.write(), name)?;
    }
    let indices = cluster.read();
    let index = write_target(&indices, name, requires_alias)?;
    let index = index.ok_or_else(|| Refusal::missing_index(name))?;
    let done = write.apply(index, request.product())?;
    if refreshes {
        index.refresh();
    }
    Ok((status(done.done), written(&index.name, id, done)))
}

/// Whether searches see the changes of this request when it is answered.
pub(crate) fn refreshes(parameters: &mut Parameters) -> Result<bool> {
    match parameters.text("refresh").as_deref() {
        None | Some("false") => Ok(false),
        Some("" | "true" | "wait_for") => Ok(true),
        Some(other) => Err(Refusal::illegal(format!(
            "Unknown value for refresh: [{other}]."
        ))),
    }
}

/// Changes some fields of a document that must exist.
pub(crate) fn update(request: &mut Request<'_>, name: &str, id: &str) -> Result<Reply> {
    let condition = condition_of(&mut request.parameters)?;
    let routing = request.parameters.text("routing");
    let refreshes = refreshes(&mut request.parameters)?;
    request.finish()?;
    let body = request.object()?;
    let Some(changes) = body.get("doc").and_then(Value::as_object) else {
        return Err(Refusal::unsupported("an update without [doc]"));
    };
    let indices = request.service.cluster.read();
    let index = write_target(&indices, name, false)?.ok_or_else(|| Refusal::missing_index(name))?;
    let stored = index.shard(id, routing.as_deref()).get(id).cloned();
    let Some(stored) = stored else {
        let reason = format!("[{id}]: document missing");
        return Err(Refusal::new(404, "document_missing_exception", reason).about(&index.name));
    };
    let mut source: serde_json::Map<String, Value> = serde_json::from_str(&stored.source)?;
    source.extend(changes.clone());
    let source = Value::Object(source).to_string();
    let write = Write {
        id,
        routing: routing.as_deref(),
        source: Some(&source),
        condition,
    };
    let done = write.apply(index, request.product())?;
    if refreshes {
        index.refresh();
    }
    Ok((200, written(&index.name, id, done)))
}

/// A document as the response has it.
#[derive(Serialize)]
struct Found<'a> {
    #[serde(rename = "_index")]
    index: &'a str,
    #[serde(rename = "_id")]
    id: &'a str,
    #[serde(rename = "_version")]
    version: i64,
    #[serde(rename = "_seq_no")]
    seq_no: u64,
    #[serde(rename = "_primary_term")]
    primary_term: u64,
    #[serde(rename = "_routing", skip_serializing_if = "Option::is_none")]
    routing: Option<&'a str>,
    found: bool,
    #[serde(rename = "_source", skip_serializing_if = "Option::is_none")]
    source: Option<&'a RawValue>,
}

/// Reads a document as it was written last, and returns the JSON of the response.
pub(crate) fn get(request: &mut Request<'_>, name: &str, id: &str) -> Result<(u16, String)> {
    let routing = request.parameters.text("routing");
    let source = request.parameters.text("_source");
    request
        .parameters
        .ignore(&["realtime", "preference", "refresh"]);
    request.finish()?;
    let indices = request.service.cluster.read();
    let index = write_target(&indices, name, false)?.ok_or_else(|| Refusal::missing_index(name))?;
    index.check_open()?;
    let shard = index.shard(id, routing.as_deref());
    let Some(document) = shard.get(id) else {
        let missing = json!({ "_index": index.name, "_id": id, "found": false });
        return Ok((404, missing.to_string()));
    };
    let source = match source.as_deref() {
        Some("false") => None,
        _ => Some(serde_json::from_str(&document.source)?),
    };
    let found = Found {
        index: &index.name,
        id,
        version: document.version,
        seq_no: document.seq_no,
        primary_term: PRIMARY_TERM,
        routing: document.routing.as_deref(),
        found: true,
        source,
    };
    Ok((200, serde_json::to_string(&found)?))
}

/// Reads documents as they were written last, each with the listed fields.
pub(crate) fn get_many(request: &mut Request<'_>, name: &str) -> Result<(u16, String)> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Wanted {
        #[serde(rename = "_id")]
        id: String,
        routing: Option<String>,
        #[serde(rename = "_source")]
        fields: Vec<String>,
    }
    request.finish()?;
    let wanted = request.object()?.remove("docs").unwrap_or_default();
    let wanted: Vec<Wanted> = serde_json::from_value(wanted)?;
    if wanted.is_empty() {
        return Err(Refusal::invalid(format_args!("no documents to get")));
    }
    let indices = request.service.cluster.read();
    let index = write_target(&indices, name, false)?;
    let mut found = Vec::new();
    for Wanted {
        id,
        routing,
        fields,
    } in wanted
    {
        let Some(index) = &index else {
            let error = json!({ "type": "index_not_found_exception" });
            found.push(json!({ "_index": name, "_id": id, "error": error }));
            continue;
        };
        index.check_open()?;
        let mut entry = json!({ "_index": index.name, "_id": id, "found": false });
        if let Some(document) = index.shard(&id, routing.as_deref()).get(&id) {
            let mut source: serde_json::Map<_, _> = serde_json::from_str(&document.source)?;
            source.retain(|field, _| fields.contains(field));
            entry["found"] = true.into();
            entry["_source"] = source.into();
        }
        found.push(entry);
    }
    Ok((200, json!({ "docs": found }).to_string()))
}
