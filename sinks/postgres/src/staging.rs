//! A temporary table that receives the rows of a batch, before they are merged into the sink's table.
//!
//! In the statements here, `t` is the sink's table and `n` is the staging table with the new rows.

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Batch, Chunk};

use crate::lookup::{RESTORE, by_hash};
use crate::pull::Unwritten;
use crate::snapshot::{self, Sweep};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{json, refusal};

/// A temporary table that is dropped at the commit. Its columns are `c0`, `c1` and so on, as in a
/// [relation](Table::relation).
pub(crate) struct Staging<'t> {
    table: &'t Table,
    /// The name of the temporary table in SQL.
    pub name: String,
}

impl<'t> Staging<'t> {
    /// Creates the staging table of the view with the index `view`. It has the columns that the sink
    /// writes to `table`.
    pub fn create<T: Transaction>(
        work: &mut Work<T>,
        table: &'t Table,
        view: usize,
    ) -> Result<Self, Stop> {
        let name = format!("mz_wasm_sink_{view}");
        let definition = definition(table);
        work.push(Statement::new(format!(
            "CREATE TEMPORARY TABLE {name} {definition}"
        )))?;
        Ok(Self {
            table,
            name: format!("pg_temp.{name}"),
        })
    }

    /// Fills the staging table with a snapshot, as [`snapshot::copy`] does.
    pub fn load<T: Transaction, B: Batch>(
        &self,
        work: &mut Work<T>,
        batch: &mut B,
        first: Chunk,
        sweep: &mut Sweep<'_>,
    ) -> Result<Option<Unwritten>, Stop> {
        let unwritten = snapshot::copy(work, batch, self.table, &self.name, first, sweep)?;
        // Autovacuum does not analyze temporary tables, and the planner needs the statistics.
        work.push(Statement::new(format!("ANALYZE {}", self.name)))?;
        Ok(unwritten)
    }

    /// Merges the staged rows into the sink's table. Rows that are the same are not touched.
    pub fn merge<T: Transaction>(&self, work: &mut Work<T>) -> Result<(), Stop> {
        self.update_changed_rows(work)?;
        self.insert_new_rows(work)
    }

    fn update_changed_rows<T: Transaction>(&self, work: &mut Work<T>) -> Result<(), Stop> {
        let Some(RowUpdate {
            assignments,
            differs,
        }) = RowUpdate::of(self.table)
        else {
            return Ok(());
        };
        let target = &self.table.own_rows;
        let staged = &self.name;
        for same_key in self.table.joins() {
            let condition = format!("{same_key} AND {RESTORE} AND {differs}");
            let update = Statement::new(format!(
                "UPDATE {target} AS t SET {assignments} FROM {staged} AS n WHERE {condition}"
            ));
            work.push(by_hash())?;
            if self.table.may_skip_rows {
                // Count the rows first, to detect whether a trigger skips the update of one.
                let count = Statement::new(format!(
                    "SELECT count(*)::text FROM {target} AS t, {staged} AS n WHERE {condition}"
                ));
                let expected_rows = json::parse(&work.run(count)?)?;
                work.push(by_hash())?;
                work.push_counted(update, expected_rows)?;
            } else {
                work.push(update)?;
            }
        }
        Ok(())
    }

    fn insert_new_rows<T: Transaction>(&self, work: &mut Work<T>) -> Result<(), Stop> {
        let table = self.table;
        let is_new = table.lacks_key(&format!("{} AS t", table.own_rows));
        let new_rows = format!("{} AS n WHERE {is_new} AND {RESTORE}", self.name);
        let insert = Statement::new(table.insert(&new_rows));
        work.push(by_hash())?;
        if table.insert_triggers.is_empty() {
            return work.push(insert);
        }

        // Count the rows first, to detect whether a trigger skips the insert of one.
        let count = work.run(Statement::new(format!(
            "SELECT count(*)::text FROM {new_rows}"
        )))?;
        let expected_rows = count.text().and_then(|text| text.parse::<u64>().ok());
        work.push(by_hash())?;
        let inserted_rows = work.run(insert)?.affected;
        if expected_rows.is_some_and(|expected| inserted_rows < expected) {
            refusal::skipped(work, table)?;
        }
        Ok(())
    }
}

/// The part of `CREATE TEMPORARY TABLE` that follows the name of a staging table for `table`.
fn definition(table: &Table) -> String {
    let columns = table.columns.iter().enumerate();
    if table.ddl.is_some() {
        // The table may not have its new columns yet, so their types cannot be copied from it.
        let typed = columns.map(|(index, column)| format!("c{index} {}", column.declared_type));
        let typed = Vec::from_iter(typed).join(", ");
        format!("({typed}) ON COMMIT DROP")
    } else {
        let renamed = columns.map(|(index, column)| format!("{} AS c{index}", column.sql));
        let renamed = Vec::from_iter(renamed).join(", ");
        let source = &table.sql;
        format!("ON COMMIT DROP AS SELECT {renamed} FROM {source} WITH NO DATA")
    }
}

/// The SQL that makes a row `t` equal to the staged row `n` with the same key.
struct RowUpdate {
    /// The list that follows `SET`.
    assignments: String,
    /// The condition that the assignments would change `t`.
    differs: String,
}

impl RowUpdate {
    /// Returns `None` if there is nothing to update, because the table has only key columns.
    fn of(table: &Table) -> Option<Self> {
        let mut assignments = Vec::new();
        let mut old_values = Vec::new();
        let mut new_values = Vec::new();
        for (index, column) in table.columns.iter().enumerate() {
            if !table.is_key(index) {
                let column = &column.sql;
                assignments.push(format!("{column} = n.c{index}"));
                old_values.push(format!("t.{column}"));
                new_values.push(format!("n.c{index}"));
            }
        }
        // A row that is marked as deleted differs from its staged row, even if their values are equal.
        if let Some(column) = &table.soft_delete {
            assignments.extend(table.undelete());
            old_values.push(format!("t.{} IS NULL", column.sql));
            new_values.push("true".into());
        }
        if assignments.is_empty() {
            return None;
        }

        let old = old_values.join(", ");
        let new = new_values.join(", ");
        Some(Self {
            assignments: assignments.join(", "),
            // `*<>` compares the stored bytes of records: 0 and -0 differ, and so do 1 month and 30 days.
            differs: format!("ROW({old})::record *<> ROW({new})::record"),
        })
    }
}
