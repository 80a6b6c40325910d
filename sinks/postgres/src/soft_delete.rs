//! Soft deletes: a row that leaves its view stays in its table, and gets the time in one more column.
//!
//! Such rows exist nowhere else. The column's comment and [a record](crate::soft_delete_record) therefore
//! say what the column is for, so that they are also safe from a sink that does not have the setting.

use mz_sink_guest::postgres::{Postgres, Statement};
use mz_sink_guest::{Error, Log, Result};

use crate::catalog::{Action, Column, Index, Relation};
use crate::finding::Finding;
use crate::names::{qualified, quoted};
use crate::sink::TableSink;
use crate::table::{COUNT, Table};
use crate::{fit, json, mark, names};

/// The type of the column, unless the user has created it.
pub(crate) const TYPE: &str = "timestamp with time zone";

/// The unique indexes and exclusion constraints of the table `$1`, with the oid `$3`, that also cover the rows
/// with a value in the column `$2`. Each comes with its columns, and with the statements that make it partial, if
/// the server allows them. Only an exclusion constraint can be both partial and deferrable. A plain index
/// takes over the application's lookups, which a partial one cannot serve.
const FULL_INDEXES: &str = "
SELECT json_agg(json_build_array(x.indexrelid::regclass::text,
  ARRAY(SELECT attname FROM pg_catalog.pg_attribute
    WHERE attrelid = x.indrelid AND attnum = ANY ((x.indkey::int2[])[0:x.indnkeyatts - 1])),
  x.indexprs IS NOT NULL,
  CASE WHEN x.indisunique AND NOT x.indisprimary AND NOT x.indisreplident AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_constraint WHERE conindid = x.indexrelid AND contype = 'f')
  THEN 'CREATE INDEX' || replace(substr(pg_get_indexdef(x.indexrelid), length('CREATE UNIQUE INDEX ' ||
    (SELECT quote_ident(relname) FROM pg_catalog.pg_class WHERE oid = x.indexrelid)) + 1), ' ON ONLY ', ' ON ')
  || '; ' || CASE WHEN x.indimmediate THEN concat(
    CASE WHEN k.oid IS NULL THEN 'DROP INDEX ' || x.indexrelid::regclass
      ELSE format('ALTER TABLE %s DROP CONSTRAINT %I', $1::text, k.conname) END,
    '; ', replace(pg_get_indexdef(x.indexrelid), ' ON ONLY ', ' ON '),
    CASE WHEN x.indpred IS NULL THEN ' WHERE ' ELSE ' AND ' END, quote_ident($2::text), ' IS NULL')
  WHEN pg_get_constraintdef(k.oid) NOT LIKE 'UNIQUE NULLS NOT DISTINCT%'
    AND (SELECT relkind FROM pg_catalog.pg_class WHERE oid = x.indrelid) = 'r'
  THEN format(
    'ALTER TABLE %s DROP CONSTRAINT %2$I, ADD CONSTRAINT %2$I EXCLUDE (%3$s) WHERE (%4$I IS NULL) DEFERRABLE%5$s',
    $1::text, k.conname,
    (SELECT string_agg(pg_get_indexdef(x.indexrelid, n, false) || ' WITH =', ', ' ORDER BY n)
      FROM generate_series(1, x.indnkeyatts::int) n),
    $2::text, CASE WHEN k.condeferred THEN ' INITIALLY DEFERRED' END)
  END END) ORDER BY x.indexrelid)::text
FROM pg_catalog.pg_index x
LEFT JOIN pg_catalog.pg_constraint k ON k.conindid = x.indexrelid AND k.contype = 'u'
WHERE x.indrelid = $3::bigint::oid AND (x.indisunique OR x.indisexclusion) AND NOT EXISTS (
  SELECT FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_attribute a
    ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
  WHERE a.attrelid = x.indrelid AND a.attname = $2::text
    AND (d.classid, d.objid) IN (('pg_class'::regclass, x.indexrelid), ('pg_constraint'::regclass, k.oid)))";

/// The column with the time at which a row has left its view.
#[derive(Debug)]
pub(crate) struct SoftDelete {
    pub name: String,
    /// The name in SQL.
    pub sql: String,
    /// The current time, in the type of the column.
    now: &'static str,
    /// The [cleared](mark::is_cleared) columns of the table, in SQL.
    pub cleared: Vec<String>,
}

impl SoftDelete {
    pub fn new(name: &str) -> Result<Self> {
        let remedy = "correct `soft_delete_column` in [sink]";
        names::check("the column for soft deletes", name, remedy)?;
        Ok(Self {
            name: name.into(),
            sql: quoted(name),
            now: "now()",
            cleared: Vec::new(),
        })
    }

    /// The statement that adds the column to a table.
    fn add_to(&self, table: &str) -> String {
        let name = &self.sql;
        format!("ALTER TABLE {table} ADD COLUMN IF NOT EXISTS {name} {TYPE}")
    }

