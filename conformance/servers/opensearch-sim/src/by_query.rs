//! Deletes the documents that a query finds.

use serde_json::{Value, json};

use crate::api::{Reply, Request};
use crate::documents::{Write, refreshes};
use crate::error::{Refusal, Result};
use crate::search::{found, views};
use crate::version::{Condition, PRIMARY_TERM};

/// A document that has changed since the last refresh is not deleted. That is a conflict.
pub(crate) fn delete(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    let parameters = &mut request.parameters;
    let expand = parameters.text("expand_wildcards");
    let goes_on = parameters
        .text("conflicts")
        .is_some_and(|text| text == "proceed");
    let refreshes = refreshes(parameters)?;
    let max_docs: Option<usize> = parameters.number("max_docs")?;
    parameters.ignore(&["timeout", "wait_for_completion", "scroll_size", "slices"]);
    request.finish()?;
    let body = request.object()?;
    let query = body.get("query");
    let query = query.ok_or_else(|| Refusal::invalid("query is missing"))?;
    let max_docs = max_docs.or(body
        .get("max_docs")
        .and_then(Value::as_u64)
        .map(|n| n as usize));
    let indices = request.service.cluster.read();
    let mut matching = found(&views(&indices, expression, expand.as_deref())?, query)?;
    matching.truncate(max_docs.unwrap_or(usize::MAX));
    let total = matching.len();
    let mut deleted = 0;
    let mut conflicts = 0;
    for (index, document) in &matching {
        let index = &indices[index];
        let write = Write {
            id: &document.id,
            routing: document.routing.as_deref(),
            source: None,
            condition: Condition::Unchanged {
                seq_no: document.seq_no,
                primary_term: PRIMARY_TERM,
            },
        };
        match write.apply(index, request.product()) {
            Ok(_) => deleted += 1,
            Err(refusal) if refusal.status == 409 => conflicts += 1,
            Err(refusal) => return Err(refusal),
        }
        if refreshes {
            index.refresh();
        }
    }
    let status = if conflicts > 0 && !goes_on { 409 } else { 200 };
    Ok((
        status,
        json!({
            "took": 1,
            "timed_out": false,
            "total": total,
            "deleted": deleted,
            "version_conflicts": conflicts,
            "failures": [],
        }),
    ))
}
