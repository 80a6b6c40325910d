//! The JSON form of rows, for scripting guests.
//!
//! Rows are encoded as one array of objects of the form `{"i": position, "view": index, "ts": time,
//! "ord": ordinal, "op": "put" | "delete", "n": count, "row": {column: value}}`. So that every
//! language reads values exactly, integers beyond 2^53, numeric, NaN and infinities are JSON
//! strings. Dates, times, intervals, bytes, jsonb and every other type are strings in Materialize's
//! text format. NULL is `null`. For typed values, see `host/docs/values.md`.

pub(crate) use mz_sink_text::write_json_string as write_string;
use mz_sink_text::{write_base64, write_iso_date, write_iso_timestamp};
use serde_json::value::RawValue;

use crate::chunk::{Chunk, Value};
use crate::pairing::columns::{BEFORE, extended};
use crate::typed::{Type, unquote};
use crate::types::{ColumnType, Op, View};
use crate::{keys, text};

/// The largest integer that every JSON reader keeps exact: 2^53.
const MAX_EXACT_INTEGER: u64 = 1 << 53;

/// Appends rows `range` of `chunk` as one JSON array. `first_row` is the position in the batch
/// of the chunk's first row.
pub fn write_rows(
    chunk: &Chunk,
    view: &View,
    first_row: u64,
    range: std::ops::Range<usize>,
    out: &mut Vec<u8>,
) {
    RowWriter::new(view, false).write_rows(chunk, first_row, range, out);
}

/// Writes the rows of one view as JSON.
#[derive(Clone, Debug)]
pub struct RowWriter {
    view: View,
    is_typed: bool,
    /// The encoded `"name":` prefix of each column.
    names: Vec<Vec<u8>>,
    /// For each column, the type to use when converting its text to a typed JSON value. `None` if
    /// the column needs no conversion.
    converted: Vec<Option<Type>>,
    /// The position of the `mz_before` column, which holds the previous version of a row. `None` if
    /// there is no such column, or if its values need no conversion to typed JSON.
    before: Option<usize>,
}

impl RowWriter {
    /// Creates a writer that emits typed values if `is_typed`, and otherwise the text form.
    pub fn new(view: &View, is_typed: bool) -> Self {
        let columns = view.columns.iter().map(|column| {
            let mut name = Vec::new();
            write_string(column.name.as_bytes(), &mut name);
            name.push(b':');
            let ty = is_typed.then(|| column.ty.value_type());
            (name, ty.filter(Type::differs_from_text))
        });
        let (names, converted) = columns.unzip();
        Self {
            view: view.clone(),
            is_typed,
            names,
            converted,
            before: None,
        }
    }

    /// Like [`Self::new`], but for a sink that also receives the previous version of each row.
    /// `view` is [extended] with the columns that describe that version.
    pub fn paired(view: &View, is_typed: bool) -> Self {
        let mut writer = Self::new(&extended(view), is_typed);
        let own = &writer.converted[..view.columns.len()];
        writer.before = own
            .iter()
            .any(Option::is_some)
            .then_some(own.len() + BEFORE);
        writer
    }

    /// Returns the view whose rows this writer encodes.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns whether this writer emits typed values rather than the text form.
    pub fn is_typed(&self) -> bool {
        self.is_typed
    }

    /// See [`write_rows`].
    pub fn write_rows(
        &self,
        chunk: &Chunk,
        first_row: u64,
        range: std::ops::Range<usize>,
        out: &mut Vec<u8>,
    ) {
        let converts_key =
            self.is_typed && self.view.key.iter().any(|at| self.converted[*at].is_some());
        out.push(b'[');
        for (n, row) in range.enumerate() {
            if n > 0 {
                out.push(b',');
                // Add a newline between typed rows. SDKs split the array into rows without parsing
                // it, and a newline is the only separator that cannot occur in nested JSON values.
                out.extend(self.is_typed.then_some(b'\n'));
            }
            out.extend_from_slice(b"{\"i\":");
            write_uint(first_row + row as u64, out);
            out.extend_from_slice(b",\"view\":");
            write_uint(u64::from(chunk.view), out);
            out.extend_from_slice(b",\"ts\":");
            write_uint(chunk.timestamps[row], out);
            out.extend_from_slice(b",\"ord\":");
            write_uint(u64::from(chunk.ordinals[row]), out);
            out.extend_from_slice(match chunk.op(row) {
                Op::Put => b",\"op\":\"put\",\"n\":",
                Op::Delete => b",\"op\":\"delete\",\"n\":",
            });
            write_uint(chunk.count(row), out);
            if converts_key {
                out.extend_from_slice(b",\"key\":");
                out.extend_from_slice(keys::key_text(&self.view, chunk, row).as_bytes());
            }
            out.extend_from_slice(b",\"row\":");
            self.write_row(chunk, row, out);
            out.push(b'}');
        }
        out.push(b']');
    }

