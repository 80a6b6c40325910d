//! What the catalog says about the object, and whether it is still the one in the checkpoint.

mod details;
mod element_types;
mod error;
mod error_message;
mod fitness;
mod identity;
mod inputs;
mod look_up;
mod name;
mod query;
mod resolved;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

pub use error::CatalogError;
pub use identity::{Change, IdentityPolicy, Reconciled, check_identity};
pub use look_up::{BatchLookUp, LookUp};
pub use name::{ObjectName, split_name};
#[doc(hidden)]
pub use name::{ObjectRef, is_allowed};
pub use resolved::{LookUpResult, Refresh, ResolvedObject};

use crate::statements::identifier;
use crate::types::{CLOSED, Column, ColumnType, Envelope, Frontier, Timestamp, View};
use crate::view_identity::ViewIdentity;

/// The rows that a catalog query gave.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Values as text, `None` for NULL.
    pub rows: Vec<Vec<Option<String>>>,
}

impl Table {
    pub(crate) fn text(&self, row: usize, column: usize) -> Option<&str> {
        self.rows.get(row)?.get(column)?.as_deref()
    }
}

/// What the catalog knows about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Catalog id, such as `u7`. A query has its definition in parentheses instead.
    pub id: String,
    /// Database, schema and name.
    pub full_name: [String; 3],
    /// Identifies its history: its shard, or what stands for the definition of a plain view or a query.
    pub shard: Option<String>,
    /// How far back a resume can reach.
    pub retention: Duration,
    /// An index on it in the cluster of the session.
    pub index: Option<String>,
    /// The times at which it can be read.
    pub frontiers: Option<Frontiers>,
    /// Whether its times are not milliseconds since the epoch, but from a source with
    /// `ENVELOPE MATERIALIZE`.
    pub has_own_timeline: bool,
    /// Columns with their SQL types.
    pub columns: Vec<(Column, String)>,
}

/// The times at which an object can be read, as of a moment ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frontiers {
    /// The earliest AS OF.
    pub read: Timestamp,
    /// Everything below it is known; [`CLOSED`] when nothing can change
    /// any more.
    pub write: Frontier,
}

impl Object {
    /// The full name, for messages and checkpoints.
    pub fn name(&self) -> String {
        if self.is_query() {
            return self.full_name[2].clone();
        }
        self.full_name.join(".")
    }

    /// The full name, quoted where SQL needs it.
    pub fn sql_name(&self) -> String {
        if self.is_query() {
            return self.id.clone();
        }
        self.full_name.each_ref().map(|p| identifier(p)).join(".")
    }

    /// The view that a sink sees.
    ///
    /// # Errors
    /// When the key is missing or names a column that is not there.
    pub fn view(
        &self,
        name: &str,
        key: &[String],
        envelope: Envelope,
    ) -> Result<View, CatalogError> {
        let names = || {
            let all: Vec<_> = self.columns.iter().map(|(c, _)| c.name.clone()).collect();
            all.join(", ")
        };
        if envelope == Envelope::Upsert && key.is_empty() {
            return Err(CatalogError::NoKey {
                object: self.name(),
                columns: names(),
            });
        }
        let mut key: Vec<usize> = key
            .iter()
            .map(|column| {
                self.column_position(column)
                    .ok_or_else(|| CatalogError::NoKeyColumn {
                        object: self.name(),
                        column: column.clone(),
                        columns: names(),
                    })
            })
            .collect::<Result<_, _>>()?;
        // `id` and `ID` may name the same column.
        let mut seen = std::collections::BTreeSet::new();
        key.retain(|column| seen.insert(*column));
        Ok(View {
            name: name.into(),
            columns: self.columns.iter().map(|(c, _)| c.clone()).collect(),
            key,
        })
    }

    fn column_position(&self, name: &str) -> Option<usize> {
        column_position(self.columns.iter().map(|(column, _)| column), name)
    }

    /// What the checkpoint records of it.
    pub fn identity(&self, view: &View, envelope: Envelope) -> ViewIdentity {
        ViewIdentity {
            needs_snapshot: false,
            name: view.name.clone(),
            object: self.name(),
            id: self.short_id().into(),
            shard: self.shard.clone(),
            envelope,
            key: view.key_names(),
            columns: view
                .columns
                .iter()
                .map(|column| (column.name.clone(), self.delivered_type(column).into()))
                .collect(),
        }
    }

