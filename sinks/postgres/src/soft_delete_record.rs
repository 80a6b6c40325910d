//! The row of the checkpoint table that records the [soft deletes](crate::soft_delete) of a table.
//!
//! The mark in the column's comment disappears with the column, and with any new comment. The record
//! survives both. It is written before the first row is marked, and belongs to the table rather than to a
//! sink, so it also protects the marked rows from a successor.

use mz_sink_guest::postgres::Statement;
use mz_sink_guest::{Error, Result, StoredView};
use serde::{Deserialize, Serialize};

use crate::catalog::{Column, Relation};
use crate::checkpoint::Checkpoint;
use crate::finding::Finding;
use crate::mark;
use crate::names::{literal, quoted};
use crate::sink::{Host, TableSink};
use crate::table::Table;

/// How the deleted rows of a table are marked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SoftDeleteRecord {
    column: String,
    /// The column's [number](Column::number), which tells it from a later column of the same name.
    number: i16,
    /// The key of the view, which identifies the marked rows. Empty for a view without a key.
    key: Vec<String>,
}

impl SoftDeleteRecord {
    /// Whether rows that differ under the recorded key also differ under `key`.
    fn stays_distinct_under(&self, key: &[String]) -> bool {
        key.is_empty() || !self.key.is_empty() && self.key.iter().all(|name| key.contains(name))
    }
}

impl Relation {
    /// Whether the values of a column mark their rows as deleted, whatever the settings are now.
    pub fn marks_deletes_in(&self, column: &Column) -> bool {
        let is_recorded = |record: &SoftDeleteRecord| {
            // A column is released in its comment first, and in the record afterwards.
            record.column == column.name && mark::written_type(column).is_none()
        };
        mark::is_soft_delete(column) || self.unconfirmed_record().is_some_and(is_recorded)
    }

    /// The name of the column for soft deletes, if it was dropped. Marked rows then look like the view's.
    pub fn lost_soft_delete_column(&self) -> Option<&str> {
        let record = self.unconfirmed_record()?;
        let number = self.column(&record.column).map(|column| column.number);
        (number != Some(record.number)).then_some(&record.column)
    }

    /// The record, unless a comment has the mark. Only a comment follows its column through a rename or a
    /// dump.
    fn unconfirmed_record(&self) -> Option<&SoftDeleteRecord> {
        let has_mark = self.columns.iter().any(mark::is_soft_delete);
        if has_mark {
            return None;
        }
        self.soft_delete_record.as_ref()
    }
}

impl Checkpoint {
    /// Reads the record of a table as JSON. No row: there is none.
    pub fn read_soft_deletes(&self, table: &str) -> Statement {
        self.read_row(&row_id(table))
    }

    fn set_soft_deletes(&self, table: &str, record: &SoftDeleteRecord) -> Result<String> {
        Ok(format!(
            "INSERT INTO {} (sink_id, checkpoint) VALUES ({}, {}) \
             ON CONFLICT (sink_id) DO UPDATE SET checkpoint = excluded.checkpoint",
            self.table,
            literal(&row_id(table)),
            literal(&serde_json::to_string(record)?)
        ))
    }

    /// The statement that lets a record follow its renamed table.
    pub fn move_soft_deletes(&self, from: &str, to: &str) -> String {
        let from = literal(&row_id(from));
        let to = literal(&row_id(to));
        let table = &self.table;
        format!("UPDATE {table} SET sink_id = {to} WHERE sink_id = {from}")
    }

    /// The statement that removes the record of a table.
    pub fn remove_soft_deletes(&self, table: &str) -> String {
        let id = literal(&row_id(table));
        format!("DELETE FROM {} WHERE sink_id = {id}", self.table)
    }
}

fn row_id(table: &str) -> String {
    format!("soft deletes of {table}")
}

