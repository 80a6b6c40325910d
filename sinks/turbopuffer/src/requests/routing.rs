//! Groups rows by tenant.
//!
//! Tenants are interleaved, so one chunk has few rows of each. Joining chunks makes fewer, larger requests.

use std::collections::HashMap;

use mz_sink_guest::{Chunk, ColumnData, Error, ValueRef};

use crate::encode::mismatch;
use crate::schema::Table;
use crate::screen::Selection;
use crate::tenants::template::{self, TenantType};

/// The rows of each tenant, in the order of their first rows.
pub(crate) fn by_tenant(
    table: &Table,
    column: &ColumnData,
    rows: &Selection,
) -> Result<Vec<(String, Selection)>, Error> {
    let mut groups: Vec<(String, Selection)> = Vec::new();
    let mut positions = HashMap::<String, usize>::new();
    let mut digits = itoa::Buffer::new();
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
    if chunks.len() == 1 {
        return chunks.pop();
    }
    Chunk::gather(&Vec::from_iter(
        chunks.iter().map(|chunk| (chunk, 0..chunk.len())),
    ))
}
