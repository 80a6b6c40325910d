//! Keys for changes, and for what the changes are about. They are the same on every repeat.
//!
//! A target that remembers the key of a change can ignore a repeat of it. The position in a batch
//! cannot be part of this key, because batches are cut differently after a restart. The position
//! within a timestamp can, because a timestamp always has the same rows in the same order. Pinned
//! by `conformance/fixtures/vectors/keys.json`.

use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::chunk::{Chunk, Value};
use crate::text;
use crate::types::View;

/// Names one change: 64 lower-case hex digits, the SHA-256 of the canonical JSON array of
/// `"change"` or `"snapshot"`, sink id, view name, time, key and position within the time.
///
/// A row of a snapshot and a change with the same key and time have different names, because both
/// can be sent: the row by a worker that lost its epoch, and the change by its successor, whose
/// snapshot is from an earlier time.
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

/// Names the report of a duplicated key. A change of that key can have the same time and position, and be
/// rejected.
pub(crate) fn violation_key(sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    positional_key("violation", sink_id, view, chunk, row)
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

/// Names what a change is about, whenever it happens: the SHA-256 of sink id, view name and key.
pub fn correlation_key(sink_id: &str, view: &View, chunk: &Chunk, row: usize) -> String {
    correlation_key_of(sink_id, view, &key(view, chunk, row))
}

pub(crate) fn correlation_key_of(sink_id: &str, view: &View, key: &[Option<String>]) -> String {
    hash(&(sink_id, &view.name, key))
}

/// The key for people: a JSON array of its values in Materialize's own text form.
pub fn key_text(view: &View, chunk: &Chunk, row: usize) -> String {
    serde_json::json!(key(view, chunk, row)).to_string()
}

/// The values of the key columns in Materialize's own text form.
pub(crate) fn key(view: &View, chunk: &Chunk, row: usize) -> Vec<Option<String>> {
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