    /// The SQL type in which a sink gets a column. A declaration can make it wider than the object's.
    fn delivered_type<'a>(&'a self, column: &'a Column) -> &'a str {
        let mut columns = self.columns.iter();
        let own = columns.find(|(own, _)| own.name == column.name && own.ty == column.ty);
        own.map_or(column.ty.sql_name(), |(_, sql)| sql)
    }
}

/// The column of exactly this name, or else the only one that differs from it just in case.
pub(crate) fn column_position<'a>(
    columns: impl Iterator<Item = &'a Column>,
    name: &str,
) -> Option<usize> {
    let folded = name.to_lowercase();
    let similar: Vec<_> = columns
        .enumerate()
        .filter(|(_, column)| column.name.to_lowercase() == folded)
        .collect();
    let found = similar
        .iter()
        .find(|(_, column)| similar.len() == 1 || column.name == name);
    found.map(|(position, _)| *position)
}

/// Reads the answer to [`crate::statements::frontiers`]: by catalog id, those of the newest global id.
///
/// # Errors
/// [`CatalogError::Shape`].
pub fn frontiers(table: &Table) -> Result<BTreeMap<String, Frontiers>, CatalogError> {
    let shape = || CatalogError::Shape("mz_frontiers");
    let time = |text: &str| text.parse().map_err(|_| shape());
    let mut newest: BTreeMap<String, (u64, Frontiers)> = BTreeMap::new();
    for row in 0..table.rows.len() {
        let id = table.text(row, 0).ok_or_else(shape)?;
        let global = table.text(row, 1).ok_or_else(shape)?;
        let age = global.trim_start_matches(char::is_alphabetic).parse();
        let age = age.map_err(|_| shape())?;
        // An object without a read frontier cannot be read at any time.
        let read = table.text(row, 2).map_or(Ok(CLOSED), time)?;
        let write = table.text(row, 3).map_or(Ok(CLOSED), time)?;
        let found = (age, Frontiers { read, write });
        let known = newest.entry(id.into()).or_insert(found);
        if known.0 < age {
            *known = found;
        }
    }
    let frontiers = newest.into_iter().map(|(id, (_, found))| (id, found));
    Ok(frontiers.collect())
}

/// Reads the response to [`crate::statements::held_timestamp`].
///
/// # Errors
/// [`CatalogError::Shape`].
pub fn timestamp(table: &Table) -> Result<Timestamp, CatalogError> {
    let time = table.text(0, 0).and_then(|time| time.parse().ok());
    time.ok_or(CatalogError::Shape("mz_now()"))
}

/// Database, schema and name, by catalog id.
pub type Names = BTreeMap<String, [String; 3]>;

/// Reads the answer to [`crate::statements::names`]. An id that is missing was dropped.
///
/// # Errors
/// [`CatalogError::Shape`].
pub fn names(table: &Table) -> Result<Names, CatalogError> {
    let name_of = |row| {
        let text = |column| table.text(row, column).map(str::to_owned);
        // A view can read system objects, which are in no database.
        Some((text(0)?, [text(1).unwrap_or_default(), text(2)?, text(3)?]))
    };
    let names: Option<Names> = (0..table.rows.len()).map(name_of).collect();
    names.ok_or(CatalogError::Shape("mz_object_fully_qualified_names"))
}

/// The type that the catalog calls `name`. `numeric` without a fixed scale has scale 39 there.
pub fn column_type(name: &str, type_mod: i64) -> ColumnType {
    use ColumnType as T;
    match name {
        "boolean" => T::Boolean,
        "smallint" => T::Int16,
        "integer" => T::Int32,
        "bigint" => T::Int64,
        "uint2" => T::Uint16,
        "uint4" | "oid" => T::Uint32,
        "uint8" => T::Uint64,
        "real" => T::Float32,
        "double precision" => T::Float64,
        "numeric" => {
            let scale = (type_mod - 4) & 0x7ff;
            T::Numeric((type_mod >= 4 && scale < 39).then_some(scale as u8))
        }
        "text" | "character varying" | "character" => T::Text,
        "bytea" => T::Bytes,
        "uuid" => T::Uuid,
        "jsonb" => T::Json,
        "date" => T::Date,
        "time" => T::Time,
        "timestamp without time zone" => T::Timestamp,
        "timestamp with time zone" => T::TimestampTz,
        "interval" => T::Interval,
        "mz_timestamp" => T::MzTimestamp,
        other => T::Other(other.into()),
    }
}
