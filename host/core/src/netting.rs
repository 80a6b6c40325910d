//! Netting reduces a batch to the last change of each key.
//!
//! Netting is for sinks that only need the final state. An older change of a key can be dropped
//! because the newer change commits in the same batch.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::chunk::{Chunk, Value};
use crate::planted::{self, Planted};
use crate::release::Segment;

#[cfg(test)]
mod tests;

/// Rows per chunk of the result.
const CHUNK_ROWS: usize = 8192;

/// Returns the last change of each key, sorted by key. `chunks` must belong to one view and be in
/// time order, and `key` lists the positions of the key columns.
///
/// Keys are sorted by value, except that types stored as text, such as `numeric`, are sorted by
/// their text.
pub fn net(chunks: &[Arc<Chunk>], key: &[usize]) -> Vec<Chunk> {
    let Some(first) = chunks.first() else {
        return Vec::new();
    };
    let mut arena = Vec::new();
    let mut rows = Vec::with_capacity(chunks.iter().map(|c| c.rows()).sum());
    for (c, chunk) in chunks.iter().enumerate() {
        for row in 0..chunk.rows() {
            let start = arena.len();
            for column in key {
                write_ordered(chunk.columns[*column].get(row), &mut arena);
            }
            rows.push((start..arena.len(), c, row));
        }
    }
    // Break ties by position, so that changes of the same key stay in time order.
    rows.sort_unstable_by(|a, b| {
        (&arena[a.0.clone()], a.1, a.2).cmp(&(&arena[b.0.clone()], b.1, b.2))
    });
    let mut out: Vec<Chunk> = Vec::new();
    for (i, (bytes, c, row)) in rows.iter().enumerate() {
        let superseded = rows
            .get(i + 1)
            .is_some_and(|next| arena[next.0.clone()] == arena[bytes.clone()]);
        let repeats = i > 0 && arena[rows[i - 1].0.clone()] == arena[bytes.clone()];
        let left_out = match planted::is(Planted::NettingKeepsFirst) {
            true => repeats,
            false => superseded,
        };
        if left_out {
            continue;
        }
        if out.last().is_none_or(|chunk| chunk.rows() == CHUNK_ROWS) {
            out.push(first.empty_like());
        }
        if let Some(chunk) = out.last_mut() {
            chunk.push_from(&chunks[*c], *row);
        }
    }
    out
}

/// The approximate bytes that an entry in the index of [`last_changes`] occupies, excluding its
/// key.
const ENTRY_BYTES: usize = 96;

/// Finds the last change of each key in `segments`, which belong to one view and need not fit into
/// memory. Rows are not reordered. The result says for each segment which of its rows are such a
/// last change.
///
/// The function indexes about `memory` bytes of keys per pass, and loads every segment once per
/// pass.
///
/// # Errors
/// Returns any error from `load`.
pub fn last_changes<E>(
    segments: &[&Segment],
    key: &[usize],
    memory: usize,
    mut load: impl FnMut(&Segment) -> Result<Arc<Chunk>, E>,
) -> Result<Vec<Vec<bool>>, E> {
    let write_key = |chunk: &Chunk, row: usize, out: &mut Vec<u8>| {
        out.clear();
        for column in key {
            write_ordered(chunk.columns[*column].get(row), out);
        }
    };
    // Leave the timestamp with the most rows out of the key index. This is safe because a key
    // occurs at most once per timestamp, so a repeated key is also indexed at another timestamp.
    let mut sizes = BTreeMap::new();
    for segment in segments.iter().filter(|segment| segment.min == segment.max) {
        *sizes.entry(segment.min).or_insert(0) += segment.rows;
    }
    let largest = sizes.into_iter().max_by_key(|(_, rows)| *rows);
    let is_of_largest = |segment: &Segment| {
        largest.is_some_and(|(time, _)| (segment.min, segment.max) == (time, time))
    };
    let mut unindexed = segments
        .iter()
        .filter(|segment| !is_of_largest(segment))
        .peekable();

    let mut is_last: Vec<_> = segments
        .iter()
        .map(|segment| vec![true; segment.rows])
        .collect();
    let mut bytes = Vec::new();
    while unindexed.peek().is_some() {
        let mut latest = HashMap::new();
        let mut used = 0;
        while let Some(segment) = unindexed.next_if(|_| used <= memory) {
            let chunk = load(segment)?;
            for row in 0..chunk.rows() {
                write_key(&chunk, row, &mut bytes);
                if latest.insert(bytes.clone(), None).is_none() {
                    used += bytes.len() + ENTRY_BYTES;
                }
            }
        }
        for (index, segment) in segments.iter().enumerate() {
            let chunk = load(segment)?;
            for row in 0..chunk.rows() {
                write_key(&chunk, row, &mut bytes);
                let earlier = latest
                    .get_mut(&bytes)
                    .and_then(|position| position.replace((index, row)));
                if let Some((index, row)) = earlier {
                    is_last[index][row] = false;
                }
            }
        }
    }
    Ok(is_last)
}

/// Appends an order-preserving encoding of `value`. No encoding is a prefix of another, so the
/// encodings of several key columns can be concatenated.
pub(crate) fn write_ordered(value: Value<'_>, out: &mut Vec<u8>) {
    let bytes = |b: &[u8], out: &mut Vec<u8>| {
        for byte in b {
            out.push(*byte);
            if *byte == 0 {
                out.push(0xff);
            }
        }
        out.extend_from_slice(&[0, 0]);
    };
    out.push(u8::from(value != Value::Null));
    match value {
        Value::Null => {}
        Value::Boolean(b) => out.push(u8::from(b)),
        Value::Int(n) => out.extend_from_slice(&(n as u64 ^ 1 << 63).to_be_bytes()),
        Value::Uint(n) => out.extend_from_slice(&n.to_be_bytes()),
        Value::Float(x) => {
            // Materialize treats all NaNs as one key, but 0 and -0 as different keys (recording
            // `float_zero_keys`).
            let bits = if x.is_nan() { f64::NAN } else { x }.to_bits();
            let ordered = if bits >> 63 == 1 {
                !bits
            } else {
                bits | 1 << 63
            };
            out.extend_from_slice(&ordered.to_be_bytes());
        }
        Value::Text(t) | Value::Bytes(t) => bytes(t, out),
    }
}
