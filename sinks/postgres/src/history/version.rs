//! The changes of a chunk, with the times at which they begin and end.

use std::collections::HashMap;

use mz_sink_guest::{Chunk, ColumnType, Op, ValueRef};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::changes::{Change, Changes, digest};
use crate::form::Form;
use crate::table::Table;

/// One change of a key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    /// The index of its row in the chunk.
    pub row: usize,
    /// A digest of its key.
    pub key: u128,
    pub is_put: bool,
    pub fit: Fit,
    pub period: Period,
}

/// How much of a change the table can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Nothing,
    /// The change is a delete, or a put with a value that the table refuses.
    Key,
    Row,
}

/// The place of a change among those of its key. A [hole](super::holes) stores this as JSON.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Period {
    pub start: Moment,
    /// Whether the key had a row before the start. `None` if only the table can tell.
    pub had_row: Option<bool>,
    /// The next change, if there is one yet.
    pub end: Option<Moment>,
    /// Whether the key has no row after the end.
    pub has_left: bool,
    /// The time of the last snapshot that has had the same row, or else that of the start.
    pub stated_at: u64,
}

/// The time of a change.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Moment {
    /// In milliseconds since 1970.
    pub time: u64,
    /// Whether the change may have happened earlier than it was seen.
    pub is_uncertain: bool,
}

impl Version {
    /// Returns a version for each row of a chunk, which `changes` has classified.
    pub fn all(table: &Table, chunk: &Chunk, changes: &Changes) -> Vec<Self> {
        let version = |row: usize| Self {
            row,
            key: digest(table.key.iter().map(|at| &chunk.columns()[*at]), row),
            is_put: chunk.op(row) == Op::Put,
            fit: Fit::Nothing,
            period: Period::starting(Moment {
                time: chunk.timestamps()[row],
                // A duplicated key arrives as a delete with a count of 2, although the view still has it.
                is_uncertain: chunk.count(row) > 1,
            }),
        };
        let mut versions = Vec::from_iter((0..chunk.len()).map(version));
        for (rows, fit) in [(&changes.gone, Fit::Key), (&changes.puts, Fit::Row)] {
            rows.iter().for_each(|row| versions[row.row].fit = fit);
        }
        versions
    }

    pub fn time(&self) -> u64 {
        self.period.start.time
    }

    /// Returns a digest of the row's values. It is stored. A new column with NULL leaves it unchanged, and
    /// so does a wider type.
    pub fn values(&self, table: &Table, chunk: &Chunk) -> u64 {
        const MICROS_PER_DAY: i128 = 86_400_000_000;
        let columns = table.columns.iter().zip(chunk.columns());
        let digests = columns.filter_map(|(column, values)| {
            let mut hasher = Sha256::new().chain_update(&column.sql);
            match (values.get(self.row)?, &column.form) {
                (ValueRef::Int(days), Form::Scalar(ColumnType::Date)) => {
                    hasher.update((i128::from(days) * MICROS_PER_DAY).to_string());
                }
                (ValueRef::Bool(value), _) => hasher.update(value.to_string()),
                (ValueRef::Int(value), _) => hasher.update(value.to_string()),
                (ValueRef::Uint(value), _) => hasher.update(value.to_string()),
                (ValueRef::Float(value), _) => hasher.update(value.to_string()),
                (ValueRef::Text(value), _) => hasher.update(value),
                (ValueRef::Bytes(value), _) => hasher.update(value),
            }
            let digest = hasher.finalize();
            Some(u64::from_le_bytes(std::array::from_fn(|at| digest[at])))
        });
        digests.fold(0, u64::wrapping_add)
    }

    /// The delete with which a put has ended, if it has.
    pub fn ending(&self) -> Option<Self> {
        let end = self.period.end.filter(|_| self.period.has_left)?;
        let period = Period {
            had_row: Some(true),
            ..Period::starting(end)
        };
        Some(Self {
            is_put: false,
            period,
            ..*self
        })
    }
}

impl Period {
    fn starting(start: Moment) -> Self {
        Self {
            start,
            had_row: None,
            end: None,
            has_left: false,
            stated_at: start.time,
        }
    }

    /// Lets the period begin with an `earlier` one of the same row.
    pub fn continuing(self, earlier: Self) -> Self {
        Self {
            start: earlier.start,
            had_row: earlier.had_row,
            ..self
        }
    }

    /// Ends the period with the `next` change of its key.
    pub fn end_with(&mut self, next: &Version) {
        self.end = Some(next.period.start);
        self.has_left = !next.is_put;
    }
}

/// Ends each version with the next one of its key. `versions` must be in time order. Of two changes of a
/// key at the same time, the last one counts.
pub(super) fn link(versions: Vec<Version>) -> Vec<Version> {
    let mut linked: Vec<Version> = Vec::with_capacity(versions.len());
    let mut latest = HashMap::<u128, usize>::with_capacity(versions.len());
    for mut version in versions {
        if let Some(previous) = latest.get(&version.key).map(|at| &mut linked[*at]) {
            if previous.time() == version.time() {
                version.period.had_row = previous.period.had_row;
                *previous = version;
                continue;
            }
            previous.period.end_with(&version);
            version.period.had_row = Some(previous.is_put);
        }
        latest.insert(version.key, linked.len());
        linked.push(version);
    }
    linked
}

/// The rows of some versions.
pub(super) fn rows(versions: &[Version]) -> Vec<Change> {
    Vec::from_iter(versions.iter().map(|version| Change::of_row(version.row)))
}
