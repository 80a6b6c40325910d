//! The write endpoint. It first plans the whole write, and then applies it.
//!
//! ```text
//! JSON ─parse─► WriteRequest ─plan (may refuse)─► Plan ─apply (cannot fail)─► namespace
//! ```

use serde::Serialize;

use crate::account::Account;
use crate::backlog::Backlog;
use crate::error::{Refusal, Result};
use crate::filter::Subject;
use crate::limits::Limits;
use crate::plan::{Batch, Plan};
use crate::request::WriteRequest;
use crate::settings::Settings;
use crate::store::{Document, Namespace};
use crate::value::{Id, Value};

/// The response to a write.
#[derive(Default, Serialize)]
pub(crate) struct WriteResponse {
    status: &'static str,
    message: &'static str,
    rows_affected: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_upserted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_patched: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_deleted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows_remaining: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    upserted_ids: Vec<Id>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    patched_ids: Vec<Id>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deleted_ids: Vec<Id>,
    billing: WriteBilling,
}

#[derive(Default, Serialize)]
struct WriteBilling {
    billable_logical_bytes_written: usize,
}

/// The rows that one kind of operation changed.
#[derive(Default)]
struct Applied {
    rows: u64,
    ids: Vec<Id>,
    bytes: usize,
}

impl Applied {
    fn add(&mut self, id: &Id, bytes: usize, keep_id: bool) {
        self.rows += 1;
        self.bytes += bytes;
        if keep_id {
            self.ids.push(id.clone());
        }
    }
}

/// Applies a write to the slot of a namespace, which may be empty. Either all of it is applied, or
/// nothing.
pub(crate) fn write(
    name: &str,
    place: &mut Option<Namespace>,
    mut request: WriteRequest,
    limits: &Limits,
    account: &Account,
    mut backlog: Backlog,
) -> Result<WriteResponse> {
    request.is_supported()?;
    if place.is_none() && !request.creates_namespace()? {
        return Err(Refusal::missing_namespace(name));
    }
    let keep_ids = request.return_affected_ids;
    let stored = place.as_ref().map(|namespace| &namespace.settings);
    let settings = Settings::after_write(stored, request.encryption.take(), request.sharding)?;
    let plan = Plan::new(place.as_ref(), request, limits, account)?;
    let response = apply(place, plan, keep_ids);
    backlog.rows += response.rows_affected as f64;
    backlog.bytes += response.billing.billable_logical_bytes_written as f64;
    if let Some(namespace) = place {
        namespace.backlog = backlog;
        namespace.settings = settings;
    }
    Ok(response)
}

fn apply(place: &mut Option<Namespace>, plan: Plan, keep_ids: bool) -> WriteResponse {
    let Plan {
        schema,
        delete_matches,
        patch_matches,
        filter_patch,
        upserts,
        patches,
        deletes,
        upsert_condition,
        patch_condition,
        delete_condition,
        rows_remaining,
        used,
    } = plan;
    let namespace = place.get_or_insert_with(|| Namespace::new(schema.clone()));
    namespace.schema = schema;
    let width = namespace.schema.attributes.len();
    let documents = &mut namespace.documents;
    let before = documents.len();

    let mut deleted = Applied::default();
    for id in delete_matches {
        documents.remove(&id);
        deleted.add(&id, 0, keep_ids);
    }

    let mut patched = Applied::default();
    for id in patch_matches {
        if let Some(document) = documents.get_mut(&id) {
            merge(document, filter_patch.iter().cloned(), width);
            patched.add(&id, bytes_of(document), keep_ids);
        }
    }

    let mut upserted = Applied::default();
    for batch in upserts {
        let Batch { ids, columns } = batch;
        let mut columns: Vec<_> = columns
            .into_iter()
            .map(|(index, values)| (index, values.into_iter()))
            .collect();
        for id in ids {
            let mut document: Document = (0..width).map(|_| Value::Null).collect();
            let mut bytes = 0;
            for (index, values) in &mut columns {
                if let Some(value) = values.next()
                    && !value.is_null()
                {
                    bytes += value.logical_bytes();
                    document[*index] = value;
                }
            }
            let place = documents.entry(id);
            let id = place.key();
            match (&place, &upsert_condition) {
                (std::collections::hash_map::Entry::Occupied(stored), Some(condition))
                    if !condition.matches(Subject {
                        id,
                        stored: stored.get(),
                        new: &document,
                    }) => {}
                _ => {
                    upserted.add(id, bytes, keep_ids);
                    place.insert_entry(document);
                }
            }
        }
    }

    for batch in patches {
        let Batch { ids, columns } = batch;
        let mut columns: Vec<_> = columns
            .into_iter()
            .map(|(index, values)| (index, values.into_iter()))
            .collect();
        for id in ids {
            let new: Vec<(usize, Value)> = columns
                .iter_mut()
                .filter_map(|(index, values)| values.next().map(|value| (*index, value)))
                .collect();
            let Some(document) = documents.get_mut(&id) else {
                continue;
            };
            if let Some(condition) = &patch_condition {
                let mut values = vec![Value::Null; width];
                for (index, value) in &new {
                    values[*index] = value.clone();
                }
                if !condition.matches(Subject {
                    id: &id,
                    stored: document,
                    new: &values,
                }) {
                    continue;
                }
            }
            merge(document, new.into_iter(), width);
            patched.add(&id, bytes_of(document), keep_ids);
        }
    }

    for id in deletes {
        match &delete_condition {
            // A delete without a condition does not look at the document, so a missing one is
            // counted, too.
            None => {
                documents.remove(&id);
            }
            Some(condition) => {
                let Some(stored) = documents.get(&id) else {
                    continue;
                };
                if !condition.matches(Subject {
                    id: &id,
                    stored,
                    new: &[],
                }) {
                    continue;
                }
                documents.remove(&id);
            }
        }
        deleted.add(&id, 0, keep_ids);
    }

    if documents.len() != before || deleted.rows > 0 {
        namespace.forget_order();
    }
    let now = jiff::Timestamp::now();
    namespace.updated_at = now;
    namespace.last_write_at = now;
    WriteResponse {
        status: "OK",
        message: "documents committed successfully",
        rows_affected: upserted.rows + patched.rows + deleted.rows,
        rows_upserted: Some(upserted.rows).filter(|rows| used.upsert && *rows > 0),
        rows_patched: used.patch.then_some(patched.rows),
        rows_deleted: used.delete.then_some(deleted.rows),
        rows_remaining,
        billing: WriteBilling {
            billable_logical_bytes_written: upserted.bytes + patched.bytes,
        },
        upserted_ids: upserted.ids,
        patched_ids: patched.ids,
        deleted_ids: deleted.ids,
    }
}

/// Overwrites the attributes that the patch has.
fn merge(document: &mut Document, new: impl Iterator<Item = (usize, Value)>, width: usize) {
    if document.len() < width {
        let mut wider = std::mem::take(document).into_vec();
        wider.resize(width, Value::Null);
        *document = wider.into();
    }
    for (index, value) in new {
        if !matches!(value, Value::Absent) {
            document[index] = value;
        }
    }
}

fn bytes_of(document: &Document) -> usize {
    document.iter().map(Value::logical_bytes).sum()
}
