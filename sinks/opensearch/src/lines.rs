//! Encodes rows as the lines of a bulk request, directly from the chunk.

use std::rc::Rc;

use mz_sink_guest::convergent::version;
use mz_sink_guest::json::{PlainText, push_bool, push_text};
use mz_sink_guest::nested::{self, Node};
use mz_sink_guest::wording::mismatch;
use mz_sink_guest::{Chunk, Error, Op, ValueRef};

use crate::fields::{DELETED_AT, Elements, Encoding, Field, TIMESTAMP, Table};
use crate::readers::rows_alias;

/// What is written for a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The row, or a tombstone if it was deleted.
    Change,
    /// A tombstone, whatever the row is. It hides the older document of a rejected row.
    Hide,
}

impl Kind {
    pub(crate) fn is_tombstone(self, chunk: &Chunk, row: usize) -> bool {
        self != Self::Change || chunk.op(row) == Op::Delete
    }
}

/// The rows of a chunk with the index of each.
pub(crate) struct Routed {
    pub(crate) chunk: Chunk,
    /// The partition of each row that is sent. Empty if the view has a single index.
    pub(crate) partitions: Vec<Option<Rc<str>>>,
}

impl Routed {
    pub(crate) fn partition(&self, row: usize) -> Option<&str> {
        self.partitions.get(row)?.as_deref()
    }
}

