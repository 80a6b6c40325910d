//! Encodes rows as the JSON body of a write, column by column, directly from the chunk.

use std::collections::HashMap;

use mz_sink_guest::json::{PlainText, push_bool, push_text};
use mz_sink_guest::{Chunk, ColumnData, Error, Op, ValueRef, Values, text};
use sha2::{Digest, Sha256};

use crate::scalar::{MICROS_PER_DAY, push_datetime, push_decimal, push_float, push_integer};
use crate::schema::{Attribute, EXACT_KEY, Table};
use crate::transform::{EMPTY_TEXTS, SOURCE_HASH};
use crate::types::Encoding;
use crate::vector::{self, ColumnVectors};
use crate::{array, exact, ids};

/// Values that are the same for all rows of a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    pub(crate) generation: u64,
    pub(crate) written_at_ms: u64,
    pub(crate) is_repair: bool,
}

/// A write that is late or was sent twice finds a document that is not older, and skips it. Snapshots need
/// this too: a request that timed out and was retried can still arrive after readers have switched.
///
/// A rejected row leaves a tombstone with its own timestamp. When its cause is fixed, the row can be
/// sent again with this timestamp, so a row also replaces a tombstone of the same time. No other
/// tombstone is affected, because a key has only one change at a time.
///
/// The comparison with null is for documents that this sink did not write.
const NEWER_WINS: &str = concat!(
    r#","upsert_condition":["Or",[["mz_timestamp","Lt",{"$ref_new":"mz_timestamp"}],"#,
    r#"["And",[["mz_timestamp","Eq",{"$ref_new":"mz_timestamp"}],["deleted","Eq",true]]],"#,
    r#"["mz_timestamp","Eq",null]]]"#
);

/// A repair has the view's rows at the last committed time, and a damaged document can have that time too.
const NOT_OLDER_WINS: &str = r#"]},"upsert_condition":["Or",[["mz_timestamp","Lte",{"$ref_new":"mz_timestamp"}],["mz_timestamp","Eq",null]]]"#;

/// A document whose vectors are still valid keeps them, also when its batch is retried.
/// All other rows are upserted afterwards.
const SAME_VECTORS: &str = concat!(
    r#","patch_condition":["And",[["mz_timestamp","Lte",{"$ref_new":"mz_timestamp"}],"#,
    r#"["source_hash","Eq",{"$ref_new":"source_hash"}],["deleted","Eq",false]]]"#,
    r#","return_affected_ids":true"#
);

/// The vectors that were computed for rows of a chunk, by row. There is one for each transform, as
/// it is written into a request, or `None` if turbopuffer computes it.
pub(crate) type Made = HashMap<u32, Vec<Option<String>>>;

/// The body of a write with these rows of a chunk. Rows without vectors in `made` get
/// placeholders. All rows must have the same [`native_columns`].
pub(crate) fn body(
    table: &Table,
    chunk: &Chunk,
    rows: &[u32],
    stamp: Stamp,
    vectors: &ColumnVectors,
    made: &Made,
    capacity: usize,
) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(capacity);
    open(Kind::Upsert, table, chunk, rows, stamp, &mut out)?;
    for attribute in &table.attributes {
        if matches!(attribute.encoding, Encoding::Vector { .. }) {
            open_column(&attribute.name, &mut out);
            let placeholder = table.placeholder(&attribute.name);
            separated(rows, &mut out, |row, out| {
                match vectors.get(&(attribute.column, row)) {
                    Some(numbers) => vector::push_encoded(numbers, out),
                    None => push_quoted(placeholder.as_bytes(), out),
                }
            });
        } else if table.embedded_columns.contains(&attribute.column) {
            push_embedded(table, attribute, chunk, rows, &mut out)?;
        } else {
            push_attribute(table, attribute, chunk, rows, &mut out)?;
        }
    }
    if !table.embedded_columns.is_empty() {
        open_column(EMPTY_TEXTS, &mut out);
        separated(rows, &mut out, |row, out| {
            let columns = table.embedded_columns.iter().enumerate();
            let bits = columns
                .map(|(bit, &column)| u8::from(is_empty(&chunk.columns()[column], row)) << bit);
            match bits.sum::<u8>() {
                0 => out.extend_from_slice(b"null"),
                bits => push_integer(bits, out),
            }
        });
    }
    let native = rows.first().map_or(0, |&row| native_columns(made, row));
    for (index, transform) in table.transforms.iter().enumerate() {
        // A vector cannot be null: turbopuffer embeds the text if the column is absent.
        if native & (1 << index) != 0 {
            continue;
        }
        open_column(&transform.settings.attribute, &mut out);
        let placeholder = table.placeholder(&transform.settings.attribute);
        separated(rows, &mut out, |row, out| {
            let vector = made.get(&(row as u32)).and_then(|made| made.get(index));
            push_quoted(
                vector.and_then(Option::as_deref).unwrap_or(placeholder),
                out,
            );
        });
    }
    if !table.transforms.is_empty() {
        push_source_hash(table, chunk, rows, &mut out);
    }
    if stamp.is_repair {
        out.extend_from_slice(NOT_OLDER_WINS.as_bytes());
        close_schema(table, &mut out);
    } else {
        close(table, &mut out);
    }
    Ok(out)
}

