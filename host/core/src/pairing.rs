//! Pairs the retraction and the addition of a key at one timestamp into an update.
//!
//! ```text
//!   diff envelope                 what the sink gets
//!   -1 (7, paid)      ──┐                            mz_kind  mz_before   mz_changed
//!   +1 (7, shipped)   ──┴──>      put (7, shipped)   update   (7, paid)   ["state"]
//!   -1 (8, new)       ─────>      delete (8, new)    delete   (8, new)
//! ```
//!
//! A batch contains whole timestamps, so pairing needs no state between batches, and a redelivered
//! change is paired in the same way. Rows keep their order, and an update takes the position and
//! ordinal of its addition.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use crate::chunk::{Chunk, ColumnData, Value, Values};
use crate::json;
use crate::netting::write_ordered;
use crate::release::Segment;
use crate::types::{Op, View};
use columns::COLUMNS;

pub(crate) mod columns;
#[cfg(test)]
mod tests;

pub use columns::{extended, is_update, reserved_column, strip};

/// The approximate bytes that an entry in the key index occupies, including spare capacity.
const ENTRY_BYTES: usize = 96;

/// The value in `Pairs::links` for a row that is not part of an update.
const UNPAIRED: usize = usize::MAX;
/// The value in `Pairs::links` for a retraction that was merged into an update, and is not
/// delivered separately.
const ABSORBED: usize = usize::MAX - 1;

/// Adds the pairing columns to snapshot rows, with `mz_kind` set to `snapshot` and no previous row.
pub fn of_snapshot(chunk: &Chunk) -> Chunk {
    without_before(chunk, "snapshot")
}

/// Adds the pairing columns to changes that were recorded without pairing, such as older dead
/// letters. Sets `mz_kind` to `unknown`, and includes no previous row.
pub fn of_unknown_kind(chunk: &Chunk) -> Chunk {
    without_before(chunk, "unknown")
}

/// Adds the pairing columns to `change`, a chunk of one row, as if it replaced the only row of `before`.
pub fn of_change(view: &View, before: Option<&Chunk>, change: Chunk) -> Chunk {
    let mut added = AddedColumns::new();
    let mut previous = Vec::new();
    let mut changed = Vec::new();
    if let Some(before) = before {
        json::RowWriter::new(view, false).write_row(before, 0, &mut previous);
        if change.op(0) == Op::Delete {
            added.push([Some(b"delete"), Some(&previous), None]);
        } else {
            write_changed(view, (before, 0), (&change, 0), &mut changed);
            added.push([Some(b"update"), Some(&previous), Some(&changed)]);
        }
    } else {
        added.push([Some(b"insert"), None, None]);
    }
    added.append_to(change)
}

fn without_before(chunk: &Chunk, kind: &str) -> Chunk {
    let mut added = AddedColumns::new();
    for _ in 0..chunk.rows() {
        added.push([Some(kind.as_bytes()), None, None]);
    }
    added.append_to(chunk.clone())
}

struct AddedColumns {
    columns: [ColumnData; 3],
    rows: usize,
}

impl AddedColumns {
    fn new() -> Self {
        Self {
            columns: COLUMNS.map(|(_, ty, _)| ColumnData::for_type(&ty)),
            rows: 0,
        }
    }

    fn push(&mut self, values: [Option<&[u8]>; 3]) {
        for (column, value) in self.columns.iter_mut().zip(values) {
            if let Values::Texts(texts) = &mut column.values {
                texts.push(value.unwrap_or_default());
            }
            column.mark(self.rows, value.is_none());
        }
        self.rows += 1;
    }

    fn append_to(self, mut chunk: Chunk) -> Chunk {
        chunk.columns.extend(self.columns);
        chunk
    }
}

/// The changes of one key at one timestamp. The fields are row positions.
#[derive(Clone, Copy)]
enum KeyChanges {
    Retraction(usize),
    Addition(usize),
    Update {
        before: usize,
        after: usize,
    },
    /// The key is not unique, so it is impossible to tell which addition replaces which retraction.
    Ambiguous,
}

