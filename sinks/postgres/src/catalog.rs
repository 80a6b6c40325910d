//! Reads the description of a table from the PostgreSQL catalog.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Statement, Value};
use serde::Deserialize;

use crate::null_key::CONSTRAINT_PREFIX;
use crate::soft_delete_record::SoftDeleteRecord;
use crate::table::Table;

/// Changes whenever one of the relations `w.oids` is altered, or the name `w.name` goes to another
/// one, or the comment with its owner changes. Every transaction runs this, so it only uses indexes: foreign keys show as their triggers.
const FINGERPRINT: &str = "(
  SELECT concat(to_regclass(w.name)::oid, ':', count(*), ':', sum(hashtextextended(xmin::text, 0)))
  FROM (SELECT xmin FROM pg_catalog.pg_attribute WHERE attrelid = to_regclass(w.name) AND attnum > 0
    UNION ALL SELECT xmin FROM pg_catalog.pg_description
      WHERE objoid = to_regclass(w.name) AND classoid = 'pg_class'::regclass AND objsubid = 0
    UNION ALL SELECT xmin FROM pg_catalog.pg_index WHERE indrelid = ANY (w.oids::oid[])
    UNION ALL SELECT xmin FROM pg_catalog.pg_constraint WHERE conrelid = ANY (w.oids::oid[])
    UNION ALL SELECT xmin FROM pg_catalog.pg_class WHERE oid = ANY (w.oids::oid[])
    UNION ALL SELECT xmin FROM pg_catalog.pg_inherits WHERE inhparent = ANY (w.oids::oid[])
    UNION ALL SELECT xmin FROM pg_catalog.pg_trigger WHERE tgrelid = ANY (w.oids::oid[])) versions)";

/// Everything that matters for a sink, as one JSON object; no row when there is no such relation.
const LOOK: &str = include_str!("catalog.sql");

/// The `pg_class.relfilenode` of a table or of each partition, by name. `TRUNCATE` and every rewrite change it.
pub(crate) type Files = BTreeMap<String, u32>;

/// A relation.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Relation {
    pub oid: i64,
    /// Itself, its partitions, and the tables that it is a partition of.
    pub family: Vec<i64>,
    /// The relations that `fingerprint` covers, as an array literal.
    watched: String,
    pub fingerprint: String,
    /// The foreign keys whose actions a change of this table can set off, directly or not.
    pub cascades: Vec<Cascade>,
    /// Whether it has a foreign key with `ON DELETE CASCADE`.
    pub has_cascading_parent: bool,
    /// The tables whose deletes and updates change its rows through a foreign key's action.
    pub acting_parents: Vec<i64>,
    pub files: Files,
    /// The name and the columns of the primary key, or of the constraint that the sink has replaced it by.
    pub primary_key: Option<(String, Vec<String>)>,
    /// As in `pg_class.relkind`.
    pub kind: char,
    pub comment: Option<String>,
    /// Whether other tables inherit from it. Partitions and TimescaleDB's chunks do not count,
    /// because they hold its own rows.
    pub is_inherited: bool,
    /// Whether TimescaleDB stores its rows in chunks, whose compressed rows have no `ctid`.
    pub has_chunks: bool,
    pub is_unlogged: bool,
    /// Whether row-level security applies to the role of the connection.
    pub has_row_security: bool,
    /// The role of the connection.
    pub role: String,
    /// Whether that role may alter it.
    pub is_owned: bool,
    pub missing_privileges: Vec<String>,
    pub columns: Vec<Column>,
    /// The sequences that the role may not advance, each after the [number](Column::number) of the
    /// column whose default uses it.
    pub denied_sequences: Vec<(i16, String)>,
    pub triggers: Vec<Trigger>,
    /// The names of its rules for `INSERT` and `UPDATE`.
    pub write_rules: Vec<String>,
    /// The names of its rules that run instead of a `DELETE`.
    pub delete_rules: Vec<String>,
    /// Whether the server has `MERGE`, and the table has no rule that forbids it.
    pub allows_merge: bool,
    /// The columns by which it is partitioned, at any level. `None` stands for an expression.
    pub partition_columns: Vec<Option<String>>,
    /// The columns of each index, whether it is unique or not.
    pub indexed_columns: Vec<Vec<String>>,
    /// The unique indexes, and those of exclusion constraints.
    pub indexes: Vec<Index>,
    /// Foreign keys of other tables to this one.
    pub references: Vec<Reference>,
    /// Its partitions, including those that this worker has seen removed and not replaced.
    pub partitions: Vec<Partition>,
    /// The record of its soft deletes in the checkpoint table.
    #[serde(skip)]
    pub soft_delete_record: Option<SoftDeleteRecord>,
}

