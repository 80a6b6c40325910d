//! A table in the simulated Materialize that changes.

use std::collections::VecDeque;

use anyhow::ensure;
use materialize_sim::{Column, Control};

use super::TABLE;

/// Rows of the table, at any time.
pub const ROWS: u64 = 100_000;

/// An updated row is this far from the one before. This is a prime number, so that no row comes
/// twice in a commit.
const STEP: usize = 7919;

/// The columns and their types; the first one is the key.
pub const COLUMNS: [(&str, &str); 8] = [
    ("id", "bigint"),
    ("a", "integer"),
    ("b", "bigint"),
    ("price", "numeric"),
    ("name", "text"),
    ("note", "text"),
    ("flag", "boolean"),
    ("at", "timestamp with time zone"),
];

type Row = Vec<Option<String>>;

/// The table, and what is in it.
pub struct Source {
    control: Control,
    /// The lowest id. The others follow without gaps.
    first: u64,
    /// How often each row was updated.
    versions: VecDeque<u64>,
    /// The place of the last updated row.
    at: usize,
}

impl Source {
    /// Creates the table with its rows.
    pub fn new(control: Control) -> anyhow::Result<Self> {
        create_table(&control, ROWS)?;
        Ok(Self {
            control,
            first: 0,
            versions: (0..ROWS).map(|_| 0).collect(),
            at: 0,
        })
    }

    /// Lets sessions hang, or go on.
    pub fn stall(&self, stalled: bool) {
        self.control.stall(stalled);
    }

    /// Changes this many rows at one timestamp, and returns it. A fifth of them are deleted, as many
    /// are inserted, and the others are updated.
    pub fn commit(&mut self, changes: u64) -> anyhow::Result<u64> {
        ensure!(changes < ROWS, "a commit cannot change {changes} rows");
        let mut batch = Vec::new();
        let replaced = changes / 5;
        for version in self.versions.drain(..replaced as usize) {
            batch.push((row(self.first, version), -1));
            self.first += 1;
        }
        for _ in 2 * replaced..changes {
            self.at = (self.at + STEP) % self.versions.len();
            let id = self.first + self.at as u64;
            let version = &mut self.versions[self.at];
            batch.push((row(id, *version), -1));
            *version += 1;
            batch.push((row(id, *version), 1));
        }
        for _ in 0..replaced {
            batch.push((row(self.first + self.versions.len() as u64, 0), 1));
            self.versions.push_back(0);
        }
        Ok(self.control.apply(TABLE, batch)?)
    }
}

/// Creates the table with the first version of its rows, and returns their timestamp.
pub fn create_table(control: &Control, rows: u64) -> anyhow::Result<u64> {
    let columns = COLUMNS.map(|(name, sql_type)| Column::new(name, sql_type));
    let columns = columns.into_iter().collect::<Result<_, _>>()?;
    control.create_table(TABLE, columns, Some(3_600_000))?;
    Ok(control.apply(TABLE, (0..rows).map(|id| (row(id, 0), 1)).collect())?)
}

/// A row after so many updates.
pub fn row(id: u64, version: u64) -> Row {
    let mixed = (id ^ (version << 40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let values = [
        id.to_string(),
        (mixed >> 33).to_string(),
        (mixed >> 1).to_string(),
        format!("{}.{}", mixed >> 48, mixed % 9 + 1),
        format!("item-{id}"),
        format!("row {id} of a table that changes, v{version}"),
        if mixed & 1 == 0 { "t" } else { "f" }.into(),
        format!("2026-01-01 00:{:02}:{:02}+00", id / 60 % 60, id % 60),
    ];
    values.map(Some).into()
}