impl KeyChanges {
    fn of(chunk: &Chunk, row: usize, position: usize) -> Self {
        match (chunk.op(row), chunk.count(row)) {
            (Op::Delete, 1) => Self::Retraction(position),
            (Op::Put, 1) => Self::Addition(position),
            _ => Self::Ambiguous,
        }
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Retraction(before), Self::Addition(after))
            | (Self::Addition(after), Self::Retraction(before)) => Self::Update { before, after },
            _ => Self::Ambiguous,
        }
    }
}

/// The pairing of one view's retractions and additions. It stores eight bytes per row, and no
/// values.
///
/// After creating the pairs, [split](Self::split) them into parts that fit into memory, and
/// [read](Self::read) each part. Row positions run consecutively through all segments.
pub struct Pairs {
    view: View,
    segments: Vec<Segment>,
    /// The position of each segment's first row, followed by the total number of rows.
    starts: Vec<usize>,
    /// For each row: the position of the row that it replaces, [`UNPAIRED`] or [`ABSORBED`].
    links: Vec<usize>,
}

impl Pairs {
    /// Finds the pairs in `segments`, which must contain whole timestamps. The keys are indexed in
    /// one or more passes, each limited to about `memory` bytes. Every pass loads each segment
    /// once.
    ///
    /// # Errors
    /// Returns any error from `load`.
    pub fn new<E>(
        view: &View,
        segments: Vec<Segment>,
        memory: usize,
        mut load: impl FnMut(&Segment) -> Result<Arc<Chunk>, E>,
    ) -> Result<Self, E> {
        let mut starts = vec![0];
        let mut rows = 0;
        for segment in &segments {
            rows += segment.rows;
            starts.push(rows);
        }
        let mut links = vec![UNPAIRED; rows];
        let mut key = Vec::new();
        let keyed_rows = if view.key.is_empty() { 0 } else { rows };
        let passes = (keyed_rows * ENTRY_BYTES).div_ceil(memory.max(1)) as u128;
        for pass in 0..passes {
            let mut index = HashMap::<u128, KeyChanges>::new();
            for (segment, start) in segments.iter().zip(&starts) {
                let chunk = load(segment)?;
                for row in 0..chunk.rows() {
                    key.clear();
                    key.extend(chunk.timestamps[row].to_be_bytes());
                    for column in &view.key {
                        write_ordered(chunk.columns[*column].get(row), &mut key);
                    }
                    let hash = xxh3_128(&key);
                    if hash % passes == pass {
                        let change = KeyChanges::of(&chunk, row, start + row);
                        let entry = index
                            .entry(hash)
                            .and_modify(|seen| *seen = seen.and(change));
                        entry.or_insert(change);
                    }
                }
            }
            for changes in index.into_values() {
                if let KeyChanges::Update { before, after } = changes {
                    links[before] = ABSORBED;
                    links[after] = before;
                }
            }
        }
        Ok(Self {
            view: view.clone(),
            segments,
            starts,
            links,
        })
    }

    /// Returns the segments, with their row counts reduced to the rows that the sink receives after
    /// pairing.
    pub fn segments(&self) -> impl Iterator<Item = Segment> {
        let ranges = self.starts.windows(2).map(|bounds| bounds[0]..bounds[1]);
        self.segments
            .iter()
            .zip(ranges)
            .map(|(segment, range)| Segment {
                rows: self.rows(range),
                ..segment.clone()
            })
    }

    /// Returns the number of rows that [`Self::read`] yields for `positions`.
    pub fn rows(&self, positions: Range<usize>) -> usize {
        let links = self.links[positions].iter();
        links.filter(|link| **link != ABSORBED).count()
    }