impl Relation {
    /// Stands for a table that does not exist, with the fingerprint of such a table.
    pub fn absent() -> Self {
        Relation {
            watched: "{}".into(),
            fingerprint: ":0:".into(),
            kind: 'r',
            ..Relation::default()
        }
    }

    pub fn exists(&self) -> bool {
        self.oid != 0
    }

    pub fn has_default_partition(&self) -> bool {
        let mut partitions = self.partitions.iter();
        partitions.any(|partition| partition.bound.ends_with(" DEFAULT"))
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    pub fn column_mut(&mut self, name: &str) -> Option<&mut Column> {
        self.columns.iter_mut().find(|column| column.name == name)
    }

    /// The columns of [`Self::primary_key`].
    pub fn primary_key_columns(&self) -> &[String] {
        self.primary_key
            .as_ref()
            .map_or(&[], |(_, columns)| columns)
    }

    /// The kind of constraint that a further key can have.
    pub fn key_kind(&self) -> &'static str {
        match self.primary_key {
            Some(_) => "UNIQUE",
            None => "PRIMARY KEY",
        }
    }
}

/// An enabled row trigger of the user for `INSERT` or `UPDATE`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Trigger {
    pub name: String,
    /// Whether the trigger runs before the row is written, so that it can change or skip the row.
    pub is_before: bool,
    pub is_before_insert: bool,
    /// Whether the trigger seems to move inserts to another table: in its source, an `INSERT` leads to
    /// `RETURN NULL`.
    pub moves_rows: bool,
    /// The language of the trigger's function.
    pub language: String,
    /// The body of the trigger's function, or the symbol of a compiled one.
    pub source: String,
    /// The arguments that the trigger passes to its function, each terminated by `\000`.
    pub arguments: String,
}

/// A partition at any level.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Partition {
    pub oid: i64,
    pub name: String,
    /// Its parent, and the values that it is for.
    pub bound: String,
}

