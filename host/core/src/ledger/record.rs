//! Hashes rows as Materialize's `seahash(SALT || ROW(...)::text)` does (recordings `row_digests`
//! and `bucket_digests`).
//!
//! Different rows with the same column types have different record texts: NULL is empty, an empty
//! string is quoted, and only self-delimiting values have commas outside quotes. If the server
//! prints a value differently from this module, the row's bucket appears changed and is read again,
//! so no change is lost.

use crate::chunk::Value;
use crate::text;
use crate::types::ColumnType;

/// Hashes records one at a time: push each field, then call `finish`.
#[derive(Debug)]
pub(super) struct RecordHasher {
    /// The record text so far: the salt, `(`, and each field followed by a comma.
    text: Vec<u8>,
    start: usize,
    scratch: Vec<u8>,
}

impl RecordHasher {
    pub(super) fn new(salt: &str) -> Self {
        Self {
            text: format!("{salt}(").into_bytes(),
            start: salt.len() + 1,
            scratch: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, value: Value<'_>, ty: &ColumnType) {
        use ColumnType::{Date, Timestamp, TimestampTz};
        let out = &mut self.text;
        match (value, ty) {
            (Value::Float(x), _) if x.is_finite() => write_float(x, ty, out),
            (Value::Text(text), _) if is_collection(text, ty) => out.extend_from_slice(text),
            (Value::Text(text), _) => write_quoted(text, out),
            (Value::Int(_), Timestamp | TimestampTz) => {
                out.push(b'"');
                text::write(value, ty, out);
                out.push(b'"');
            }
            (Value::Bytes(_), _) | (Value::Int(_), Date) => {
                self.scratch.clear();
                text::write(value, ty, &mut self.scratch);
                write_quoted(&self.scratch, out);
            }
            _ => text::write(value, ty, out),
        }
        out.push(b',');
    }

    /// Appends a field from its text in a ledger key. Floats are parsed and printed again, because
    /// ledger keys format them differently from the server.
    pub(super) fn push_text(&mut self, text: Option<&[u8]>, ty: &ColumnType) {
        let float = |text| match ty {
            ColumnType::Float32 => str::from_utf8(text)
                .ok()?
                .parse::<f32>()
                .ok()
                .map(f64::from),
            ColumnType::Float64 => str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        };
        let value = text.map(|text| float(text).map_or(Value::Text(text), Value::Float));
        self.push(value.unwrap_or(Value::Null), ty);
    }

    /// Returns the hash of the current record, and resets the hasher for the next record.
    pub(super) fn finish(&mut self) -> u64 {
        self.text.pop_if(|last| *last == b',');
        self.text.push(b')');
        let hash = seahash::hash(&self.text);
        self.text.truncate(self.start);
        hash
    }
}

/// Returns whether the value is an array, list or map, which the server never quotes in a record.
/// The name of a custom type does not reveal its kind, so the text is inspected too.
fn is_collection(text: &[u8], ty: &ColumnType) -> bool {
    let ColumnType::Other(name) = ty else {
        return false;
    };
    let is_string = matches!(name.trim_matches('"'), "name" | "char");
    name.ends_with("[]") || (text.starts_with(b"{") && !is_string)
}

fn write_quoted(text: &[u8], out: &mut Vec<u8>) {
    const QUOTED: u8 = 1;
    const DOUBLED: u8 = 2;
    static CLASSES: [u8; 256] = {
        let mut classes = [0; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            classes[byte as usize] = match byte {
                b'"' | b'\\' => DOUBLED,
                b'(' | b')' | b',' => QUOTED,
                _ if byte.is_ascii_whitespace() => QUOTED,
                _ => 0,
            };
            byte += 1;
        }
        classes
    };
    let class = |byte: &u8| CLASSES[usize::from(*byte)];
    let found = text.iter().fold(0, |found, byte| found | class(byte));
    if found == 0 && !text.is_empty() {
        return out.extend_from_slice(text);
    }
    out.push(b'"');
    if found & DOUBLED == 0 {
        out.extend_from_slice(text);
    } else {
        for piece in text.split_inclusive(|byte| class(byte) == DOUBLED) {
            out.extend_from_slice(piece);
            out.extend(piece.last().filter(|byte| class(byte) == DOUBLED));
        }
    }
    out.push(b'"');
}

/// Formats a float as the server does: the shortest digits, no trailing `.0`, and a signed
/// exponent.
fn write_float(x: f64, ty: &ColumnType, out: &mut Vec<u8>) {
    let mut buffer = ryu::Buffer::new();
    let text = match ty {
        ColumnType::Float32 => buffer.format_finite(x as f32),
        _ => buffer.format_finite(x),
    };
    match text.split_once('e') {
        Some((digits, exponent)) if !exponent.starts_with('-') => {
            out.extend([digits, "e+", exponent].into_iter().flat_map(str::bytes));
        }
        _ => out.extend_from_slice(text.trim_end_matches(".0").as_bytes()),
    }
}