    /// Appends the values of one row as a JSON object.
    pub fn write_row(&self, chunk: &Chunk, row: usize, out: &mut Vec<u8>) {
        out.push(b'{');
        for (column, name) in self.names.iter().enumerate() {
            if column > 0 {
                out.push(b',');
            }
            out.extend_from_slice(name);
            self.write_value(column, chunk.columns[column].get(row), out);
        }
        out.push(b'}');
    }

    /// Appends `value`, which belongs to the column at index `column`, as JSON.
    pub fn write_value(&self, column: usize, value: Value<'_>, out: &mut Vec<u8>) {
        match (&self.converted[column], value) {
            (Some(ty), Value::Text(text)) => {
                let text = std::str::from_utf8(text)
                    .map_or_else(|_| String::from_utf8_lossy(text), Into::into);
                let start = out.len();
                if self.before != Some(column) || self.write_before(&text, out).is_none() {
                    out.truncate(start);
                    ty.write_json(&text, out);
                }
            }
            (Some(Type::Date), Value::Int(days)) => quoted(out, |out| write_iso_date(days, out)),
            (Some(ty), Value::Int(micros)) => quoted(out, |out| {
                write_iso_timestamp(micros, *ty == Type::TimestampTz, out)
            }),
            (Some(_), Value::Bytes(bytes)) => quoted(out, |out| write_base64(bytes, out)),
            _ => write_text_form(value, &self.view.columns[column].ty, out),
        }
    }

    /// Converts the value of `mz_before`, a JSON row that [`Self::write_row`] wrote in text form,
    /// to typed values. Returns `None` if `row` is malformed.
    fn write_before(&self, row: &str, out: &mut Vec<u8>) -> Option<()> {
        let mut rest = row.as_bytes();
        let columns = self.names.iter().zip(&self.converted);
        for (name, ty) in columns.take(self.before? - BEFORE) {
            let (separator, member) = rest.split_first()?;
            let value = member.strip_prefix(name.as_slice())?;
            let mut values = serde_json::Deserializer::from_slice(value).into_iter::<&RawValue>();
            let json = values.next()?.ok()?.get();
            rest = &value[values.byte_offset()..];
            out.push(*separator);
            out.extend_from_slice(name);
            match ty {
                Some(ty) if json != "null" => ty.write_json(&unquote(json), out),
                _ => out.extend_from_slice(json.as_bytes()),
            }
        }
        out.extend_from_slice(rest);
        Some(())
    }
}

fn quoted(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.push(b'"');
    write(out);
    out.push(b'"');
}

fn write_uint(n: u64, out: &mut Vec<u8>) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(n).as_bytes();
    if n > MAX_EXACT_INTEGER {
        quoted(out, |out| out.extend_from_slice(digits));
    } else {
        out.extend_from_slice(digits);
    }
}

fn write_text_form(value: Value<'_>, ty: &ColumnType, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Boolean(b) => out.extend_from_slice(if b { b"true" } else { b"false" }),
        Value::Uint(n) => write_uint(n, out),
        Value::Int(n)
            if matches!(
                ty,
                ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64
            ) && n.unsigned_abs() <= MAX_EXACT_INTEGER =>
        {
            text::write(value, ty, out);
        }
        Value::Float(x) if x.is_finite() => {
            // Write negative zero as `-0.0`, because JSON parsers drop the sign of the integer
            // `-0`.
            if x == 0.0 && x.is_sign_negative() {
                out.extend_from_slice(b"-0.0");
            } else {
                text::write(value, ty, out);
            }
        }
        Value::Text(t) => write_string(t, out),
        Value::Int(_) | Value::Float(_) | Value::Bytes(_) => {
            let mut form = Vec::new();
            text::write(value, ty, &mut form);
            write_string(&form, out);
        }
    }
}
