//! Plans the statements that make a table agree with the setting `soft_delete_column`.
//!
//! A column can start or stop marking deletes only while all its values are NULL. Otherwise the user's
//! values would mark rows as deleted, or marked rows would look like live ones.

use mz_sink_guest::{Error, Result};

use crate::catalog::{Column, Relation};
use crate::mark;
use crate::names::quoted;
use crate::sink::{Host, TableSink};
use crate::table::Table;

impl<H: Host> TableSink<H> {
    /// Returns the first view whose table does not agree with `soft_delete_column`, with the statements
    /// that make it agree. Fails if any table cannot be made to agree.
    pub(crate) fn plan_soft_deletes(&self) -> Result<Option<(usize, Vec<String>)>> {
        let mut first = None;
        // Plan the later tables too, so that their errors come before any table is changed.
        for (view, (table, found)) in self.tables.iter().zip(&self.relations).enumerate() {
            let statements = self.plan_soft_delete(table, found)?;
            if first.is_none() && !statements.is_empty() {
                first = Some((view, statements));
            }
        }
        Ok(first)
    }

    /// Returns the statements that make one table agree with `soft_delete_column`.
    pub(crate) fn plan_soft_delete(&self, table: &Table, found: &Relation) -> Result<Vec<String>> {
        let mut statements = Vec::new();
        for column in &found.columns {
            let is_configured = table.marks_deletes_in(&column.name);
            if found.marks_deletes_in(column) && !is_configured {
                statements.push(self.release_column(table, found, column)?);
            }
        }
        if let Some(configured) = &table.soft_delete
            && found.exists()
        {
            match found.column(&configured.name) {
                Some(column) if found.marks_deletes_in(column) => {}
                Some(column) => statements.push(self.adopt_column(table, column)?),
                None => {
                    statements.push(configured.add_to(&table.sql));
                    statements.extend(table.record_soft_delete());
                }
            }
        }
        Ok(statements)
    }

    /// Returns the first view whose column for soft deletes has lost the mark in its comment, with the
    /// statement that restores the mark.
    pub(crate) fn lost_mark(&self) -> Option<(usize, String)> {
        for (view, (table, found)) in self.tables.iter().zip(&self.relations).enumerate() {
            if let Some(statement) = restore_comment(table, found) {
                return Some((view, statement));
            }
        }
        None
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

    /// Returns the statement after which an existing column marks deletes. Fails if the column has values.
    fn adopt_column(&self, table: &Table, column: &Column) -> Result<String> {
        let adopt = mark::set_soft_delete(&table.sql, &column.name, column.comment.as_deref());
        if !self.has_values(&table.sql, column)? {
            return Ok(adopt);
        }
        let message = format!(
            "the column {} of the table {} has values that the sink did not write, and they would \
             mark their rows as deleted",
            quoted(&column.name),
            table.sql
        );
        Err(Error::permanent("column-taken", message).advise(format!(
            "To keep them, set another `soft_delete_column` in [sink]. To let the sink clear them \
             in the rows that the view has, take a snapshot with `mz-wasm-sink resnapshot` if the \
             sink has run before, and run {adopt}"
        )))
    }

    /// Returns the statement after which a column no longer marks deletes. Fails if it marks any row.
    fn release_column(&self, table: &Table, found: &Relation, column: &Column) -> Result<String> {
        if !self.has_values(&table.sql, column)? {
            return Ok(mark::end_soft_delete(&table.sql, column));
        }
        let name = quoted(&column.name);
        let purge = table.purge_sql(found, &format!("{name} IS NOT NULL"));
        let message = format!(
            "the table {} has rows that are marked as deleted in the column {name}. They exist \
             nowhere else, and a snapshot or repair would now delete them",
            table.sql
        );
        Err(Error::permanent("marked-rows", message).advise(format!(
            "To keep them, set `soft_delete_column = {:?}` in [sink]. To discard them, run {purge}",
            column.name
        )))
    }
}

/// Returns the statement that restores the mark in the comment of a table's column for soft deletes, if
/// only the record still says what the column is for.
fn restore_comment(table: &Table, found: &Relation) -> Option<String> {
    let configured = table.soft_delete.as_ref()?;
    let column = found.column(&configured.name)?;
    let is_only_recorded = found.marks_deletes_in(column) && !mark::is_soft_delete(column);
    // A mark on a column that was created again would hide the loss of the old column.
    let was_recreated = found.lost_soft_delete_column().is_some();
    // Only the table's owner can write a comment. For any other role, the record suffices.
    if !is_only_recorded || was_recreated || !found.is_owned {
        return None;
    }
    let comment = column.comment.as_deref();
    Some(mark::set_soft_delete(&table.sql, &column.name, comment))
}
