//! The format `parts-v1`, which the Python and npm packages read: a line of JSON, followed by as many
//! bytes of payload as its member `payload` says.
//!
//! Values are column-major, so that a reader converts a whole column at once. A column is a JSON array,
//! or `{"encoding", "start", "end", "nulls"}` for a range of the payload, which Python reads several times
//! faster. `nulls` lists the rows whose values are only placeholders.
//!
//! | encoding | bytes |
//! | --- | --- |
//! | `boolean` | 0 or 1 |
//! | `int64` | signed, little-endian |
//! | `utf8` | strings, each followed by a NUL |

use mz_sink_core::chunk::{Chunk, ColumnData, Value, Values};
use mz_sink_core::json::RowWriter;
use mz_sink_text::{Type, write_iso_timestamp, write_json_string};
use serde_json::json;

use super::{open_object, write_array};
use crate::Error;
use crate::batch::{Batch, Schema};
use crate::row::is_nested;

/// Appends the line and the payload of a batch.
///
/// # Errors
/// `ambiguous-key`, as for [`Change::row`](crate::Change::row).
pub fn write_part(batch: &Batch, out: &mut Vec<u8>, payload: &mut Vec<u8>) -> Result<(), Error> {
    batch.changes().try_for_each(|change| change.check_key())?;
    let head = json!({
        "type": "batch",
        "first": batch.is_first,
        "replace": batch.replace().collect::<Vec<_>>(),
        "frontier": batch.frontier().map(|frontier| frontier.to_string()),
        "token": batch.token,
    });
    open_object(&head, "changes", out);
    write_array(&batch.chunks, out, |chunk, out| {
        write_chunk(batch, chunk, out, payload)
    });
    out.extend_from_slice(format!(",\"payload\":{}}}\n", payload.len()).as_bytes());
    Ok(())
}

fn write_chunk(batch: &Batch, chunk: &Chunk, out: &mut Vec<u8>, payload: &mut Vec<u8>) {
    let Schema { view, types, .. } = &batch.schemas[chunk.view as usize];
    let diffs = ColumnData {
        validity: None,
        values: Values::Ints(
            batch
                .changes_in(chunk)
                .map(|change| change.diff())
                .collect(),
        ),
    };
    let head = json!({
        "view": view.name,
        "timestamp": chunk.timestamps[0].to_string(),
        "columns": describe_fields(view.columns.iter().map(|column| &column.name).zip(types)),
        "diffs": pack(&diffs, &Type::Int64, chunk.rows(), payload),
    });
    open_object(&head, "values", out);
    let writer = RowWriter::new(view, true);
    let mut nested = Vec::new();
    write_array(0..types.len(), out, |index, out| {
        let column = &chunk.columns[index];
        let ty = &types[index];
        if let Some(packed) = pack(column, ty, chunk.rows(), payload) {
            return out.extend_from_slice(packed.to_string().as_bytes());
        }
        write_array(0..chunk.rows(), out, |row, out| match column.get(row) {
            // In a string, its numbers survive the reader's fast parser.
            value @ Value::Text(_) if is_nested(ty) => {
                nested.clear();
                writer.write_value(index, value, &mut nested);
                write_json_string(&nested, out);
            }
            value => writer.write_value(index, value, out),
        });
    });
    out.push(b'}');
}

/// Appends a column to the payload and returns its description, if an encoding fits it.
fn pack(
    column: &ColumnData,
    ty: &Type,
    rows: usize,
    payload: &mut Vec<u8>,
) -> Option<serde_json::Value> {
    let start = payload.len();
    let encoding = match (&column.values, ty) {
        (Values::Booleans(values), _) => {
            payload.extend_from_slice(values);
            "boolean"
        }
        (Values::Ints(values), Type::Int16 | Type::Int32 | Type::Int64) => {
            payload.extend(values.iter().flat_map(|value| value.to_le_bytes()));
            "int64"
        }
        (Values::Ints(values), Type::Timestamp | Type::TimestampTz) => {
            for micros in values {
                write_iso_timestamp(*micros, matches!(ty, Type::TimestampTz), payload);
                payload.push(0);
            }
            "utf8"
        }
        (Values::Texts(texts), _) if !ty.differs_from_text() && !texts.data.contains(&0) => {
            for row in 0..rows {
                payload.extend_from_slice(texts.get(row));
                payload.push(0);
            }
            "utf8"
        }
        _ => return None,
    };
    let nulls: Vec<_> = (0..rows).filter(|row| column.is_null(*row)).collect();
    Some(json!({ "encoding": encoding, "start": start, "end": payload.len(), "nulls": nulls }))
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