/// A column.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Column {
    pub name: String,
    /// As in `pg_attribute.attnum`, which is never reused.
    pub number: i16,
    #[serde(rename = "type")]
    pub ty: Type,
    /// The type as it is declared.
    pub full_type: String,
    pub comment: Option<String>,
    pub is_not_null: bool,
    /// Whether a CHECK or NOT NULL constraint of the table or of a partition may refuse NULL.
    pub is_checked: bool,
    /// Whether a CHECK constraint of the table or of a partition reads the column, or the whole row.
    /// If the table is itself a partition, its bounds count as such a constraint.
    pub has_check: bool,
    pub has_default: bool,
    /// Whether computing the column for a new row may fail or have a side effect. That holds for an
    /// identity column, and for every default except a constant, the time and a random UUID.
    pub has_dynamic_default: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`, so that it can be inserted but not updated.
    pub is_always_identity: bool,
    /// Whether it is computed from other columns.
    pub is_generated: bool,
    /// Whether its collation is deterministic, so that only identical strings are equal.
    pub is_exact: bool,
}

/// The type of a column, or of its elements, with domains resolved to their base types.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Type {
    /// As in `pg_type.typname`.
    pub name: String,
    /// As in `pg_type.typcategory`.
    pub category: char,
    pub is_array: bool,
    pub is_domain: bool,
    /// In SQL, without length or precision.
    pub unmodified: String,
    /// In SQL, with length and precision.
    pub modified: String,
}

impl Type {
    /// The suffix of an array type in SQL, or an empty string.
    pub fn brackets(&self) -> &'static str {
        if self.is_array { "[]" } else { "" }
    }

    /// In SQL, without length or precision, but with the brackets of an array.
    pub fn sql(&self) -> String {
        format!("{}{}", self.unmodified, self.brackets())
    }

    /// Whether it is a string type or an enum.
    pub fn is_string(&self) -> bool {
        matches!(self.category, 'S' | 'E') || self.name == "char"
    }

    /// Whether it, or its element, is a geometry or geography of PostGIS.
    pub fn is_spatial(&self) -> bool {
        matches!(self.name.as_str(), "geometry" | "geography") && self.category == 'U'
    }

    /// Whether it is a dense vector of pgvector.
    pub fn is_vector(&self) -> bool {
        matches!(self.name.as_str(), "vector" | "halfvec") && self.category == 'U' && !self.is_array
    }
}

/// A unique index, or one of an exclusion constraint.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Index {
    /// The name of the index, and of its constraint.
    pub name: String,
    /// The name of the index in SQL, with its schema if necessary.
    pub sql: String,
    /// The key columns of the index in their order, without expressions.
    pub columns: Vec<String>,
    /// The columns that its expressions and its condition read.
    pub computed_from: Vec<String>,
    /// The direction of each column, as in `pg_index.indoption`.
    pub options: Vec<u8>,
    /// Whether all its operator classes are the defaults, which `<` and `ORDER BY` use.
    pub has_default_order: bool,
    pub is_primary: bool,
    /// The collations that differ from those of their columns, by [number](Column::number).
    pub collations: Vec<(i16, String)>,
    /// Whether it can be checked at the end of a transaction.
    pub is_deferrable: bool,
    pub is_on_partition: bool,
    /// Whether NULL counts as a value like any other (`NULLS NOT DISTINCT`, since PostgreSQL 15).
    pub has_one_null: bool,
    /// Whether all its collations are deterministic.
    pub is_exact: bool,
    /// Whether it is unique over all rows, by equal columns and not by expressions or overlaps.
    pub is_plain: bool,
}

/// A foreign key to the table.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Reference {
    pub name: String,
    pub schema: String,
    pub table: String,
    pub is_deferrable: bool,
    /// The oid of the referring table.
    pub from: i64,
    /// Whether other tables inherit from the referring one. They do not inherit its foreign keys.
    #[serde(skip)]
    pub is_from_inherited: bool,
    pub from_columns: Vec<String>,
    /// Whether an index begins with one of `from_columns`.
    pub is_indexed: bool,
    /// The columns that it refers to.
    pub columns: Vec<String>,
    /// The condition that a row `c` refers to a row `t`.
    pub condition: String,
    pub on_delete: Action,
    pub on_update: Action,
}

/// A referential action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum Action {
    #[serde(rename = "a")]
    None,
    #[serde(rename = "r")]
    Restrict,
    #[serde(rename = "c")]
    Cascade,
    #[serde(rename = "n")]
    SetNull,
    #[serde(rename = "d")]
    SetDefault,
}

/// A foreign key with an action that changes rows, between the tables with these oids.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Cascade {
    pub name: String,
    pub from: i64,
    pub to: i64,
}

/// The state of the catalog in which the tables were checked.
pub(crate) struct Fingerprint {
    /// Asks for the current state.
    pub query: Statement,
    /// The rows that `query` returns while the state is the same.
    pub expected: Vec<Vec<Value>>,
}

impl Fingerprint {
    /// `relations` has the relation of each table.
    pub fn new(tables: &[Table], relations: &[Relation]) -> Self {
        let mut rows = Vec::new();
        let mut params = Vec::new();
        let mut expected = Vec::new();
        for (at, (table, found)) in tables.iter().zip(relations).enumerate() {
            params.extend([table.sql.as_str().into(), found.watched.as_str().into()]);
            let last = params.len();
            rows.push(format!("({at}, ${}::text, ${last}::text)", last - 1));
            expected.push(vec![found.fingerprint.as_str().into()]);
        }
        let rows = rows.join(", ");
        let sql = format!("SELECT {FINGERPRINT} FROM (VALUES {rows}) w (i, name, oids) ORDER BY i");
        let query = Statement { sql, params };
        Fingerprint { query, expected }
    }
}

/// Asks for the relation with this name.
pub(crate) fn look(schema: &str, name: &str) -> Statement {
    Statement::new(LOOK.replace("{FINGERPRINT}", FINGERPRINT))
        .param(schema)
        .param(name)
        .param(CONSTRAINT_PREFIX)
}
