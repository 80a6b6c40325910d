//! Reads the description of a table from the PostgreSQL catalog.

use mz_sink_guest::Error;
use mz_sink_guest::postgres::{Outcome, Statement, Value};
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
const LOOK: &str = "
WITH RECURSIVE c AS (
  SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE n.nspname = $1 AND c.relname = $2),
family (oids) AS (
  SELECT ARRAY(SELECT c.oid UNION SELECT relid::oid FROM pg_partition_tree(c.oid)
    UNION SELECT relid::oid FROM pg_partition_ancestors(c.oid)) FROM c),
tree (oid) AS (SELECT oid FROM c UNION SELECT relid::oid FROM c, pg_partition_tree(c.oid)),
actions AS (
  SELECT conname, conrelid, confrelid, confdeltype, confupdtype, conkey, confkey
  FROM pg_catalog.pg_constraint
  WHERE contype = 'f' AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd'))),
cascades AS (
  SELECT f.* FROM actions f, family WHERE f.confrelid = ANY (family.oids)
  UNION SELECT f.* FROM actions f JOIN cascades p ON f.confrelid = p.conrelid
  WHERE p.confdeltype = 'c' AND f.confdeltype IN ('c', 'n', 'd')
    OR p.conkey && f.confkey AND f.confupdtype IN ('c', 'n', 'd')),
w (name, oids) AS (
  SELECT c.oid::regclass::text, (family.oids || ARRAY(SELECT conrelid FROM cascades))::text
  FROM c, family)
SELECT json_build_object(
  'oid', c.oid::bigint,
  'family', family.oids::bigint[],
  'watched', w.oids,
  'fingerprint', {FINGERPRINT},
  'cascades', ARRAY(
    SELECT json_build_object('name', conname, 'from', conrelid::bigint, 'to', confrelid::bigint)
    FROM cascades),
  'primary_key', (
    SELECT json_build_array(conname, ARRAY(
      SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum = ANY (conkey)))
    FROM pg_catalog.pg_constraint
    WHERE conrelid = c.oid AND (contype = 'p' OR contype = 'u' AND starts_with(conname::text, $3))
    ORDER BY contype LIMIT 1),
  'kind', c.relkind,
  'comment', obj_description(c.oid, 'pg_class'),
  'is_inherited', c.relkind = 'r' AND EXISTS (
    SELECT FROM pg_catalog.pg_inherits JOIN pg_catalog.pg_class h ON h.oid = inhrelid
    WHERE inhparent = c.oid AND h.relnamespace::regnamespace::text <> '_timescaledb_internal'),
  'is_unlogged', c.relpersistence = 'u',
  'has_row_security', row_security_active(c.oid),
  'role', current_user,
  'is_owned', pg_has_role(c.relowner, 'USAGE'),
  'missing_privileges', ARRAY(
    SELECT p FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) p
    WHERE NOT has_table_privilege(c.oid, p)),
  'columns', ARRAY(
    SELECT json_build_object(
      'name', a.attname,
      'number', a.attnum,
      'type', (
        WITH RECURSIVE layers (oid, typmod, is_array, is_domain, depth) AS (
          SELECT a.atttypid, a.atttypmod, false, false, 0
          UNION ALL
          SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
            CASE typtype WHEN 'd' THEN typtypmod ELSE typmod END,
            is_array OR typtype <> 'd', is_domain OR typtype = 'd', depth + 1
          FROM layers JOIN pg_catalog.pg_type USING (oid)
          WHERE typtype = 'd' OR typinput = 'pg_catalog.array_in'::regproc)
        SELECT json_build_object(
          'name', typname, 'category', typcategory, 'is_array', is_array, 'is_domain', is_domain,
          'unmodified', format_type(oid, -1), 'modified', format_type(oid, typmod))
        FROM layers JOIN pg_catalog.pg_type USING (oid) ORDER BY depth DESC LIMIT 1),
      'full_type', format_type(a.atttypid, a.atttypmod),
      'comment', col_description(c.oid, a.attnum),
      'is_not_null', a.attnotnull,
      'is_checked', EXISTS (
        SELECT FROM tree JOIN pg_catalog.pg_attribute p ON p.attrelid = tree.oid
        WHERE p.attname = a.attname AND (p.attnotnull OR EXISTS (
          SELECT FROM pg_catalog.pg_constraint k
          WHERE k.conrelid = tree.oid AND k.contype = 'c' AND p.attnum = ANY (k.conkey)))),
      'has_check', EXISTS (
        SELECT FROM tree JOIN pg_catalog.pg_attribute p ON p.attrelid = tree.oid
        JOIN pg_catalog.pg_constraint k ON k.conrelid = tree.oid AND k.contype = 'c'
        WHERE p.attname = a.attname AND k.conkey && ARRAY[p.attnum, 0::int2]),
      'has_default', a.atthasdef OR a.attidentity <> '',
      'may_use_sequence', a.attidentity <> '' OR EXISTS (
        SELECT FROM pg_catalog.pg_attrdef d
        WHERE d.adrelid = c.oid AND d.adnum = a.attnum AND (EXISTS (
          SELECT FROM pg_catalog.pg_depend p
          WHERE p.classid = 'pg_attrdef'::regclass AND p.objid = d.oid AND p.refobjid <> c.oid
            AND p.refclassid IN ('pg_class'::regclass, 'pg_proc'::regclass, 'pg_operator'::regclass))
          -- A call such as nextval('ids'::text) or lastval() records no dependency.
          OR EXISTS (
            SELECT FROM pg_catalog.pg_proc f WHERE f.proname IN ('nextval', 'currval', 'lastval', 'setval')
              AND strpos(d.adbin::text, concat(':funcid ', f.oid, ' ')) > 0))),
      'is_always_identity', a.attidentity = 'a',
      'is_generated', a.attgenerated <> '',
      'is_exact', NOT EXISTS (
        SELECT FROM pg_catalog.pg_collation l
        WHERE l.oid = a.attcollation AND NOT l.collisdeterministic))
    FROM pg_catalog.pg_attribute a
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum),
  'denied_sequences', ARRAY(
    SELECT json_build_array(d.adnum, s.oid::regclass::text) FROM pg_catalog.pg_attrdef d
    JOIN pg_catalog.pg_depend p ON p.classid = 'pg_attrdef'::regclass AND p.objid = d.oid
    JOIN pg_catalog.pg_class s ON p.refclassid = 'pg_class'::regclass AND s.oid = p.refobjid
    WHERE d.adrelid = c.oid
      AND CASE s.relkind WHEN 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE, UPDATE') END),
  'triggers', ARRAY(
    SELECT json_build_object('name', tgname, 'on_insert', tgtype & 4 <> 0,
      'on_update', tgtype & 16 <> 0 AND tgattr = ''::int2vector)
    FROM pg_catalog.pg_trigger WHERE tgrelid IN (TABLE tree) AND tgtype & 3 = 3 AND tgenabled <> 'D'),
  'indexes', ARRAY(
    SELECT json_build_object(
      'columns', ARRAY(
        SELECT a.attname FROM pg_catalog.pg_attribute a
        WHERE a.attrelid = x.indrelid
          AND a.attnum = ANY ((x.indkey::int2[])[0:x.indnkeyatts - 1])),
      'collations', ARRAY(
        SELECT json_build_array(a.attnum, k.id::regcollation::text)
        FROM unnest(x.indkey::int2[], x.indcollation::oid[]) k (number, id)
        JOIN pg_catalog.pg_attribute a ON a.attrelid = x.indrelid AND a.attnum = k.number
        WHERE k.id <> a.attcollation),
      'is_deferrable', NOT x.indimmediate,
      'sql', x.indexrelid::regclass::text,
      'is_on_partition', x.indrelid <> c.oid,
      'has_one_null', coalesce((to_jsonb(x) ->> 'indnullsnotdistinct')::boolean, false),
      'is_exact', NOT EXISTS (
        SELECT FROM pg_catalog.pg_collation l
        WHERE l.oid = ANY (x.indcollation::oid[]) AND NOT l.collisdeterministic),
      'is_plain', x.indisunique AND x.indisvalid AND x.indpred IS NULL AND x.indexprs IS NULL)
    FROM pg_catalog.pg_index x
    WHERE x.indrelid IN (TABLE tree) AND (x.indisunique OR x.indisexclusion)),
  'partitions', ARRAY(
    SELECT json_build_object('oid', p.oid::bigint, 'name', relid::text,
      'bound', concat(parentrelid, ' ', pg_get_expr(p.relpartbound, p.oid)))
    FROM pg_partition_tree(c.oid) JOIN pg_catalog.pg_class p ON p.oid = relid WHERE level > 0),
  'references', ARRAY(
    SELECT json_build_object(
      'name', f.conname, 'schema', fn.nspname, 'table', fc.relname,
      'from', f.conrelid::bigint, 'is_deferrable', f.condeferrable,
      'on_delete', f.confdeltype, 'on_update', f.confupdtype,
      'columns', k.columns, 'from_columns', k.from_columns, 'condition', k.condition)
    FROM pg_catalog.pg_constraint f
    JOIN pg_catalog.pg_class fc ON fc.oid = f.conrelid
    JOIN pg_catalog.pg_namespace fn ON fn.oid = fc.relnamespace
    CROSS JOIN LATERAL (
      SELECT array_agg(pa.attname), array_agg(fa.attname), string_agg(
        format('t.%I OPERATOR(%s.%s) c.%I', pa.attname, o.oprnamespace::regnamespace, o.oprname,
          fa.attname)
        || CASE WHEN pa.attcollation IN (0, fa.attcollation) THEN ''
           ELSE ' COLLATE ' || pa.attcollation::regcollation::text END, ' AND ')
      FROM unnest(f.confkey, f.conkey, f.conpfeqop) u (parent, child, equals)
      JOIN pg_catalog.pg_attribute pa ON pa.attrelid = f.confrelid AND pa.attnum = u.parent
      JOIN pg_catalog.pg_attribute fa ON fa.attrelid = f.conrelid AND fa.attnum = u.child
      JOIN pg_catalog.pg_operator o ON o.oid = u.equals) k (columns, from_columns, condition)
    WHERE f.confrelid = ANY (family.oids) AND f.contype = 'f' AND f.conparentid = 0))::text
FROM c, family, w";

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
    /// The name and the columns of the primary key, or of the constraint that the sink has replaced it by.
    pub primary_key: Option<(String, Vec<String>)>,
    /// As in `pg_class.relkind`.
    pub kind: char,
    pub comment: Option<String>,
    /// Whether other tables inherit from it. Partitions and TimescaleDB's chunks do not count,
    /// because they hold its own rows.
    pub is_inherited: bool,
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

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The kind of constraint that a further key can have.
    pub fn key_kind(&self) -> &'static str {
        match self.primary_key {
            Some(_) => "UNIQUE",
            None => "PRIMARY KEY",
        }
    }

    /// Returns a `BEFORE INSERT` row trigger that an `UPDATE` would not run.
    pub fn insert_only_trigger(&self) -> Option<&Trigger> {
        let mut triggers = self.triggers.iter();
        triggers.find(|trigger| trigger.on_insert && !trigger.on_update)
    }
}

