//! Looks objects up in Materialize's catalog, and compares them with the objects recorded in the
//! checkpoint.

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
mod routing;
pub(crate) mod singleton;
#[cfg(test)]
mod tests;
mod view_setting;

use std::collections::BTreeMap;
use std::time::Duration;

pub use error::CatalogError;
pub use identity::{Change, IdentityPolicy, Reconciled, check_identity};
pub use look_up::{BatchLookUp, LookUp};
pub use name::{ObjectName, split_name};
pub use name::{ObjectRef, is_allowed};
pub use resolved::{LookUpResult, Refresh, ResolvedObject};
pub(crate) use routing::Routing;
pub use singleton::{EarlierKey, SINGLETON_KEY};
pub(crate) use view_setting::ViewSetting;

use crate::statements::identifier;
use crate::typed::SCALARS;
use crate::types::{CLOSED, Column, ColumnType, Envelope, Frontier, Timestamp, View};
use crate::view_identity::ViewIdentity;

/// The result rows of a catalog query.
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

/// The catalog's description of a table, source, view or query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The catalog id, such as `u7`. For a query, this is its SQL definition in parentheses.
    pub id: String,
    /// Database, schema and name.
    pub full_name: [String; 3],
    /// The id of the object's storage shard, which identifies its history. A plain view or a query
    /// has no storage, and gets a pseudo-shard id that identifies its definition.
    pub shard: Option<String>,
    /// How much history the object retains, which limits how far back a sink can resume.
    pub retention: Duration,
    /// The name of an index on the object in the session's cluster, if there is any.
    pub index: Option<String>,
    /// The object's read and write frontiers, if known.
    pub frontiers: Option<Frontiers>,
    /// Whether the object's timestamps come from a source with `ENVELOPE MATERIALIZE`, instead of
    /// being milliseconds since the Unix epoch.
    pub has_own_timeline: bool,
    /// Columns with their SQL types.
    pub columns: Vec<(Column, String)>,
}

/// The read and write frontiers of an object, as reported by the catalog. They lag slightly behind
/// the actual frontiers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frontiers {
    /// The earliest timestamp that is valid in `AS OF`.
    pub read: Timestamp,
    /// All changes before this timestamp are known. [`CLOSED`] if the object can no longer change.
    pub write: Frontier,
}

impl Object {
    /// Returns the unquoted full name, for messages and checkpoints.
    pub fn name(&self) -> String {
        if self.is_query() {
            return self.full_name[2].clone();
        }
        self.full_name.join(".")
    }

    /// Returns the full name quoted for SQL, or for a query, its parenthesized definition.
    pub fn sql_name(&self) -> String {
        if self.is_query() {
            return self.id.clone();
        }
        self.full_name.each_ref().map(|p| identifier(p)).join(".")
    }

    /// Builds the [`View`] that a sink sees for this object.
    ///
    /// # Errors
    /// Returns an error if the upsert envelope has no key, or if a key column does not exist.
    pub fn view(
        &self,
        name: &str,
        key: &[String],
        envelope: Envelope,
    ) -> Result<View, CatalogError> {
        let names =
            || mz_sink_message::names::quoted(self.columns.iter().map(|(column, _)| &column.name));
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
        // Remove duplicate key columns, since configured names such as `id` and `ID` can resolve to
        // the same column.
        let mut seen = std::collections::BTreeSet::new();
        key.retain(|column| seen.insert(*column));
        Ok(View {
            name: name.into(),
            columns: self.columns.iter().map(|(c, _)| c.clone()).collect(),
            key,
            joined: 0,
            keeps_history: false,
        })
    }

    fn column_position(&self, name: &str) -> Option<usize> {
        column_position(self.columns.iter().map(|(column, _)| column), name)
    }

    /// Returns the description of this object that the checkpoint records.
    pub fn identity(&self, view: &View, envelope: Envelope) -> ViewIdentity {
        ViewIdentity {
            needs_snapshot: false,
            name: view.name.clone(),
            object: self.name(),
            id: self.short_id().into(),
            shard: self.shard.clone(),
            envelope,
            key: view.key_names(),
            joined: view.joined,
            columns: view
                .columns
                .iter()
                .map(|column| (column.name.clone(), self.delivered_type(column).into()))
                .collect(),
        }
    }