/// A bit for each transform whose vector turbopuffer computes for this row.
pub(crate) fn native_columns(made: &Made, row: u32) -> u32 {
    let vectors = made.get(&row).into_iter().flatten().enumerate();
    vectors
        .map(|(index, vector)| u32::from(vector.is_none()) << index)
        .sum()
}

/// The body of a write that keeps the vectors of documents whose source columns have not changed.
pub(crate) fn patch(
    table: &Table,
    chunk: &Chunk,
    rows: &[u32],
    stamp: Stamp,
) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    open(Kind::Patch, table, chunk, rows, stamp, &mut out)?;
    for attribute in &table.attributes {
        if !matches!(attribute.encoding, Encoding::Vector { .. }) {
            push_attribute(table, attribute, chunk, rows, &mut out)?;
        }
    }
    push_source_hash(table, chunk, rows, &mut out);
    out.extend_from_slice(b"]}");
    out.extend_from_slice(SAME_VECTORS.as_bytes());
    close_schema(table, &mut out);
    Ok(out)
}

/// The id of a row's document.
pub(crate) fn id(table: &Table, chunk: &Chunk, row: usize) -> Result<serde_json::Value, Error> {
    let mut out = Vec::new();
    let sound = ids::push_id(&table.id, chunk, row, &mut Vec::new(), &mut out);
    let id = if sound {
        serde_json::from_slice(&out).ok()
    } else {
        None
    };
    id.ok_or_else(|| mismatch(table))
}

/// The value of a row's attribute; null if it cannot be written.
pub(crate) fn value(attribute: &Attribute, chunk: &Chunk, row: u32) -> serde_json::Value {
    let mut out = Vec::new();
    push_column(attribute, chunk, &[row], &mut out);
    serde_json::from_slice(&out).unwrap_or_default()
}

pub(crate) fn open_column(name: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(b"],");
    push_text(name.as_bytes(), out);
    out.extend_from_slice(b":[");
}

fn push_attribute(
    table: &Table,
    attribute: &Attribute,
    chunk: &Chunk,
    rows: &[u32],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    open_column(&attribute.name, out);
    let sound = push_column(attribute, chunk, rows, out);
    if let Some(name) = &attribute.exact_name {
        open_column(name, out);
        let column = &chunk.columns()[attribute.column];
        separated(rows, out, |row, out| {
            exact::push(attribute, column, row, out)
        });
    }
    sound.then_some(()).ok_or_else(|| mismatch(table))
}

/// Like [`push_attribute`], but omits empty strings, which turbopuffer refuses to embed.
fn push_embedded(
    table: &Table,
    attribute: &Attribute,
    chunk: &Chunk,
    rows: &[u32],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let column = &chunk.columns()[attribute.column];
    let is_omitted = |row| column.is_null(row) || is_empty(column, row);
    if rows.iter().all(|&row| is_omitted(row as usize)) {
        return Ok(());
    }
    open_column(&attribute.name, out);
    let mut sound = true;
    separated(rows, out, |row, out| {
        if is_omitted(row) {
            out.extend_from_slice(b"null");
        } else {
            sound &= push_column(attribute, chunk, &[row as u32], out);
        }
    });
    sound.then_some(()).ok_or_else(|| mismatch(table))
}

fn is_empty(column: &ColumnData, row: usize) -> bool {
    matches!(
        column.get(row),
        Some(ValueRef::Text("") | ValueRef::Bytes([]))
    )
}

fn push_source_hash(table: &Table, chunk: &Chunk, rows: &[u32], out: &mut Vec<u8>) {
    open_column(SOURCE_HASH, out);
    separated(rows, out, |row, out| match source_hash(table, chunk, row) {
        Some(hash) => push_quoted(hash, out),
        None => out.extend_from_slice(b"null"),
    });
}

