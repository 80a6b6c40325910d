//! Idempotency keys, which identify a change, and correlation keys, which identify the row that it
//! changes. Both stay the same when a change is delivered again.
//!
//! A target that remembers a change's idempotency key can discard duplicates. The key cannot
//! include the position in a batch, because batches are cut differently after a restart. It does
//! include the position within a timestamp, because a timestamp always has the same rows in the
//! same order. Pinned by `conformance/fixtures/vectors/keys.json`.

use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::chunk::{Chunk, Value};
use crate::text;
use crate::types::View;

/// Returns the key that identifies one change, as 64 lower-case hex digits. It is the SHA-256 of a
/// canonical JSON array of `"change"` or `"snapshot"`, the sink id, view name, timestamp, row key
/// and position within the timestamp.
///
/// A snapshot row and a change with the same row key and timestamp get different idempotency keys,
/// because both can be sent: the row by a worker that lost its epoch, and the change by its
/// successor, whose snapshot is from an earlier time.
pub fn idempotency_key(
    sink_id: &str,
    view: &View,
    chunk: &Chunk,
    row: usize,
    is_snapshot: bool,
) -> String {
    let kind = if is_snapshot { "snapshot" } else { "change" };
    positional_key(kind, sink_id, view, chunk, row)
}

/// Returns the dead-letter id for a duplicated key. It differs from the idempotency key, because a
/// rejected change of that key can have the same timestamp and position.
pub(crate) fn violation_key(sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    positional_key("violation", sink_id, view, chunk, row)
}

/// Returns the id of the line that records the delivery of a withheld row.
pub(crate) fn tombstone_key(sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    positional_key("tombstone", sink_id, view, chunk, row)
}

/// Returns the id of the line that records that another row has displaced this one.
pub(crate) fn displacement_key(sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    positional_key("displacement", sink_id, view, chunk, row)
}

fn positional_key(kind: &str, sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    hash(&(
        kind,
        sink_id,
        &view.name,
        chunk.timestamps[row].to_string(),
        key(view, chunk, row),
        chunk.ordinals[row],
    ))
}

/// Returns the key that all changes of one row share: the SHA-256 of the sink id, view name and row
/// key.
pub fn correlation_key(sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    correlation_key_of(sink_id, view, &key(view, chunk, row))
}

pub(crate) fn correlation_key_of(sink_id: &str, view: &View, key: &[Option<String>]) -> String {
    hash(&(sink_id, &view.name, key))
}

/// Returns the row's key in human-readable form: a JSON array of its values in Materialize's text
/// format.
pub fn key_text(view: &View, chunk: &Chunk, row: usize) -> String {
    serde_json::json!(key(view, chunk, row)).to_string()
}

/// Returns the values of the key columns in Materialize's text format.
pub fn key(view: &View, chunk: &Chunk, row: usize) -> Vec<Option<String>> {
    let text_of = |column: &usize| match chunk.columns[*column].get(row) {
        Value::Null => None,
        value => Some(text::to_string(value, &view.columns[*column].ty)),
    };
    view.key.iter().map(text_of).collect()
}

fn hash(parts: &impl Serialize) -> String {
    let text = serde_json_canonicalizer::to_string(parts)
        .expect("texts, whole numbers and lists of them have a canonical form");
    hex::encode(Sha256::digest(text.as_bytes()))
}