    /// Checks the column of a table, if it has one yet.
    pub fn check(&mut self, table: &str, found: &Relation) -> Result<(), Finding> {
        let Some(column) = found.column(&self.name) else {
            return Ok(());
        };
        let is_time =
            matches!(&*column.ty.name, "timestamp" | "timestamptz") && !column.ty.is_array;
        if !is_time || column.is_not_null || column.has_default {
            return Err(Finding::misfit(format!(
                "the column {} of the table {table} cannot mark deleted rows, which needs a timestamp \
                 that allows NULL and has no default; set another `soft_delete_column` in [sink]",
                self.sql
            )));
        }
        if column.ty.name == "timestamp" {
            self.now = "now() AT TIME ZONE 'UTC'";
        }
        Ok(())
    }
}

impl Table {
    /// Whether the column with this name is the one for soft deletes.
    pub fn marks_deletes_in(&self, name: &str) -> bool {
        self.soft_delete
            .as_ref()
            .is_some_and(|column| column.name == name)
    }

    /// The `SET` clause that marks a row as deleted. `None` if rows are really deleted.
    pub fn set_deleted(&self) -> Option<String> {
        let SoftDelete { sql, now, .. } = self.soft_delete.as_ref()?;
        // A row that returns adds to its count.
        let count = self.is_counted.then(|| format!(", {COUNT} = 0"));
        Some(format!("SET {sql} = {now}{}", count.unwrap_or_default()))
    }

    /// The assignments that remove the mark of a row `t`, and the values of columns that have left the
    /// view since it was marked.
    pub fn undelete(&self) -> Option<String> {
        let SoftDelete { sql, cleared, .. } = self.soft_delete.as_ref()?;
        let mut assignments = format!("{sql} = NULL");
        for name in cleared {
            assignments += &format!(", {name} = CASE WHEN t.{sql} IS NULL THEN t.{name} END");
        }
        Some(assignments)
    }

    /// The suffix that restricts a condition to a row `t` without a mark.
    pub fn and_is_live(&self) -> String {
        let live = |column: &SoftDelete| format!(" AND t.{} IS NULL", column.sql);
        self.soft_delete.as_ref().map(live).unwrap_or_default()
    }

    /// The statement that deletes the marked rows which meet `condition`, unless other rows refer to them.
    /// The parentheses make it invalid if a message is cut short.
    fn purge(&self, found: &Relation, condition: &str) -> String {
        let mut condition = format!("t.{condition}");
        for key in &found.references {
            let child = qualified(&key.schema, &key.table);
            let refers = &key.condition;
            condition += &format!(" AND NOT EXISTS (SELECT FROM {child} AS c WHERE {refers})");
        }
        format!("DELETE FROM {} AS t WHERE ({condition})", self.own_rows)
    }

    /// Warns of the foreign keys through which a purge of marked rows would change other rows.
    pub fn cascading_purge(&self, found: &Relation) -> Option<Finding> {
        let column = &self.soft_delete.as_ref()?.sql;
        let keys = found.references.iter();
        let keys = keys.filter(|key| !matches!(key.on_delete, Action::None | Action::Restrict));
        let names = Vec::from_iter(keys.map(|key| &key.name));
        (!names.is_empty()).then(|| {
            Finding::warning(format!(
                "a purge of marked rows in the table {} would also delete or change the rows that refer to them \
                 through the foreign keys {names:?}, even rows that are still in their views; recreate \
                 these with ON DELETE NO ACTION, or to purge only rows that nothing refers to, run {}",
                self.sql,
                self.purge(found, &format!("{column} < now() - INTERVAL '1 year'"))
            ))
        })
    }

    /// The statement that records the column for soft deletes in a table that has no comment on it.
    pub fn record_soft_delete(&self) -> Option<String> {
        let name = &self.soft_delete.as_ref()?.name;
        Some(mark::set_soft_delete(&self.sql, name, None))
    }
}

impl<H: Postgres + Log> TableSink<H> {
    /// Returns the first view whose table does not agree with `soft_delete_column`, with the statements
    /// that make it agree. Fails if that would take values of the user, or orphan marked rows.
    pub(crate) fn plan_soft_deletes(&self) -> Result<Option<(usize, Vec<String>)>> {
        let mut planned = None;
        for (view, (table, found)) in self.tables.iter().zip(&self.relations).enumerate() {
            let statements = self.plan_soft_delete(table, found)?;
            planned = planned.or((!statements.is_empty()).then_some((view, statements)));
        }
        Ok(planned)
    }

