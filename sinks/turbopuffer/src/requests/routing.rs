//! Groups rows by tenant.
//!
//! Tenants are interleaved, so one chunk has few rows of each. Joining chunks makes fewer, larger requests.

use std::collections::HashMap;

use mz_sink_guest::{Chunk, ChunkParts, ColumnData, Error, Op, PackedBytes, ValueRef, Values};

use crate::encode::mismatch;
use crate::schema::Table;
use crate::screen::Selection;
use crate::tenants::template::{self, TenantType};

/// The rows of each tenant, in the order of their first rows.
pub(super) fn by_tenant(
    table: &Table,
    column: &ColumnData,
    rows: &Selection,
) -> Result<Vec<(String, Selection)>, Error> {
    let mut groups: Vec<(String, Selection)> = Vec::new();
    let (mut positions, mut digits) = (HashMap::<String, usize>::new(), itoa::Buffer::new());
    let accepted = rows.accepted.iter().map(|&row| (row, true));
    for (row, is_accepted) in accepted.chain(rows.keyed.iter().map(|&row| (row, false))) {
        let value = match column.get(row as usize) {
            Some(ValueRef::Text(text)) if table.tenant_type == Some(TenantType::Char) => {
                text.trim_end_matches(' ')
            }
            Some(ValueRef::Text(text)) => text,
            Some(ValueRef::Int(number)) => digits.format(number),
            Some(ValueRef::Uint(number)) => digits.format(number),
            _ => return Err(mismatch(table)),
        };
        let position = positions.get(value).copied().unwrap_or(groups.len());
        if position == groups.len() {
            positions.insert(value.to_owned(), position);
            groups.push((template::tenant(value), Selection::default()));
        }
        let (_, group) = &mut groups[position];
        if is_accepted {
            group.accepted.push(row);
        } else {
            group.keyed.push(row);
        }
    }
    Ok(groups)
}

/// Whether `next` can be joined to `last`.
pub(super) fn continues(last: &Chunk, next: &Chunk) -> bool {
    next.view() == last.view() && next.position(0) == last.position(last.len())
}

/// Joins consecutive chunks. Returns `None` if their columns differ.
pub(super) fn join(mut chunks: Vec<Chunk>) -> Option<Chunk> {
    let [first, _, ..] = &chunks[..] else {
        return chunks.pop();
    };
    let rows = || chunks.iter().flat_map(Chunk::rows);
    let columns = (0..first.columns().len()).map(|index| join_column(&chunks, index));
    Chunk::new(ChunkParts {
        view: first.view() as u32,
        rows: chunks.iter().map(Chunk::len).sum::<usize>() as u32,
        first_row: first.position(0),
        timestamps: Vec::from_iter(chunks.iter().map(Chunk::timestamps)).concat(),
        ops: rows().map(|row| u8::from(row.op() == Op::Delete)).collect(),
        counts: Vec::new(),
        ordinals: rows().map(|row| row.ordinal()).collect(),
        columns: columns.collect::<Option<_>>()?,
    })
    .ok()
}

fn join_column(chunks: &[Chunk], index: usize) -> Option<ColumnData> {
    let columns = chunks.iter().map(|chunk| chunk.columns().get(index));
    let columns: Vec<_> = columns.collect::<Option<_>>()?;
    // The index of the chunk and the row within it, for each row.
    let rows = || {
        let numbered = chunks.iter().enumerate();
        numbered.flat_map(|(part, chunk)| (0..chunk.len()).map(move |row| (part, row)))
    };
    macro_rules! parts {
        ($variant:ident) => {
            columns
                .iter()
                .map(|column| match column.values() {
                    Values::$variant(values) => Some(values),
                    _ => None,
                })
                .collect::<Option<Vec<_>>>()?
        };
    }
    let values = match columns.first()?.values() {
        Values::Booleans(_) => Values::Booleans(concat(parts!(Booleans))),
        Values::Ints(_) => Values::Ints(concat(parts!(Ints))),
        Values::Uints(_) => Values::Uints(concat(parts!(Uints))),
        Values::Floats(_) => Values::Floats(concat(parts!(Floats))),
        Values::Texts(_) => {
            let parts = parts!(Texts);
            Values::texts(rows().map(|(part, row)| parts[part].get(row)))
        }
        Values::Bytes(_) => {
            let (parts, mut offsets, mut data) = (parts!(Bytes), vec![0], Vec::new());
            for (part, row) in rows() {
                data.extend_from_slice(parts[part].get(row));
                offsets.push(data.len() as u32);
            }
            Values::Bytes(PackedBytes::new(offsets, data).ok()?)
        }
    };
    let validity = columns.iter().any(|column| column.has_nulls()).then(|| {
        let mut bits = vec![0; rows().count().div_ceil(8)];
        for (at, (part, row)) in rows().enumerate() {
            bits[at / 8] |= u8::from(!columns[part].is_null(row)) << (at % 8);
        }
        bits
    });
    Some(ColumnData::new(validity, values))
}

fn concat<T: Copy>(parts: Vec<&Vec<T>>) -> Vec<T> {
    Vec::from_iter(parts.into_iter().map(Vec::as_slice)).concat()
}
