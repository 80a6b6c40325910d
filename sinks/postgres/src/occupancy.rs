//! Records with each checkpoint which tables have rows of their views, and in which files. That shows whether
//! others have emptied, truncated or recreated a table since.
//!
//! The record is in the checkpoint's row, because readers expect one row for each sink. It counts only while
//! `recorded_at` equals `committed_at`, which a commit of an earlier release ends. If the checkpoint table
//! cannot get the columns, only a running worker has a record.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Postgres, Statement, Transaction};
use mz_sink_guest::{Error, Log, Result};

use crate::catalog::{self, Files, Relation};
use crate::finding::Finding;
use crate::lookup::{RESTORE, by_key};
use crate::sink::TableSink;
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{json, staging};

/// The files of each table that has rows, by the name of the table.
pub(crate) type Occupancy = BTreeMap<String, Files>;

/// The columns of the checkpoint table that hold the record.
pub(crate) const COLUMNS: [&str; 2] = ["tables_with_rows jsonb", "recorded_at timestamptz"];

/// How many rows of an archive are searched for an unmarked one in key order, before all of them are.
const MAX_PROBED_ROWS: u32 = 100;

/// Whether the role may add a column to the table `$1`. A subscriber would stop at a column that it lacks.
const MAY_ALTER: &str = "
SELECT pg_has_role(relowner, 'USAGE') AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication_tables
  WHERE tablename = relname AND to_regnamespace(quote_ident(schemaname)) = relnamespace)
FROM pg_catalog.pg_class WHERE oid = to_regclass($1)";

impl<H: Postgres + Log> TableSink<H> {
    fn may_add_columns(&self) -> Result<bool> {
        self.holds(Statement::new(MAY_ALTER).param(self.checkpoint.table.as_str()))
    }

    fn add_columns(&self) -> String {
        let actions = COLUMNS.map(|column| format!("ADD COLUMN IF NOT EXISTS {column}"));
        let table = &self.checkpoint.table;
        format!("ALTER TABLE {table} {}", actions.join(", "))
    }

    /// Adds the columns to the checkpoint table of an earlier release. Other sinks queue behind the lock, so
    /// a busy table is left to later writes, with exponential backoff.
    pub(crate) fn migrate_occupancy(&mut self) -> Result {
        if self.checkpoint.has_occupancy {
            return Ok(());
        }
        self.unrecorded_writes += 1;
        if self.unrecorded_writes.is_power_of_two() && self.may_add_columns()? {
            match self.create(&["SET LOCAL lock_timeout = 200".into(), self.add_columns()]) {
                Ok(()) => self.checkpoint.has_occupancy = true,
                Err(error) => self.warn(
                    "the checkpoint table did not get its new columns, so the sink may not stop for an \
                     emptied table; a later commit tries again",
                    &[("error", &error.to_string())],
                ),
            }
        }
        Ok(())
    }

    /// The warning for a checkpoint table that will not get the columns.
    pub(crate) fn missing_occupancy(&self) -> Result<Option<Finding>> {
        let is_missing = !self.checkpoint.has_occupancy && !self.may_add_columns()?;
        Ok(is_missing.then(|| {
            Finding::warning(format!(
                "the sink may not stop for an emptied table, because its checkpoint table lacks columns; \
                 on any subscribers first, and as the table's owner, run {}",
                self.add_columns()
            ))
        }))
    }