    /// The statements that make one table agree with `soft_delete_column`.
    pub(crate) fn plan_soft_delete(&self, table: &Table, found: &Relation) -> Result<Vec<String>> {
        let mut statements = Vec::new();
        for column in &found.columns {
            if found.marks_deletes_in(column) && !table.marks_deletes_in(&column.name) {
                statements.push(self.release_column(table, found, column)?);
            }
        }
        if let Some(wanted) = table.soft_delete.as_ref()
            && found.exists()
        {
            match found.column(&wanted.name) {
                Some(column) if found.marks_deletes_in(column) => {}
                Some(column) => statements.push(self.take_column(table, column)?),
                None => {
                    statements.push(wanted.add_to(&table.sql));
                    statements.extend(table.record_soft_delete());
                }
            }
        }
        Ok(statements)
    }

    /// Returns the first view whose column for soft deletes has lost the mark in its comment, with the
    /// statement that restores it. The record suffices if the role does not own the table.
    pub(crate) fn lost_mark(&self) -> Option<(usize, String)> {
        let mut tables = self.tables.iter().zip(&self.relations).enumerate();
        tables.find_map(|(view, (table, found))| {
            let column = found.column(&table.soft_delete.as_ref()?.name)?;
            // A mark on a column that was created again would hide the loss of the old one.
            let is_lost = found.marks_deletes_in(column)
                && !mark::is_soft_delete(column)
                && found.lost_soft_delete_column().is_none();
            let restore =
                || mark::set_soft_delete(&table.sql, &column.name, column.comment.as_deref());
            (is_lost && found.is_owned).then(|| (view, restore()))
        })
    }

    fn take_column(&self, table: &Table, column: &Column) -> Result<String> {
        let record = mark::set_soft_delete(&table.sql, &column.name, column.comment.as_deref());
        if !self.has_values(&table.sql, column)? {
            return Ok(record);
        }
        let message = format!(
            "the column {} of the table {} has values that the sink did not write, and they would mark \
             their rows as deleted. To keep them, set another `soft_delete_column` in [sink]. To let the \
             sink clear them in the rows that the view has, take a snapshot with `mz-wasm-sink \
             resnapshot` if the sink has run before, and run {record}",
            quoted(&column.name),
            table.sql
        );
        Err(Error::permanent("column-taken", message))
    }

    fn release_column(&self, table: &Table, found: &Relation, column: &Column) -> Result<String> {
        if !self.has_values(&table.sql, column)? {
            return Ok(mark::end_soft_delete(&table.sql, column));
        }
        let name = quoted(&column.name);
        let purge = table.purge(found, &format!("{name} IS NOT NULL"));
        let table = &table.sql;
        let message = format!(
            "the table {table} has rows that are marked as deleted in the column {name}. They exist nowhere \
             else, and a snapshot or repair would now delete them. To keep them, set `soft_delete_column = \
             {:?}` in [sink]. To discard them, run {purge}",
            column.name
        );
        Err(Error::permanent("marked-rows", message))
    }

    /// Whether a table has rows that are marked as deleted, whatever the settings are now.
    pub(crate) fn has_marked_rows(&self, table: &str, found: &Relation) -> Result<bool> {
        for column in &found.columns {
            if found.marks_deletes_in(column) && self.has_values(table, column)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Warns of each constraint under which a marked row keeps its values from the rows of the view.
    pub(crate) fn blocking_constraints(
        &self,
        table: &Table,
        found: &Relation,
    ) -> Result<Vec<Finding>> {
        let Some(column @ SoftDelete { name, sql, .. }) = &table.soft_delete else {
            return Ok(Vec::new());
        };
        let query = Statement::new(FULL_INDEXES).param(table.sql.as_str());
        let indexes = self.run(query.param(name.as_str()).param(found.oid.to_string()))?;
        let indexes: Vec<(String, Vec<String>, bool, Option<String>)> = json::parse(&indexes)?;
        let mut warnings = Vec::new();
        for (index, columns, has_expressions, statements) in indexes {
            // A planned key can take the name of the constraint that it replaces.
            let is_gone = |kept: &Index| kept.sql != index || fit::is_key(table, kept);
            let is_harmless = table.is_key_among(&columns) || found.indexes.iter().all(is_gone);
            let is_from_view = |name: &String| table.affects(found, name);
            if is_harmless || !has_expressions && !columns.iter().any(is_from_view) {
                continue;
            }
            let problem = format!(
                "the constraint {index} of the table {} also covers the rows that are marked as deleted, \
                 so it refuses a row that takes the values of one",
                table.sql
            );
            let add = column.add_to(&table.sql);
            warnings.push(match statements {
                Some(fix) if found.column(name).is_some() => {
                    Finding::warning(problem).fixed_by(fix)
                }
                Some(fix) => Finding::warning(problem).fixed_by(format!("{add}; {fix}")),
                None => Finding::warning(format!(
                    "{problem}; replace it by one with WHERE ({sql} IS NULL)"
                )),
            });
        }
        Ok(warnings)
    }
}
