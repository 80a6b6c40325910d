//! Warns of the constraints of a table that do not go well with rows that are marked as deleted.

use mz_sink_guest::Result;
use mz_sink_guest::postgres::Statement;
use serde::Deserialize;

use super::SoftDelete;
use crate::catalog::{Action, Index, Relation};
use crate::finding::Finding;
use crate::sink::{Host, TableSink};
use crate::table::Table;
use crate::{fit, json};

/// Lists the [`FullIndex`]es of a table. `$1` is the table's name in SQL, `$2` the name of the column for
/// soft deletes, and `$3` the table's oid. An index that depends on that column counts as partial.
///
/// The fix first creates a plain copy of the index for the application's lookups, which a partial index
/// cannot serve. It then replaces the index:
///
/// - An immediate one becomes a partial unique index.
/// - A deferrable one becomes an exclusion constraint, because only that can be partial and deferrable.
///
/// There is no fix for an exclusion constraint, a primary key, a replica identity or the index of a foreign
/// key. Nor is there one for a deferrable constraint with `NULLS NOT DISTINCT` or on a partitioned table.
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

/// A unique index or exclusion constraint that also covers the marked rows. The fields are in the order
/// in which [`FULL_INDEXES`] returns them.
#[derive(Deserialize)]
struct FullIndex {
    /// The name of the index in SQL.
    name: String,
    columns: Vec<String>,
    has_expressions: bool,
    /// The statements that restrict the index to live rows, if the server allows that.
    fix: Option<String>,
}

impl FullIndex {
    /// Whether a marked row can make this index refuse a row of the view.
    fn can_block_rows(&self, table: &Table, found: &Relation) -> bool {
        // A row with the key of a marked row replaces that row, so the two never collide.
        if table.is_key_among(&self.columns) {
            return false;
        }
        // A planned key can take the name of the constraint that it replaces.
        let is_this_index = |index: &Index| index.sql == self.name && !fit::is_key(table, index);
        if !found.indexes.iter().any(is_this_index) {
            return false;
        }
        let is_written = |column: &String| table.affects(found, column);
        self.has_expressions || self.columns.iter().any(is_written)
    }

    fn into_warning(self, table: &Table, found: &Relation, column: &SoftDelete) -> Finding {
        let problem = format!(
            "the constraint {} of the table {} also covers the rows that are marked as deleted, \
             so it refuses a row that takes the values of one",
            self.name, table.sql
        );
        let Some(fix) = self.fix else {
            return Finding::warning(problem).advise(format!(
                "replace it by one with WHERE ({} IS NULL)",
                column.sql
            ));
        };
        if found.column(&column.name).is_some() {
            Finding::warning(problem).fixed_by(fix)
        } else {
            let add_column = column.add_to(&table.sql);
            Finding::warning(problem).fixed_by(format!("{add_column}; {fix}"))
        }
    }
}

impl<H: Host> TableSink<H> {
    /// Warns of each constraint under which a marked row keeps a row of the view from taking its values.
    pub(crate) fn blocking_constraints(
        &self,
        table: &Table,
        found: &Relation,
    ) -> Result<Vec<Finding>> {
        let Some(column) = &table.soft_delete else {
            return Ok(Vec::new());
        };
        let query = Statement::new(FULL_INDEXES)
            .param(table.sql.as_str())
            .param(column.name.as_str())
            .param(found.oid.to_string());
        let indexes: Vec<FullIndex> = json::parse(&self.run(query)?)?;
        let warnings = indexes
            .into_iter()
            .filter(|index| index.can_block_rows(table, found))
            .map(|index| index.into_warning(table, found, column));
        Ok(warnings.collect())
    }
}

impl Table {
    /// Warns of the foreign keys through which a purge of marked rows would change other rows.
    pub fn cascading_purge(&self, found: &Relation) -> Option<Finding> {
        let column = &self.soft_delete.as_ref()?.sql;
        let mut cascading = Vec::new();
        for foreign_key in &found.references {
            if !matches!(foreign_key.on_delete, Action::None | Action::Restrict) {
                cascading.push(&foreign_key.name);
            }
        }
        if cascading.is_empty() {
            return None;
        }
        let purge = self.purge_sql(found, &format!("{column} < now() - INTERVAL '1 year'"));
        Some(
            Finding::warning(format!(
                "a purge of marked rows in the table {} would also delete or change the rows that \
                 refer to them through the foreign keys {cascading:?}, even rows that are still \
                 in their views",
                self.sql
            ))
            .advise(format!(
                "recreate these with ON DELETE NO ACTION, or to purge only rows that nothing \
                 refers to, run {purge}"
            )),
        )
    }
}