impl<H: Host> TableSink<H> {
    /// Returns the first view whose table or record has to change before rows are written, with the
    /// statements. Fails if a changed key would let rows of the view overwrite other rows.
    pub(crate) fn next_soft_delete_change(&self) -> Result<Option<(usize, Vec<String>)>> {
        if let Some(planned) = self.plan_soft_deletes()? {
            return Ok(Some(planned));
        }
        for (at, (table, found)) in self.tables.iter().zip(&self.relations).enumerate() {
            let wanted = self.wanted_record(at);
            if wanted == found.soft_delete_record {
                continue;
            }
            let Some(wanted) = wanted else {
                let remove = self.checkpoint.remove_soft_deletes(&table.name);
                return Ok(Some((at, vec![remove])));
            };
            self.check_archive_key(at)?;
            let set = self.checkpoint.set_soft_deletes(&table.name, &wanted)?;
            return Ok(Some((at, vec![set])));
        }
        Ok(None)
    }

    /// The record that agrees with the settings. `None` if the table has no column for soft deletes.
    fn wanted_record(&self, at: usize) -> Option<SoftDeleteRecord> {
        let view = &self.views[at];
        let setting = self.tables[at].soft_delete.as_ref()?;
        let column = self.relations[at].column(&setting.name)?;
        Some(SoftDeleteRecord {
            column: column.name.clone(),
            number: column.number,
            key: Vec::from_iter(view.key.iter().map(|at| view.columns[*at].name.clone())),
        })
    }

    /// Refuses to record a request for a snapshot that [`Self::check_archive_key`] would refuse, so that
    /// `resnapshot` fails instead of the next run. Other checkpoints pass, such as that of `retire`.
    pub(crate) fn check_snapshot_requests(&self, expected: Option<&str>, next: &str) -> Result {
        for (at, view) in self.views.iter().enumerate() {
            let is_pending =
                |text| StoredView::find(text, &view.name).map(|stored| stored.needs_snapshot);
            if self.tables[at].soft_delete.is_some()
                && is_pending(expected) == Some(false)
                && is_pending(Some(next)) == Some(true)
            {
                self.check_archive_key(at)?;
            }
        }
        Ok(())
    }

    /// Refuses a new key under which a row of the view could overwrite a different one. Unmarked rows are
    /// at risk too, because they may have left the view since the last commit.
    pub(crate) fn check_archive_key(&self, at: usize) -> Result {
        let table = &self.tables[at];
        let old = &self.relations[at].soft_delete_record;
        let Some(old) = old else {
            return Ok(());
        };
        let Some(wanted) = self.wanted_record(at) else {
            return Ok(());
        };
        if old.stays_distinct_under(&wanted.key) || !self.has_rows(table)? {
            return Ok(());
        }
        let message = format!(
            "the table {} keeps rows that were stored under another key",
            table.sql
        );
        Err(Error::permanent("marked-rows", message).advise(format!(
            "If one of them has left the view, a different row with the same ({}) would overwrite \
             it for good. Restore the key, or set another `name` in [sink.tables.{:?}] to leave \
             this table as it is. To allow that its rows are overwritten, run {}",
            table.key_sql(),
            table.view,
            self.checkpoint.set_soft_deletes(&table.name, &wanted)?
        )))
    }

    /// The error for a table that needs a snapshot because its `column` for soft deletes was dropped.
    pub(crate) fn marks_lost(&self, table: &Table, column: &str) -> Finding {
        let message = format!(
            "the column {} of the table {} was dropped, so the rows that it marked as deleted \
             look like rows of the view",
            quoted(column),
            table.sql
        );
        Finding::error("table-changed", message).advise(format!(
            "To correct that, use `mz-wasm-sink resnapshot`, which marks them again if \
             `soft_delete_column` is set, and otherwise deletes them. If no row was marked, run \
             {} OR sink_id = {}",
            self.checkpoint.remove_soft_deletes(&table.name),
            literal(&self.checkpoint.marker(&table.name))
        ))
    }
}
