//! The data model that host and guests share: views, columns, envelopes.
//!
//! Mirrors `wit/v0.1/types.wit`.

use serde::{Deserialize, Serialize};

/// Materialize logical time: milliseconds since the Unix epoch.
pub type Timestamp = u64;

/// An exclusive upper bound on timestamps. A frontier covers exactly the changes with a smaller
/// timestamp.
pub type Frontier = Timestamp;

/// The frontier of a collection that can never change again.
pub const CLOSED: Frontier = u64::MAX;

/// The type of a column, which determines how its values are encoded. Dead letters store its
/// serialized form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ColumnType {
    /// `boolean`
    Boolean,
    /// `smallint`
    Int16,
    /// `integer`
    Int32,
    /// `bigint`
    Int64,
    /// `uint2`
    Uint16,
    /// `uint4`, and `oid`
    Uint32,
    /// `uint8`
    Uint64,
    /// `real`
    Float32,
    /// `double precision`
    Float64,
    /// `numeric`, with its scale where the type fixes one. At most 39 digits.
    Numeric(Option<u8>),
    /// `text`, `varchar`, `char`
    Text,
    /// `bytea`
    Bytes,
    /// `uuid`
    Uuid,
    /// `jsonb`
    Json,
    /// `date`
    Date,
    /// `time`
    Time,
    /// `timestamp without time zone`
    Timestamp,
    /// `timestamp with time zone`
    TimestampTz,
    /// `interval`
    Interval,
    /// `mz_timestamp`
    MzTimestamp,
    /// Any other type (array, list, map, range, ...), by its SQL name. Values are passed as text.
    Other(String),
}

/// A column of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The column's name, which is unique within the view.
    pub name: String,
    /// The column's type.
    #[serde(rename = "type")]
    pub ty: ColumnType,
    /// Whether the column can be NULL in a put.
    pub nullable: bool,
}

/// One subscribed object as a sink sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The view's name in the configuration.
    pub name: String,
    /// The data columns, in the order of the object.
    pub columns: Vec<Column>,
    /// Indexes into `columns`; empty when there is no key.
    pub key: Vec<usize>,
    /// How many columns at the end of `key` are there only because they choose the destination.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub joined: usize,
    /// Whether the target keeps every version of a row, so that no change makes up for an earlier one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_history: bool,
}

pub(crate) fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl View {
    /// Creates a view with the named key columns. Returns `None` if one is not in `columns`.
    pub fn with_key(name: &str, columns: Vec<Column>, key: &[String]) -> Option<Self> {
        let position = |name: &String| columns.iter().position(|column| column.name == *name);
        Some(Self {
            name: name.into(),
            key: key.iter().map(position).collect::<Option<_>>()?,
            columns,
            joined: 0,
            keeps_history: false,
        })
    }

    /// Returns the names of the key columns, in key order.
    pub fn key_names(&self) -> Vec<String> {
        self.key
            .iter()
            .map(|at| self.columns[*at].name.clone())
            .collect()
    }

    /// Returns the names of the key columns that were configured or inferred.
    pub fn own_key_names(&self) -> Vec<String> {
        let mut names = self.key_names();
        names.truncate(names.len().saturating_sub(self.joined));
        names
    }

    /// Returns the columns sorted by name, which is the order in which the ledger hashes them. The
    /// flag is true for the columns that determine a row's bucket: the key columns, or all columns
    /// if the view has no key.
    pub(crate) fn hashed_columns(&self) -> Vec<(&Column, bool)> {
        let is_key = |at| self.key.is_empty() || self.key.contains(&at);
        let mut columns: Vec<_> = self.columns.iter().zip((0..).map(is_key)).collect();
        columns.sort_by_key(|(column, _)| &column.name);
        columns
    }
}

/// How changes are expressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Envelope {
    /// Each change is the new row for a key, or a delete of that key.
    Upsert,
    /// Rows with positive or negative multiplicity.
    Diff,
}

/// What a sink promises about its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// Data and checkpoint commit in one transaction: exactly-once state.
    Transactional,
    /// Writes are idempotent by key and timestamp, so the target equals the view at the committed
    /// frontier after every completed batch.
    Convergent,
    /// Changes are sent as events before the checkpoint is stored, so a restart can repeat them.
    AtLeastOnce,
}

/// What a row does to the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Op {
    /// A new or changed row (upsert), or positive multiplicity (diff).
    Put = 0,
    /// A deleted key (upsert), or negative multiplicity (diff).
    Delete = 1,
}