    /// Splits the row positions into consecutive ranges, each with about `max_bytes` of previous
    /// and new rows.
    pub fn split(&self, max_bytes: usize) -> Vec<Range<usize>> {
        let size = |position| {
            let segment = &self.segments[self.segment_of(position)];
            segment.bytes.div_ceil(segment.rows)
        };
        let mut parts = Vec::new();
        let mut start = 0;
        let mut bytes = 0;
        for (position, link) in self.links.iter().enumerate() {
            bytes += match *link {
                ABSORBED => continue,
                UNPAIRED => size(position),
                before => size(position) + size(before),
            };
            if bytes >= max_bytes {
                parts.push(start..position + 1);
                start = position + 1;
                bytes = 0;
            }
        }
        parts.extend((bytes > 0).then_some(start..self.links.len()));
        parts
    }

    /// Reads the paired rows at `positions`, with the columns of the [`extended`] view.
    ///
    /// # Errors
    /// Returns any error from `load`.
    pub fn read<E>(
        &self,
        positions: Range<usize>,
        mut load: impl FnMut(&Segment) -> Result<Arc<Chunk>, E>,
    ) -> Result<Chunk, E> {
        let kept: Vec<_> = positions.filter(|at| self.links[*at] != ABSORBED).collect();
        let links = || kept.iter().map(|position| self.links[*position]);
        let mut replaced: Vec<_> = links().filter(|link| *link != UNPAIRED).collect();
        replaced.sort_unstable();
        let old = self.gather(&replaced, &mut load)?;
        let rows = self.gather(&kept, &mut load)?;

        let writer = json::RowWriter::new(&self.view, false);
        let mut added = AddedColumns::new();
        let mut before = Vec::new();
        let mut changed = Vec::new();
        for (row, link) in links().enumerate() {
            before.clear();
            if let Ok(old_row) = replaced.binary_search(&link) {
                writer.write_row(&old, old_row, &mut before);
                write_changed(&self.view, (&old, old_row), (&rows, row), &mut changed);
                added.push([Some(b"update"), Some(&before), Some(&changed)]);
            } else if rows.op(row) == Op::Delete {
                writer.write_row(&rows, row, &mut before);
                added.push([Some(b"delete"), Some(&before), None]);
            } else {
                added.push([Some(b"insert"), None, None]);
            }
        }
        Ok(added.append_to(rows))
    }

    fn segment_of(&self, position: usize) -> usize {
        self.starts.partition_point(|start| *start <= position) - 1
    }

    /// Copies the rows at `positions`, which must be ascending, into one chunk.
    fn gather<E>(
        &self,
        positions: &[usize],
        load: &mut impl FnMut(&Segment) -> Result<Arc<Chunk>, E>,
    ) -> Result<Chunk, E> {
        let index = self.segments.first().map_or(0, |segment| segment.view);
        let mut rows = Chunk::new(index, self.view.columns.iter().map(|c| &c.ty));
        let mut rest = positions;
        while let Some(first) = rest.first() {
            let at = self.segment_of(*first);
            let chunk = load(&self.segments[at])?;
            let inside;
            (inside, rest) =
                rest.split_at(rest.partition_point(|next| *next < self.starts[at + 1]));
            for position in inside {
                rows.push_from(&chunk, position - self.starts[at]);
            }
        }
        Ok(rows)
    }
}

/// Replaces `out` with a JSON array of the names of the columns that differ.
fn write_changed(view: &View, old: (&Chunk, usize), new: (&Chunk, usize), out: &mut Vec<u8>) {
    out.clear();
    out.push(b'[');
    for (at, column) in view.columns.iter().enumerate() {
        let is_same = match (old.0.columns[at].get(old.1), new.0.columns[at].get(new.1)) {
            // Use `total_cmp` so that the comparison agrees with the printed values: NaN equals
            // NaN, and -0 differs from 0.
            (Value::Float(a), Value::Float(b)) => a.total_cmp(&b).is_eq(),
            (a, b) => a == b,
        };
        if !is_same {
            out.extend((out.len() > 1).then_some(b','));
            json::write_string(column.name.as_bytes(), out);
        }
    }
    out.push(b']');
}
