//! A write without row values, which shows whether a namespace rejects every write.
//!
//! The probe has the schema, the condition and the columns of a real write, and is embedded like one. It is
//! a tombstone with timestamp 0, so readers do not see it, it replaces no row, and every row replaces it.

use mz_sink_guest::Error;
use serde_json::{Map, Value, json};

use crate::encode;
use crate::ids::IdRule;
use crate::schema::Table;

const UUID: &str = "ffffffff-ffff-4fff-bfff-ffffffffffff";

fn id(table: &Table) -> Value {
    match table.id {
        IdRule::Uint { .. } | IdRule::NonNegative { .. } => json!((1_u64 << 53) - 1),
        IdRule::Uuid { .. } => json!(UUID),
        IdRule::Text(_) => json!("mz-wasm-sink-probe"),
    }
}

/// The body of the probe.
pub(super) fn upsert(table: &Table) -> Result<Vec<u8>, Error> {
    let schema: Map<String, Value> = serde_json::from_str(&table.schema)?;
    let is_native = |name: &str| {
        table
            .transforms
            .iter()
            .any(|t| t.is_native() && t.attribute == name)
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
            // These include `deleted`, `mz_timestamp` and `written_at`.
            Some("bool") => json!(true),
            Some("int" | "uint") => json!(0),
            Some("float") => json!(0.5),
            Some("uuid") => json!(UUID),
            Some("datetime") => json!("2000-01-01T00:00:00.000001Z"),
            Some("string") => json!("probe"),
            _ => json!(table.placeholder(name)),
        };
        encode::open_column(name, &mut out);
        out.extend_from_slice(value.to_string().as_bytes());
    }
    encode::close(table, &mut out);
    Ok(out)
}

/// The body of a write that deletes the probe's document, but no real one with the same id.
pub(super) fn delete(table: &Table) -> Vec<u8> {
    let request = json!({
        "create_namespace": false,
        "deletes": [id(table)],
        "delete_condition": ["And", [["deleted", "Eq", true], ["written_at", "Eq", 0]]],
    });
    request.to_string().into_bytes()
}
