//! Ingest pipelines. Only the processor `lowercase` is emulated, and only for bulk requests.

use serde_json::{Value, json};

use crate::api::{Reply, Request};
use crate::cluster::{Cluster, Index, locked};
use crate::error::{Refusal, Result};

/// Handles `PUT /_ingest/pipeline/{name}`.
pub(crate) fn put(request: &mut Request<'_>, name: &str) -> Result<Reply> {
    request.finish()?;
    let body = Value::Object(request.object()?);
    let field = |processor: &Value| {
        let field = processor["lowercase"]["field"].as_str().map(str::to_owned);
        field.ok_or_else(|| Refusal::unsupported("this processor"))
    };
    let processors = body["processors"].as_array().into_iter().flatten();
    let fields = processors.map(field).collect::<Result<_>>()?;
    locked(&request.service.cluster.pipelines).insert(name.into(), fields);
    Ok((200, json!({ "acknowledged": true })))
}

/// Handles `GET /_ingest/pipeline/{name}`.
pub(crate) fn get(request: &mut Request<'_>, name: &str) -> Result<Reply> {
    request.finish()?;
    let processor = |field: &String| json!({ "lowercase": { "field": field } });
    Ok(match locked(&request.service.cluster.pipelines).get(name) {
        Some(fields) => {
            let processors = Vec::from_iter(fields.iter().map(processor));
            (200, json!({ name: { "processors": processors } }))
        }
        None => (404, json!({})),
    })
}

/// Returns the document that the pipelines of an index make of `source`, or `None` if there are none.
/// `requested` replaces the default pipeline, but not the final one.
pub(crate) fn run(
    cluster: &Cluster,
    index: &Index,
    requested: Option<&str>,
    source: &str,
) -> Result<Option<String>> {
    let first = requested.or(index.settings.get("default_pipeline"));
    let names = [first, index.settings.get("final_pipeline")];
    let mut changed: Option<String> = None;
    for name in names.into_iter().flatten().filter(|name| *name != "_none") {
        let fields = locked(&cluster.pipelines).get(name).cloned();
        let missing = || Refusal::illegal(format!("pipeline with id [{name}] does not exist"));
        let mut document: Value = serde_json::from_str(changed.as_deref().unwrap_or(source))?;
        for field in fields.ok_or_else(missing)? {
            let Some(text) = document[&field].as_str() else {
                let reason = format!("field [{field}] not present as part of path [{field}]");
                return Err(Refusal::illegal(reason));
            };
            document[&field] = json!(text.to_lowercase());
        }
        changed = Some(document.to_string());
    }
    Ok(changed)
}