    /// Whether a table has lost all the rows that it had at the last commit. Only warns if it may have lost
    /// some, or if they may have been meant to go. False if the role cannot see all rows.
    pub(crate) fn is_emptied(&self, table: &Table, found: &Relation) -> Result<bool> {
        if found.has_row_security || !found.missing_privileges.is_empty() {
            return Ok(false);
        }
        let stored = if self.checkpoint.has_occupancy {
            "CASE recorded_at WHEN committed_at THEN tables_with_rows END"
        } else {
            "NULL"
        };
        // One statement sees the record and the rows of the same commit.
        let query = self.checkpoint.statement(format!(
            "SELECT json_build_array(NOT ({}), {stored})::text FROM {} WHERE sink_id = $1 AND frontier IS NOT NULL",
            staging::has_rows(table),
            self.checkpoint.table
        ));
        let (is_empty, stored): (bool, Option<Occupancy>) = json::parse(&self.run(query)?)?;
        let remembered = self.occupancy.as_ref().map(|(_, tables)| tables);
        let record = stored.as_ref().or(remembered);
        let Some(old) = record.map_or(Some(&found.files), |record| record.get(&table.name)) else {
            return Ok(false);
        };
        let is_replaced =
            |name: &&String| found.files.get(*name).is_some_and(|new| *new != old[*name]);
        let replaced = old.keys().find(is_replaced);
        // Rows are meant to go with their partition, or with their parent in another table.
        let may_expire =
            found.has_cascading_parent || old.keys().any(|name| !found.files.contains_key(name));
        if is_empty && record.is_some() && (replaced.is_some() || !may_expire) {
            return Ok(true);
        }
        let problem = match replaced {
            Some(_) => "a table or partition may have been truncated",
            None if is_empty => "a table is empty, and may have lost its rows",
            None => return Ok(false),
        };
        let message = format!(
            "{problem}; if it lacks rows of the view, restore them with `mz-wasm-sink resnapshot`"
        );
        let name = replaced.unwrap_or(&table.name);
        self.warn(&message, &[("table", name)]);
        Ok(false)
    }

    /// Updates the record at the end of a write with data, and returns it.
    pub(crate) fn record_occupancy<T: Transaction>(
        &self,
        work: &mut Work<T>,
    ) -> Result<Occupancy, Stop> {
        let last = self.occupancy.as_ref().map(|(_, tables)| tables);
        let (mut filled, mut probes) = (Vec::new(), Vec::new());
        for (view, table) in self.tables.iter().enumerate() {
            // A stored row proves nothing if a later change can count it down, or a trigger can delete it.
            let keeps_rows = !table.is_counted && !table.has_triggers;
            match (work.changed.get(&view), last) {
                (None, Some(last)) => filled.push(last.contains_key(&table.name).then_some(view)),
                (Some(true), _) if keeps_rows => filled.push(Some(view)),
                _ => probes.push(format!(
                    "CASE WHEN {} THEN {view} END",
                    table.has_live_rows()
                )),
            }
        }
        if !probes.is_empty() {
            let probes = probes.join(", ");
            work.push(by_key())?;
            let query = format!("SELECT to_json(ARRAY[{probes}])::text WHERE {RESTORE}");
            filled.append(&mut json::parse(&work.run(Statement::new(query))?)?);
        }
        let mut record = Occupancy::new();
        for view in filled.into_iter().flatten() {
            let (table, mut files) = (&self.tables[view], self.relations[view].files.clone());
            // The write may have created or rewritten the table.
            if table.ddl.is_some() {
                let look = catalog::look(&self.config.schema, &table.name);
                files = json::parse::<Relation>(&work.run(look)?)?.files;
            }
            record.insert(table.name.clone(), files);
        }
        if self.checkpoint.has_occupancy && (self.unrecorded_writes > 0 || last != Some(&record)) {
            let update = self.checkpoint.statement(format!(
                "UPDATE {} SET tables_with_rows = $2::text::jsonb, recorded_at = committed_at WHERE sink_id = $1",
                self.checkpoint.table
            ));
            let text = serde_json::to_string(&record).map_err(Error::from)?;
            work.push(update.param(text))?;
        }
        Ok(record)
    }
}

impl Table {
    /// The condition that the table has an unmarked row. The search begins at the highest key, because the
    /// dead and marked rows of a sliding window gather at the other end.
    fn has_live_rows(&self) -> String {
        let order = self.index.can_pin.then(|| self.order_by(true));
        let order = order.unwrap_or_default();
        let (table, live) = (&self.own_rows, self.and_is_live());
        let highest = format!(
            "EXISTS (SELECT FROM (SELECT * FROM {table} AS t{order} LIMIT {MAX_PROBED_ROWS}) AS t WHERE true{live})"
        );
        match self.soft_delete {
            Some(_) => format!("{highest} OR EXISTS (SELECT FROM {table} AS t WHERE true{live})"),
            None => highest,
        }
    }
}