/// A hash that changes whenever any vector of a row changes. This includes vector columns, because
/// a patch cannot change a vector. `None` for a deleted row.
pub(crate) fn source_hash(table: &Table, chunk: &Chunk, row: usize) -> Option<String> {
    if chunk.op(row) == Op::Delete {
        return None;
    }
    let mut hash = Sha256::new();
    let mut part = |text: &str| {
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    };
    for transform in &table.transforms {
        part(&transform.settings.attribute);
        part(&transform.settings.model);
        part(&transform.settings.dimensions.to_string());
        part(&transform.text(chunk, row));
    }
    for attribute in &table.attributes {
        if matches!(attribute.encoding, Encoding::Vector { .. }) {
            part(&attribute.name);
            part(match chunk.columns()[attribute.column].get(row) {
                Some(ValueRef::Text(text)) => text,
                _ => "",
            });
        }
    }
    Some(hex::encode(hash.finalize()))
}

/// For text that needs no escapes.
fn push_quoted(text: impl AsRef<[u8]>, out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(text.as_ref());
    out.push(b'"');
}

/// What a write does with the documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Replaces or creates whole documents.
    Upsert,
    /// Changes only the given attributes, and creates no documents.
    Patch,
    /// Replaces older documents with tombstones, whatever the row is.
    Hide,
}

/// The body of a write that hides the documents of these rows. It uses only the keys of the rows.
pub(crate) fn tombstones(
    table: &Table,
    chunk: &Chunk,
    rows: &[u32],
    stamp: Stamp,
) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    open(Kind::Hide, table, chunk, rows, stamp, &mut out)?;
    for (attribute, placeholder) in &table.placeholders {
        open_column(attribute, &mut out);
        separated(rows, &mut out, |_, out| push_quoted(placeholder, out));
    }
    close(table, &mut out);
    Ok(out)
}

