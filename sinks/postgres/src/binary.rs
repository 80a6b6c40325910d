//! The binary format of COPY. The server reads it in about half the time of the text format.

use itoa::Buffer;
use mz_sink_guest::{ColumnType, ValueRef};

use crate::cell::Cells;
use crate::changes::Change;
use crate::form::Form;
use crate::table::{Column, Source, Table};

/// The header of a binary COPY: the signature, no flags, and no extension.
pub(crate) const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

/// The trailer of a binary COPY.
pub(crate) const END: [u8; 2] = (-1_i16).to_be_bytes();

/// Days from 1970-01-01 to 2000-01-01, where PostgreSQL begins to count.
pub(crate) const EPOCH_DAYS: i64 = 10_957;

pub(crate) const MICROS_PER_DAY: i64 = 86_400_000_000;

/// How the values of a column are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wire {
    /// A boolean, a number of eight bytes or a `bytea`, as the chunk has it.
    Unchanged,
    Int2,
    Int4,
    Float4,
    Numeric,
    Date,
    Timestamp,
    Uuid,
    /// Their text.
    Text,
    /// Their text after a byte with the version.
    Jsonb,
}

/// Writes the rows of a table.
pub(crate) struct Rows {
    columns: Vec<Wire>,
}

impl Rows {
    /// `None` when one of the columns has a type that is only sent as text.
    pub fn new(table: &Table) -> Option<Self> {
        let wire = |column: &Column| {
            let is_text = matches!(column.form, Form::Scalar(ColumnType::Text) | Form::Other);
            Some(match column.sql_type.as_str() {
                _ if column.conversion.is_some() => return None,
                "smallint" => Wire::Int2,
                "integer" => Wire::Int4,
                "real" => Wire::Float4,
                // Send it as text, so that 0.1 stays 0.1. Widening the binary `real` would add
                // digits.
                "double precision" if column.form == Form::Scalar(ColumnType::Float32) => {
                    return None;
                }
                "boolean" | "bigint" | "double precision" | "time without time zone" | "bytea" => {
                    Wire::Unchanged
                }
                "numeric" => Wire::Numeric,
                "date" => Wire::Date,
                "timestamp without time zone" | "timestamp with time zone" => Wire::Timestamp,
                "uuid" => Wire::Uuid,
                "text" | "character varying" if is_text => Wire::Text,
                "jsonb" => Wire::Jsonb,
                _ => return None,
            })
        };
        let columns = table.columns.iter().map(wire).collect::<Option<_>>()?;
        Some(Rows { columns })
    }

    /// Appends a row.
    pub fn write(&self, cells: &mut Cells<'_>, change: &Change, out: &mut Vec<u8>) {
        append(out, (self.columns.len() as i16).to_be_bytes());
        for (at, wire) in self.columns.iter().enumerate() {
            let start = out.len();
            append(out, [0; 4]);
            let length = match write(*wire, at, cells, change, out) {
                Some(()) => (out.len() - start - 4) as i32,
                None => -1,
            };
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        }
    }
}

/// Appends a value; nothing for NULL.
fn write(
    wire: Wire,
    column: usize,
    cells: &mut Cells<'_>,
    change: &Change,
    out: &mut Vec<u8>,
) -> Option<()> {
    if matches!(wire, Wire::Text | Wire::Jsonb) {
        let text = cells.text(column, change)?;
        if wire == Wire::Jsonb {
            out.push(1);
        }
        out.extend_from_slice(text);
        return Some(());
    }
    let value = match cells.table.columns[column].source {
        Source::View(source) => cells.chunk.columns().get(source)?.get(change.row)?,
        Source::Count => ValueRef::Int(change.count),
        Source::RowId => {
            append(out, change.id.to_be_bytes());
            return Some(());
        }
    };
    match (value, wire) {
        (ValueRef::Text(text), Wire::Uuid) => write_uuid(text, out),
        (ValueRef::Text(text), _) => write_numeric(text, out),
        (ValueRef::Bytes(bytes), _) => out.extend_from_slice(bytes),
        (ValueRef::Bool(value), _) => out.push(value.into()),
        (ValueRef::Float(value), Wire::Float4) => append(out, (value as f32).to_be_bytes()),
        (ValueRef::Float(value), _) => append(out, value.to_be_bytes()),
        (ValueRef::Int(value), Wire::Numeric) => write_numeric(Buffer::new().format(value), out),
        (ValueRef::Uint(value), Wire::Numeric) => write_numeric(Buffer::new().format(value), out),
        (ValueRef::Int(value), wire) => write_integer(value, wire, out),
        (ValueRef::Uint(value), wire) => write_integer(value as i64, wire, out),
    }
    Some(())
}

