//! Writes without row values, which show whether a namespace rejects documents whatever their values are.
//!
//! A probe has the schema and the columns of a real write, and is embedded like one. It has three steps:
//!
//! 1. A tombstone with timestamp 0. Readers do not see it, it replaces no row, and every row replaces it.
//! 2. A live document with the same id, because a server that is over a quota may still accept tombstones.
//!    It is conditional on the id being unused, so the server checks it and then skips it.
//! 3. A delete of the tombstone.

use mz_sink_guest::convergent::{Place, Unsent};
use mz_sink_guest::{Clock, Error, Http, Log};
use serde_json::{Map, Value, json};

use super::recovery::unsent;
use super::writes::Writes;
use crate::client::{CHECK_SCHEMA, FIX_THE_CAUSE, Operation, Trouble, Written};
use crate::encode;
use crate::ids::IdRule;
use crate::schema::Table;

/// Distinguishes the probe's document from a row with the same id.
const GENERATION: u64 = (1 << 53) - 1;

const UUID: &str = "ffffffff-ffff-4fff-bfff-ffffffffffff";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Document {
    Tombstone,
    Live,
}

impl<H: Http + Clock + Log> Writes<'_, H> {
    /// Fails if the namespace rejects writes whatever their rows are. The server's message can be shown,
    /// because these requests have no row values. Returns whether the namespace needs another schema than
    /// the configured one, which explains a rejection.
    pub(super) fn probe(&self, view: usize, place: &Place) -> Result<bool, Unsent> {
        let table = &self.tables[view];
        let declared = self.client.declare(&place.name, table);
        let has_other_schema = matches!(
            declared,
            Err(Trouble::SchemaConflict(_) | Trouble::BadRequest(_))
        ) && self
            .sink
            .schemas
            .fall_back(self.client, table, &place.name)?;
        if !has_other_schema && let Err(Trouble::SchemaConflict(failure)) = declared {
            let message = format!(
                "turbopuffer rejects the configured schema of view `{}`: {}",
                table.view, failure.message
            );
            return Err(Error::permanent("schema-conflict", message)
                .advise(format!(
                    "If you changed `types` or `id_type`, change it back; otherwise {}",
                    self.sink.document.start_again()
                ))
                .into());
        }
        let is_option_suspected = declared.is_err() && !table.customized.is_empty();
        let advice = if is_option_suspected {
            CHECK_SCHEMA
        } else {
            FIX_THE_CAUSE
        };
        let mut may_arrive_late = false;
        let mut send = |document| -> Result<Written, Unsent> {
            let body = upsert(table, document, self.stamp.written_at_ms)?;
            let body = self.sink.schemas.adapt(table, &place.name, body);
            let written = self.with_retries(table, || {
                let name = &place.name;
                let body = body.clone();
                let written = self.client.start_write(name, body, Operation::Probe).wait();
                may_arrive_late |= document == Document::Live
                    && matches!(written, Err(Trouble::MaybeProcessed(_)));
                written
            });
            written.map_err(|trouble| failed(trouble, view, place, advice))
        };
        send(Document::Tombstone)?;
        let live = send(Document::Live);
        // If a request for the live document may still arrive, keep the tombstone, which blocks it.
        if !may_arrive_late {
            let remove = || self.client.write(&place.name, delete(table));
            if live.as_ref().is_ok_and(|live| live.rows_upserted > Some(0)) {
                // Another worker's probe deleted the tombstone, so readers can see the document.
                let removed = self.client.retrying(remove);
                removed.map_err(|trouble| unsent(trouble, view, place))?;
            } else {
                // If this fails, a harmless tombstone remains.
                let _ = remove();
            }
        }
        live.map(|_| has_other_schema)
    }

    /// The error for a write of rows that cannot be recovered. If its status does not explain it, a probe
    /// may fail too, with a message that can be shown.
    pub(super) fn explain(&self, trouble: Trouble, view: usize, place: &Place) -> Unsent {
        if trouble.is_unexplained()
            && let Err(error @ Unsent::Error(Error::Permanent(_))) = self.probe(view, place)
        {
            return error;
        }
        unsent(trouble, view, place)
    }
}

fn failed(trouble: Trouble, view: usize, place: &Place, advice: &str) -> Unsent {
    let Trouble::RowsRejected(failure, rejection) = trouble else {
        return unsent(trouble, view, place);
    };
    let message = format!(
        "turbopuffer returned {} for namespace `{}`, even for a test document without row values: \
         {}",
        rejection.status,
        place.name,
        rejection.quoted()
    );
    Error::permanent(failure.code, message)
        .advise(advice)
        .into()
}

fn id(table: &Table) -> Value {
    match table.id {
        IdRule::Uint { .. } | IdRule::NonNegative { .. } => json!((1_u64 << 53) - 1),
        IdRule::Uuid { .. } => json!(UUID),
        IdRule::Text(_) => json!("mz-wasm-sink-probe"),
    }
}

/// The body of a write of the probe's document.
fn upsert(table: &Table, document: Document, written_at_ms: u64) -> Result<Vec<u8>, Error> {
    let schema: Map<String, Value> = serde_json::from_str(&table.schema)?;
    let is_native = |name: &str| {
        table
            .transforms
            .iter()
            .any(|t| crate::transform::is_native(t) && t.settings.attribute == name)
    };
    let mut out = format!(
        r#"{{"create_namespace":false,"upsert_columns":{{"id":[{}"#,
        id(table)
    )
    .into_bytes();
    for (name, entry) in &schema {
        if name == "id" || is_native(name) {
            continue;
        }
        let value = match entry.get("type").unwrap_or(entry).as_str() {
            _ if name == "deleted" => json!(document == Document::Tombstone),
            _ if name == "generation" => json!(GENERATION),
            _ if name == "written_at" => json!(written_at_ms),
            Some("bool") => json!(true),
            // These include `mz_timestamp`.
            Some("int" | "uint") => json!(0),
            Some("float") => json!(0.5),
            Some("uuid") => json!(UUID),
            Some("datetime") => json!("2000-01-01T00:00:00.000001Z"),
            Some("string") => json!("probe"),
            Some("{}f16") => json!({ "0": 1 }),
            Some(ty) if ty.starts_with("[]") => json!([]),
            _ => json!(table.placeholder(name)),
        };
        encode::open_column(name, &mut out);
        out.extend_from_slice(value.to_string().as_bytes());
    }
    match document {
        Document::Tombstone => encode::close(table, &mut out),
        Document::Live => {
            out.extend_from_slice(br#"]},"upsert_condition":["id","Eq",null]"#);
            encode::close_schema(table, &mut out);
        }
    }
    Ok(out)
}

/// The body of a write that deletes the probe's document, but no real one with the same id.
fn delete(table: &Table) -> Vec<u8> {
    let request = json!({
        "create_namespace": false,
        "deletes": [id(table)],
        "delete_condition": ["generation", "Eq", GENERATION],
    });
    request.to_string().into_bytes()
}