/// The lines for these rows. A server that has a newer version of a document keeps it.
pub(crate) fn body(
    table: &Table,
    routed: &Routed,
    rows: &[u32],
    kind: Kind,
    skips_pipeline: bool,
    now_ms: u64,
    capacity: usize,
) -> Result<Vec<u8>, Error> {
    let chunk = &routed.chunk;
    let mut out = Vec::with_capacity(capacity);
    let mut scratch = Vec::new();
    let mut digits = itoa::Buffer::new();
    for row in rows.iter().map(|row| *row as usize) {
        let is_deleted = kind.is_tombstone(chunk, row);
        let timestamp = chunk.timestamps()[row];
        out.extend_from_slice(br#"{"index":{"_id":"#);
        let mut is_sound = table.id.push(chunk, row, &mut scratch, &mut out);
        if let Some(partition) = routed.partition(row) {
            out.extend_from_slice(br#","_index":"#);
            push_text(rows_alias(partition).as_bytes(), &mut out);
        }
        if let Some(routing) = &table.routing {
            out.extend_from_slice(br#","routing":"#);
            is_sound &= routing.push(chunk, row, &mut scratch, &mut out);
        }
        if is_deleted && skips_pipeline {
            out.extend_from_slice(br#","pipeline":"_none""#);
        }
        out.extend_from_slice(br#","version_type":"external","version":"#);
        let version = version(timestamp, is_deleted);
        out.extend_from_slice(digits.format(version).as_bytes());
        out.extend_from_slice(b"}}\n{");
        if is_deleted {
            push_ms(DELETED_AT, now_ms, &mut out);
            out.push(b',');
        } else {
            is_sound &= push_fields(&table.fields, chunk, row, &mut out);
        }
        push_ms(TIMESTAMP, timestamp, &mut out);
        out.extend_from_slice(b"}\n");
        if !is_sound {
            return Err(mismatch(&table.view));
        }
    }
    Ok(out)
}

/// The id of a row's document; `None` if its key has a null.
pub(crate) fn id(table: &Table, chunk: &Chunk, row: u32) -> Option<String> {
    let mut out = Vec::new();
    if !table
        .id
        .push(chunk, row as usize, &mut Vec::new(), &mut out)
    {
        return None;
    }
    serde_json::from_slice(&out).ok()
}

/// An object with only these fields of a row; `None` if a value does not have its column's type.
pub(crate) fn fields(fields: &[&Field], chunk: &Chunk, row: usize) -> Option<Vec<u8>> {
    let mut out = vec![b'{'];
    if !push_fields(fields.iter().copied(), chunk, row, &mut out) {
        return None;
    }
    // Remove the trailing comma.
    out.pop_if(|last| *last == b',');
    out.push(b'}');
    Some(out)
}

fn push_ms(name: &str, ms: u64, out: &mut Vec<u8>) {
    push_text(name.as_bytes(), out);
    out.push(b':');
    out.extend_from_slice(itoa::Buffer::new().format(ms).as_bytes());
}

/// Writes the fields that are not null, each with a comma after it. Returns false when a value does
/// not have its column's type.
fn push_fields<'a>(
    fields: impl IntoIterator<Item = &'a Field>,
    chunk: &Chunk,
    row: usize,
    out: &mut Vec<u8>,
) -> bool {
    let mut is_sound = true;
    for field in fields {
        if let Some(value) = chunk.columns()[field.column].get(row) {
            out.extend_from_slice(&field.label);
            is_sound &= push_value(field, value, out);
            out.push(b',');
        }
    }
    is_sound
}

fn push_value(field: &Field, value: ValueRef<'_>, out: &mut Vec<u8>) -> bool {
    match (field.encoding, value) {
        (Encoding::Bool, ValueRef::Bool(value)) => push_bool(value, out),
        (Encoding::Text(None), ValueRef::Text(value)) => push_text(value.as_bytes(), out),
        (Encoding::Text(Some(plain)), value) => return push_quoted(plain, value, out),
        (Encoding::Number(Some(plain)), ValueRef::Float(value)) if !value.is_finite() => {
            return push_quoted(plain, ValueRef::Float(value), out);
        }
        (Encoding::Number(Some(plain)), value) => return plain.push(value, out),
        (Encoding::Number(None), ValueRef::Text(value)) => {
            // `NaN` is the only numeric value without digits.
            match value.ends_with(|c: char| c.is_ascii_digit()) {
                true => out.extend_from_slice(value.as_bytes()),
                false => push_text(value.as_bytes(), out),
            }
        }
        (Encoding::Timestamp, ValueRef::Int(_)) => {
            let start = out.len();
            let is_sound = push_quoted(PlainText::Timestamp, value, out);
            if let Some(space) = out[start..].iter_mut().find(|byte| **byte == b' ') {
                *space = b'T';
            }
            out.pop();
            out.extend_from_slice(b"Z\"");
            return is_sound;
        }
        (Encoding::Json, ValueRef::Text(value)) => out.extend_from_slice(value.as_bytes()),
        (Encoding::Typed, ValueRef::Text(value)) => match &field.value_type {
            Some(ty) => ty.write_json(value, out),
            None => return false,
        },
        (Encoding::Nested(shape, elements), ValueRef::Text(value)) => {
            match nested::parse(value, shape) {
                Some(node) => push_node(&node, elements, out),
                None => push_text(value.as_bytes(), out),
            }
        }
        _ => return false,
    }
    true
}

fn push_node(node: &Node<'_>, elements: Elements, out: &mut Vec<u8>) {
    let mut separator = b"".as_slice();
    match node {
        Node::Null => out.extend_from_slice(b"null"),
        Node::Text(text) => push_element(text, elements, out),
        Node::List(nodes) => {
            out.push(b'[');
            for node in nodes {
                out.extend_from_slice(std::mem::replace(&mut separator, b","));
                push_node(node, elements, out);
            }
            out.push(b']');
        }
        Node::Map(entries) => {
            out.push(b'{');
            for (key, node) in entries {
                out.extend_from_slice(std::mem::replace(&mut separator, b","));
                push_text(key.as_bytes(), out);
                out.push(b':');
                push_node(node, elements, out);
            }
            out.push(b'}');
        }
    }
}

fn push_element(text: &str, elements: Elements, out: &mut Vec<u8>) {
    match elements {
        Elements::Booleans if matches!(text, "t" | "f") => push_bool(text == "t", out),
        Elements::Timestamps if text.contains(' ') => {
            let utc = text.strip_suffix("+00").unwrap_or(text);
            push_text(format!("{}Z", utc.replacen(' ', "T", 1)).as_bytes(), out);
        }
        // Anything but a valid JSON number is quoted, so that no value becomes syntax.
        Elements::Numbers | Elements::Timestamps if text.parse::<serde_json::Number>().is_ok() => {
            out.extend_from_slice(text.as_bytes());
        }
        _ => push_text(text.as_bytes(), out),
    }
}

fn push_quoted(plain: PlainText, value: ValueRef<'_>, out: &mut Vec<u8>) -> bool {
    out.push(b'"');
    let is_sound = plain.push(value, out);
    out.push(b'"');
    is_sound
}