/// Writes everything up to the values of the last attribute that every document has.
fn open(
    kind: Kind,
    table: &Table,
    chunk: &Chunk,
    rows: &[u32],
    stamp: Stamp,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    // Never create the namespace: a stale worker must not bring a deleted one back.
    out.extend_from_slice(match kind {
        Kind::Patch => br#"{"create_namespace":false,"patch_columns":{"id":["#.as_slice(),
        Kind::Upsert | Kind::Hide => br#"{"create_namespace":false,"upsert_columns":{"id":["#,
    });
    let mut scratch = Vec::new();
    let mut sound = true;
    separated(rows, out, |row, out| {
        sound &= ids::push_id(&table.id, chunk, row, &mut scratch, out);
    });
    if let Some(key) = &table.exact_key {
        open_column(EXACT_KEY, out);
        separated(rows, out, |row, out| {
            sound &= key.push(chunk, row, &mut scratch, out);
        });
    }
    if !sound {
        return Err(mismatch(table));
    }
    out.extend_from_slice(br#"],"mz_timestamp":["#);
    push_runs(rows, out, |row| chunk.timestamps()[row], push_integer);
    out.extend_from_slice(br#"],"deleted":["#);
    let is_deleted = |row| kind == Kind::Hide || chunk.op(row) == Op::Delete;
    push_runs(rows, out, is_deleted, push_bool);
    out.extend_from_slice(br#"],"generation":["#);
    push_runs(rows, out, |_| stamp.generation, push_integer);
    out.extend_from_slice(br#"],"written_at":["#);
    push_runs(rows, out, |_| stamp.written_at_ms, push_integer);
    Ok(())
}

/// Writes a column whose value rarely changes. Each run is formatted once, and then doubled.
fn push_runs<T: PartialEq>(
    rows: &[u32],
    out: &mut Vec<u8>,
    value: impl Fn(usize) -> T,
    push: impl Fn(T, &mut Vec<u8>),
) {
    for run in rows.chunk_by(|&a, &b| value(a as usize) == value(b as usize)) {
        let start = out.len();
        push(value(run[0] as usize), out);
        out.push(b',');
        let end = start + (out.len() - start) * run.len();
        while out.len() < end {
            out.extend_from_within(start..out.len().min(start + end - out.len()));
        }
    }
    out.pop_if(|last| *last == b',');
}

pub(crate) fn close(table: &Table, out: &mut Vec<u8>) {
    out.extend_from_slice(b"]}");
    out.extend_from_slice(NEWER_WINS.as_bytes());
    close_schema(table, out);
}

pub(crate) fn close_schema(table: &Table, out: &mut Vec<u8>) {
    out.push(b',');
    table.push_schema(out);
    out.push(b'}');
}

pub(crate) fn mismatch(table: &Table) -> Error {
    mz_sink_guest::wording::mismatch(&table.view)
}

/// Calls `push` for each row, with commas between.
#[inline]
fn separated(rows: &[u32], out: &mut Vec<u8>, mut push: impl FnMut(usize, &mut Vec<u8>)) {
    for (index, &row) in rows.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        push(row as usize, out);
    }
}

/// Writes one column. The types are matched once, not for each value. Returns false when they do
/// not fit.
fn push_column(attribute: &Attribute, chunk: &Chunk, rows: &[u32], out: &mut Vec<u8>) -> bool {
    let column = &chunk.columns()[attribute.column];
    match (attribute.encoding, column.values()) {
        (Encoding::Bool, Values::Booleans(values)) => push_values(column, rows, out, |row, out| {
            push_bool(values[row] != 0, out);
        }),
        (Encoding::Integer | Encoding::Unsigned, Values::Ints(values)) => {
            push_values(column, rows, out, |row, out| {
                push_integer(values[row], out);
            });
        }
        (Encoding::Integer, Values::Uints(values)) => push_values(column, rows, out, |row, out| {
            push_integer(values[row], out);
        }),
        (Encoding::Float, Values::Floats(values)) => push_values(column, rows, out, |row, out| {
            push_float(values[row], out);
        }),
        (Encoding::Float32, Values::Floats(values)) => {
            push_values(column, rows, out, |row, out| {
                push_float(values[row] as f32, out);
            });
        }
        (Encoding::NumericAsFloat, Values::Texts(texts)) => {
            push_values(column, rows, out, |row, out| {
                push_decimal(texts.get(row), out);
            });
        }
        (Encoding::Text, Values::Texts(texts)) => push_values(column, rows, out, |row, out| {
            push_text(texts.get(row).as_bytes(), out);
        }),
        (Encoding::Datetime { .. }, Values::Ints(values)) => {
            push_values(column, rows, out, |row, out| {
                push_datetime(values[row], out);
            })
        }
        (Encoding::Midnight, Values::Ints(days)) => push_values(column, rows, out, |row, out| {
            push_datetime(days[row] * MICROS_PER_DAY, out);
        }),
        (Encoding::IsoText(plain), Values::Ints(values)) => {
            push_values(column, rows, out, |row, out| {
                out.push(b'"');
                match plain {
                    PlainText::Date => text::write_iso_date(values[row], out),
                    _ => {
                        text::write_iso_timestamp(values[row], plain == PlainText::TimestampTz, out)
                    }
                }
                out.push(b'"');
            })
        }
        (Encoding::JsonText, Values::Texts(texts)) => {
            let mut json = Vec::new();
            push_values(column, rows, out, |row, out| {
                json.clear();
                attribute.value_type.write_json(texts.get(row), &mut json);
                push_text(&json, out);
            });
        }
        (Encoding::SparseVector, Values::Texts(texts)) => {
            push_values(column, rows, out, |row, out| {
                let weights = vector::sparse(&attribute.value_type, texts.get(row));
                out.extend(weights.unwrap_or_default().to_string().bytes());
            })
        }
        (Encoding::Array(element), Values::Texts(texts)) => {
            let ty = &attribute.value_type;
            let mut sound = true;
            push_values(column, rows, out, |row, out| {
                sound &= array::push(ty, element, attribute.max_len, texts.get(row), out).is_ok();
            });
            return sound;
        }
        (Encoding::Plain(plain), _) => {
            let mut sound = true;
            push_values(column, rows, out, |row, out| {
                out.push(b'"');
                sound &= column.get(row).is_some_and(|value| plain.push(value, out));
                out.push(b'"');
            });
            return sound;
        }
        _ => return false,
    }
    true
}

#[inline]
fn push_values(
    column: &ColumnData,
    rows: &[u32],
    out: &mut Vec<u8>,
    mut push: impl FnMut(usize, &mut Vec<u8>),
) {
    if column.has_nulls() {
        separated(rows, out, |row, out| {
            if column.is_null(row) {
                out.extend_from_slice(b"null");
            } else {
                push(row, out);
            }
        });
    } else {
        separated(rows, out, push);
    }
}