    /// Returns the SQL type in which the sink receives `column`. If the sink declares its columns,
    /// this can be wider than the column's type in Materialize.
    fn delivered_type<'a>(&'a self, column: &'a Column) -> &'a str {
        let mut columns = self.columns.iter();
        let own = columns.find(|(own, _)| own.name == column.name && own.ty == column.ty);
        own.map_or(column.ty.sql_name(), |(_, sql)| sql)
    }
}

/// Returns the position of the column called `name`. Falls back to a case-insensitive match if that
/// is unique.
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

/// Parses the response to [`crate::statements::frontiers`] into frontiers by catalog id. If an
/// object has several global ids, the frontiers of the newest id are used.
///
/// # Errors
/// Returns [`CatalogError::Shape`] if the response is malformed.
pub fn frontiers(table: &Table) -> Result<BTreeMap<String, Frontiers>, CatalogError> {
    let shape = || CatalogError::Shape("mz_frontiers");
    let time = |text: &str| text.parse().map_err(|_| shape());
    let mut newest: BTreeMap<String, (u64, Frontiers)> = BTreeMap::new();
    for row in 0..table.rows.len() {
        let id = table.text(row, 0).ok_or_else(shape)?;
        let global = table.text(row, 1).ok_or_else(shape)?;
        let generation = global.trim_start_matches(char::is_alphabetic).parse();
        let generation = generation.map_err(|_| shape())?;
        // An object without a read frontier cannot be read at any time.
        let read = table.text(row, 2).map_or(Ok(CLOSED), time)?;
        let write = table.text(row, 3).map_or(Ok(CLOSED), time)?;
        let found = (generation, Frontiers { read, write });
        let known = newest.entry(id.into()).or_insert(found);
        if known.0 < generation {
            *known = found;
        }
    }
    let frontiers = newest.into_iter().map(|(id, (_, found))| (id, found));
    Ok(frontiers.collect())
}

/// Parses the response to [`crate::statements::held_timestamp`].
///
/// # Errors
/// Returns [`CatalogError::Shape`] if the response is malformed.
pub fn timestamp(table: &Table) -> Result<Timestamp, CatalogError> {
    let time = table.text(0, 0).and_then(|time| time.parse().ok());
    time.ok_or(CatalogError::Shape("mz_now()"))
}

/// Database, schema and name, by catalog id.
pub type Names = BTreeMap<String, [String; 3]>;

/// Parses the response to [`crate::statements::names`]. Dropped objects are missing from the
/// result.
///
/// # Errors
/// Returns [`CatalogError::Shape`] if the response is malformed.
pub fn names(table: &Table) -> Result<Names, CatalogError> {
    let name_of = |row| {
        let text = |column| table.text(row, column).map(str::to_owned);
        // A view can read system objects, which are in no database.
        Some((text(0)?, [text(1).unwrap_or_default(), text(2)?, text(3)?]))
    };
    let names: Option<Names> = (0..table.rows.len()).map(name_of).collect();
    names.ok_or(CatalogError::Shape("mz_object_fully_qualified_names"))
}

/// Converts a catalog type name and type modifier to a [`ColumnType`]. The catalog reports scale 39
/// for a `numeric` without a fixed scale.
pub fn column_type(name: &str, type_mod: i64) -> ColumnType {
    match name {
        "oid" => ColumnType::Uint32,
        "character varying" | "character" => ColumnType::Text,
        "numeric" => {
            let scale = (type_mod - 4) & 0x7ff;
            ColumnType::Numeric((type_mod >= 4 && scale < 39).then_some(scale as u8))
        }
        _ => match SCALARS.iter().find(|(_, _, sql)| *sql == name) {
            Some((scalar, _, _)) => scalar.clone(),
            None => ColumnType::Other(name.into()),
        },
    }
}
