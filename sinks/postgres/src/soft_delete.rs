//! Soft deletes: a row that leaves its view stays in its table, and is *marked* with the time at which
//! it left. That time is in an additional column, which is NULL in a *live* row.
//!
//! Marked rows exist nowhere else. The column's comment and [a record](crate::soft_delete_record) therefore
//! say what the column is for, so that the rows are also safe from a sink that does not have the setting.
//!
//! This module has the SQL that marks and restores rows. [`plan`] makes a table agree with the setting,
//! and [`warnings`] finds constraints that do not go well with marked rows.

mod plan;
mod warnings;

use mz_sink_guest::Result;

use crate::catalog::Relation;
use crate::finding::Finding;
use crate::names::{qualified, quoted};
use crate::table::{COUNT, Table};
use crate::{mark, names};

/// The type of the column for soft deletes, unless the user has created the column.
pub(crate) const TYPE: &str = "timestamp with time zone";

/// The column with the time at which a row has left its view.
#[derive(Debug)]
pub(crate) struct SoftDelete {
    pub name: String,
    /// The column's name in SQL.
    pub sql: String,
    /// The SQL for the current time, in the type of the column.
    now: &'static str,
    /// The [cleared](mark::is_cleared) columns of the table, in SQL.
    pub cleared: Vec<String>,
}

impl SoftDelete {
    /// Fails if `name` is not a valid name for a column.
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

    /// Adapts to the type of the column, if the table `found` already has it. Fails if that column
    /// cannot mark rows. `table` is the table's name in SQL.
    pub fn check(&mut self, table: &str, found: &Relation) -> Result<(), Finding> {
        let Some(column) = found.column(&self.name) else {
            return Ok(());
        };
        let ty = &column.ty;
        let is_timestamp = matches!(&*ty.name, "timestamp" | "timestamptz") && !ty.is_array;
        // The sink's inserts omit the column, and must leave it NULL.
        let defaults_to_null = !column.is_not_null && !column.has_default;
        if !is_timestamp || !defaults_to_null {
            return Err(Finding::misfit(format!(
                "the column {} of the table {table} cannot mark deleted rows, which needs a \
                 timestamp that allows NULL and has no default",
                self.sql
            ))
            .advise("set another `soft_delete_column` in [sink]"));
        }
        if ty.name == "timestamp" {
            self.now = "now() AT TIME ZONE 'UTC'";
        }
        Ok(())
    }

    /// The statement that adds the column to a table.
    fn add_to(&self, table: &str) -> String {
        let name = &self.sql;
        format!("ALTER TABLE {table} ADD COLUMN IF NOT EXISTS {name} {TYPE}")
    }
}

impl Table {
    /// Whether the settings name this column as the one for soft deletes.
    pub fn marks_deletes_in(&self, name: &str) -> bool {
        self.soft_delete
            .as_ref()
            .is_some_and(|column| column.name == name)
    }

    /// The `SET` clause that marks a row as deleted. `None` without soft deletes.
    pub fn set_deleted(&self) -> Option<String> {
        let SoftDelete { sql, now, .. } = self.soft_delete.as_ref()?;
        let mut clause = format!("SET {sql} = {now}");
        if self.is_counted {
            // A row that returns adds to the stored count, which must therefore start at zero.
            clause += &format!(", {COUNT} = 0");
        }
        Some(clause)
    }

    /// The assignments that make a row `t` live. If the row was marked, they also clear the columns
    /// that have left the view since. `None` without soft deletes.
    pub fn undelete(&self) -> Option<String> {
        let SoftDelete { sql, cleared, .. } = self.soft_delete.as_ref()?;
        let mut assignments = format!("{sql} = NULL");
        for name in cleared {
            assignments += &format!(", {name} = CASE WHEN t.{sql} IS NULL THEN t.{name} END");
        }
        Some(assignments)
    }

    /// The suffix that restricts a condition to a live row `t`. Empty if all rows are live.
    pub fn and_is_live(&self) -> String {
        if let Some(kind) = self.history {
            return format!(" AND {}", self.is_current_version(kind));
        }
        match &self.soft_delete {
            Some(column) => format!(" AND t.{} IS NULL", column.sql),
            None => String::new(),
        }
    }

    /// The statement that gives a new column for soft deletes its comment. `None` without soft deletes.
    pub fn record_soft_delete(&self) -> Option<String> {
        let name = &self.soft_delete.as_ref()?.name;
        Some(mark::set_soft_delete(&self.sql, name, None))
    }

    /// The statement with which an operator can delete the rows that meet `condition`, unless other rows
    /// refer to them. `condition` must begin with a column's name.
    fn purge_sql(&self, found: &Relation, condition: &str) -> String {
        let mut condition = format!("t.{condition}");
        for foreign_key in &found.references {
            let child = qualified(&foreign_key.schema, &foreign_key.table);
            let refers = &foreign_key.condition;
            condition += &format!(" AND NOT EXISTS (SELECT FROM {child} AS c WHERE {refers})");
        }
        // If a message is cut short, the parentheses make the statement invalid instead of broader.
        format!("DELETE FROM {} AS t WHERE ({condition})", self.own_rows)
    }
}
