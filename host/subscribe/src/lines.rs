//! The JSON lines that `mz-wasm-sink tail` prints for a batch. Internal.

use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::json::{self, RowWriter};
use mz_sink_text::{Type, write_json_string};
use serde_json::json;

use crate::batch::{Batch, Schema};
use crate::row::is_nested;

/// Appends a line with the members of [`mz_sink_core::live::line`], and those needed to resume.
pub fn write_rows(batch: &Batch, out: &mut Vec<u8>) {
    let exact = |time: u64| {
        if time > 1 << 53 {
            json!(time.to_string())
        } else {
            json!(time)
        }
    };
    let views: Vec<_> = batch.schemas.iter().map(|it| &it.view.name).collect();
    let head = json!({
        "format": 1,
        "lower": batch.info.committed.map(exact),
        "upper": exact(batch.info.upper),
        "snapshot": !batch.info.snapshot_of.is_empty(),
        "first": batch.is_first,
        "last": batch.token.is_some(),
        "views": views,
        "replace": batch.replace().collect::<Vec<_>>(),
        "token": batch.token,
    });
    open_object(&head, "rows", out);
    let (mut position, mut rows) = (batch.offset, Vec::new());
    write_array(&batch.chunks, out, |chunk, out| {
        let view = &batch.schemas[chunk.view as usize].view;
        rows.clear();
        json::write_rows(chunk, view, position, 0..chunk.rows(), &mut rows);
        out.extend_from_slice(&rows[1..rows.len() - 1]);
        position += chunk.rows() as u64;
    });
    out.extend_from_slice(b"}\n");
}

/// Appends a line of the format `parts-v1`, which the Python and npm packages read. Its values are
/// column-major, so that a reader converts a whole column at once.
pub fn write_part(batch: &Batch, out: &mut Vec<u8>) {
    let head = json!({
        "type": "batch",
        "first": batch.is_first,
        "replace": batch.replace().collect::<Vec<_>>(),
        "frontier": batch.frontier().map(|it| it.to_string()),
        "token": batch.token,
    });
    open_object(&head, "changes", out);
    write_array(&batch.chunks, out, |chunk, out| {
        write_chunk(batch, chunk, out)
    });
    out.extend_from_slice(b"}\n");
}

fn write_chunk(batch: &Batch, chunk: &Chunk, out: &mut Vec<u8>) {
    let Schema { view, types } = &batch.schemas[chunk.view as usize];
    let head = json!({
        "view": view.name,
        "timestamp": chunk.timestamps[0].to_string(),
        "columns": describe_fields(view.columns.iter().map(|it| &it.name).zip(types)),
        "diffs": batch.changes_in(chunk).map(|it| it.diff()).collect::<Vec<_>>(),
    });
    open_object(&head, "values", out);
    let (writer, mut nested) = (RowWriter::new(view, true), Vec::new());
    write_array(
        chunk.columns.iter().enumerate(),
        out,
        |(index, column), out| {
            write_array(0..chunk.rows(), out, |row, out| match column.get(row) {
                // In a string, its numbers survive the reader's fast parser.
                value @ Value::Text(_) if is_nested(&types[index]) => {
                    nested.clear();
                    writer.write_value(index, value, &mut nested);
                    write_json_string(&nested, out);
                }
                value => writer.write_value(index, value, out),
            });
        },
    );
    out.push(b'}');
}

fn describe(ty: &Type) -> serde_json::Value {
    let name = match ty {
        Type::Array(element) | Type::List(element) => return json!({ "array": describe(element) }),
        Type::Map(value) => return json!({ "map": describe(value) }),
        Type::Record(fields) => {
            let fields = describe_fields(fields.iter().map(|(name, ty)| (name, ty)));
            return json!({ "record": fields });
        }
        Type::Boolean => "boolean",
        Type::Int16 | Type::Int32 | Type::Uint16 | Type::Uint32 => "int32",
        Type::Int64 | Type::Uint64 | Type::MzTimestamp => "int64",
        Type::Float32 | Type::Float64 => "float",
        Type::Numeric => "numeric",
        Type::Bytes => "bytes",
        Type::Uuid => "uuid",
        Type::Json => "json",
        Type::Date => "date",
        Type::Time => "time",
        Type::Timestamp => "timestamp",
        Type::TimestampTz => "timestamptz",
        Type::Interval => "interval",
        _ => "text",
    };
    name.into()
}

fn describe_fields<'a>(fields: impl Iterator<Item = (&'a String, &'a Type)>) -> serde_json::Value {
    fields
        .map(|(name, ty)| json!({ "name": name, "type": describe(ty) }))
        .collect()
}

/// Appends the members of `head` and the name of one more.
fn open_object(head: &serde_json::Value, member: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(head.to_string().as_bytes());
    out.pop();
    out.extend_from_slice(format!(",\"{member}\":").as_bytes());
}

fn write_array<T>(
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    out.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(b']');
}