/// When optimised for size, `extend_from_slice` would call into the host to copy these few bytes.
#[inline(never)]
fn append<const N: usize>(out: &mut Vec<u8>, bytes: [u8; N]) {
    out.extend(bytes);
}

/// The casts cannot overflow, because the column is wide enough for every value.
fn write_integer(value: i64, wire: Wire, out: &mut Vec<u8>) {
    match wire {
        Wire::Int2 => append(out, (value as i16).to_be_bytes()),
        Wire::Int4 => append(out, (value as i32).to_be_bytes()),
        Wire::Date => append(out, ((value - EPOCH_DAYS) as i32).to_be_bytes()),
        Wire::Timestamp => append(out, (value - EPOCH_DAYS * MICROS_PER_DAY).to_be_bytes()),
        _ => append(out, value.to_be_bytes()),
    }
}

/// The sixteen bytes of a text such as `a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11`.
fn write_uuid(text: &str, out: &mut Vec<u8>) {
    let digits = text.bytes().filter(|byte| *byte != b'-');
    let mut high = None;
    for digit in digits {
        let value = (digit as char).to_digit(16).unwrap_or_default() as u8;
        match high.take() {
            None => high = Some(value << 4),
            Some(high) => out.push(high | value),
        }
    }
}

/// A decimal number as PostgreSQL stores it: groups of four digits, counted from the point.
fn write_numeric(text: &str, out: &mut Vec<u8>) {
    const NEGATIVE: u16 = 0x4000;
    const NAN: u16 = 0xc000;
    /// An invalid sign, which makes the server refuse the value.
    const INVALID: u16 = 1;
    const PLACES: [u16; 4] = [1, 10, 100, 1000];
    let mut head = |groups: usize, weight: i16, sign: u16, scale: usize| {
        append(out, (groups as u16).to_be_bytes());
        append(out, weight.to_be_bytes());
        append(out, sign.to_be_bytes());
        append(out, (scale as u16).to_be_bytes());
    };
    if text == "NaN" {
        return head(0, 0, NAN, 0);
    }
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (NEGATIVE, digits),
        None => (0, text),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    // Enough for the 39 digits of Materialize, wherever the point is.
    let mut groups = [0_u16; 32];
    let before = whole.len().div_ceil(4);
    let count = before + fraction.len().div_ceil(4);
    let is_digit = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let is_decimal = !whole.is_empty() && is_digit(whole) && is_digit(fraction);
    if !is_decimal || count > groups.len() {
        return head(0, 0, INVALID, 0);
    }
    let value = |digit: u8| u16::from(digit - b'0');
    for (at, digit) in whole.bytes().rev().enumerate() {
        groups[before - 1 - at / 4] += value(digit) * PLACES[at % 4];
    }
    for (at, digit) in fraction.bytes().enumerate() {
        groups[before + at / 4] += value(digit) * PLACES[3 - at % 4];
    }
    let groups = &groups[..count];
    let zeros = groups.iter().take_while(|group| **group == 0).count();
    let end = groups
        .iter()
        .rposition(|group| *group != 0)
        .map_or(zeros, |last| last + 1);
    let weight = before as i16 - 1 - zeros as i16;
    let weight = if zeros == count { 0 } else { weight };
    head(end - zeros, weight, sign, fraction.len());
    for group in &groups[zeros..end] {
        append(out, group.to_be_bytes());
    }
}