/// An enabled `BEFORE` row trigger.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Trigger {
    pub name: String,
    pub on_insert: bool,
    /// Whether it fires for every update, and not only for those of some columns.
    pub on_update: bool,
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
    pub has_check: bool,
    pub has_default: bool,
    /// Whether it is an identity column, or its default uses a sequence or a function of the user.
    pub may_use_sequence: bool,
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
    /// Its name in SQL, which is also that of its constraint.
    pub sql: String,
    pub columns: Vec<String>,
    /// The collations that differ from those of their columns, by [number](Column::number).
    pub collations: Vec<(i16, String)>,
    /// Whether it can be checked at the end of a transaction.
    pub is_deferrable: bool,
    pub is_on_partition: bool,
    /// Whether NULL counts as a value like any other (`NULLS NOT DISTINCT`, since PostgreSQL 15).
    pub has_one_null: bool,
    /// Whether all its collations are deterministic.
    pub is_exact: bool,
    /// Whether it is unique over all rows, by columns and not by expressions.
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
    query: Statement,
    expected: Vec<Vec<Value>>,
}

impl Fingerprint {
    /// `relations` has the relation of each table.
    pub fn new(tables: &[Table], relations: &[Relation]) -> Self {
        let (mut rows, mut params, mut expected) = (Vec::new(), Vec::new(), Vec::new());
        for (at, (table, found)) in tables.iter().zip(relations).enumerate() {
            rows.push(format!(
                "({at}, ${}::text, ${}::text)",
                2 * at + 1,
                2 * at + 2
            ));
            params.extend([table.sql.as_str().into(), found.watched.as_str().into()]);
            expected.push(vec![found.fingerprint.as_str().into()]);
        }
        let rows = rows.join(", ");
        let sql = format!("SELECT {FINGERPRINT} FROM (VALUES {rows}) w (i, name, oids) ORDER BY i");
        let query = Statement { sql, params };
        Fingerprint { query, expected }
    }

    /// Asks for the current state.
    pub fn query(&self) -> Statement {
        self.query.clone()
    }

    /// Expects this outcome of the query from now on.
    pub fn reset(&mut self, outcome: Outcome) {
        self.expected = outcome.rows;
    }

    /// Whether the outcome of the query shows the same state.
    pub fn matches(&self, outcome: &Outcome) -> bool {
        outcome.rows == self.expected
    }
}

/// Asks for the relation with this name.
pub(crate) fn look(schema: &str, name: &str) -> Statement {
    Statement::new(LOOK.replace("{FINGERPRINT}", FINGERPRINT))
        .param(schema)
        .param(name)
        .param(CONSTRAINT_PREFIX)
}

/// Parses the outcome of [`look`]; `None` when there is no such relation.
pub(crate) fn found(outcome: &Outcome) -> Result<Option<Relation>, Error> {
    Ok(outcome.text().map(serde_json::from_str).transpose()?)
}
