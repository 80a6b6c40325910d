//! Records with each checkpoint which tables have rows of their views, and in which files. That shows whether
//! others have emptied, truncated or recreated a table since.
//!
//! The record is in the checkpoint's row, because readers expect one row for each sink. It counts only while
//! `recorded_at` equals `committed_at`, which a commit of an earlier release ends. If the checkpoint table
//! cannot get the columns, only a running worker has a record, and the sink has a standing suspicion.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Error, Info, Level, Result};

use crate::catalog::{self, Files, Relation};
use crate::lookup::{RESTORE, by_key};
use crate::sink::{Host, TableSink};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{json, snapshot};

/// The files of each table that has rows, by the name of the table.
pub(crate) type Occupancy = BTreeMap<String, Files>;

/// The columns of the checkpoint table that hold the record.
pub(crate) const COLUMNS: [&str; 2] = ["tables_with_rows jsonb", "recorded_at timestamptz"];

/// The entry among a table's files that records a removed partition, until the next snapshot.
const REMOVED_PARTITION: &str = "";

/// The rows that a table has lost since the last commit, according to its recorded [`Occupancy`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Loss {
    #[default]
    None,
    /// Only a comparison can tell whether rows are missing.
    Suspected,
    /// The table has lost all the rows that it had at the last commit.
    Total,
}

/// How a table has changed since the last commit.
#[derive(Default)]
pub(crate) struct Condition {
    pub loss: Loss,
    /// Whether a partition was removed since the last snapshot, and a default partition covers its keys.
    pub is_pruned: bool,
}

/// How many rows of an archive are searched for an unmarked one in key order, before all of them are.
const MAX_PROBED_ROWS: u32 = 100;

/// Whether the role may add a column to the table `$1`. A subscriber would stop at a column that it lacks.
const MAY_ALTER: &str = "
SELECT pg_has_role(relowner, 'USAGE') AND NOT EXISTS (SELECT FROM pg_catalog.pg_publication_tables
  WHERE tablename = relname AND to_regnamespace(quote_ident(schemaname)) = relnamespace)
FROM pg_catalog.pg_class WHERE oid = to_regclass($1)";

impl<H: Host> TableSink<H> {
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
                Err(error) => self.host.log(
                    Level::Info,
                    "the checkpoint table did not get its new columns; a later commit tries again",
                    &[("error", &error.to_string())],
                ),
            }
        }
        Ok(())
    }

    /// Whether the checkpoint table lacks the columns, and will not get them.
    pub(crate) fn lacks_occupancy(&self) -> Result<bool> {
        Ok(!self.checkpoint.has_occupancy && !self.may_add_columns()?)
    }

    /// Compares a table with the record. Finds nothing if the role cannot see all rows.
    pub(crate) fn condition(&self, table: &Table, found: &Relation) -> Result<Condition> {
        if found.has_row_security || !found.missing_privileges.is_empty() {
            return Ok(Condition::default());
        }
        let stored = if self.checkpoint.has_occupancy {
            "CASE recorded_at WHEN committed_at THEN tables_with_rows END"
        } else {
            "NULL"
        };
        // One statement sees the record and the rows of the same commit.
        let query = self.checkpoint.statement(format!(
            "SELECT json_build_array(NOT ({}), {stored})::text FROM {} WHERE sink_id = $1 AND frontier IS NOT NULL",
            snapshot::has_rows_sql(table),
            self.checkpoint.table
        ));
        let (is_empty, stored): (bool, Option<Occupancy>) = json::parse(&self.run(query)?)?;
        let remembered = self.occupancy.as_ref().map(|(_, tables)| tables);
        let record = stored.as_ref().or(remembered);
        let Some(old) = record.map_or(Some(&found.files), |record| record.get(&table.name)) else {
            return Ok(Condition::default());
        };
        let is_replaced =
            (old.iter()).any(|(name, file)| found.files.get(name).is_some_and(|new| new != file));
        let lacks_partition = old.keys().any(|name| !found.files.contains_key(name));
        // Rows are meant to go with their partition, or with their parent in another table.
        let may_expire = found.has_cascading_parent || lacks_partition;
        let loss = if is_empty && record.is_some() && (is_replaced || !may_expire) {
            Loss::Total
        } else if is_empty || is_replaced {
            Loss::Suspected
        } else {
            Loss::None
        };
        let is_pruned = lacks_partition && found.has_default_partition();
        Ok(Condition { loss, is_pruned })
    }

    /// Updates the record at the end of a write with data, and returns it.
    pub(crate) fn record_occupancy<T: Transaction>(
        &self,
        work: &mut Work<T>,
        info: &Info,
    ) -> Result<Occupancy, Stop> {
        let last = self.occupancy.as_ref().map(|(_, tables)| tables);
        let mut filled = Vec::new();
        let mut probes = Vec::new();
        for (view, table) in self.tables.iter().enumerate() {
            // A stored row proves nothing if a later change can count it down, or a trigger can delete it.
            let keeps_rows = !table.is_counted && !table.has_triggers;
            match (work.changed.get(&view), last) {
                (None, Some(last)) => {
                    let mut files = last.get(&table.name).into_iter().flat_map(Files::keys);
                    filled.push(files.any(|name| name != REMOVED_PARTITION).then_some(view));
                }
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
            let table = &self.tables[view];
            let mut files = self.relations[view].files.clone();
            // The write may have created or rewritten the table.
            if table.ddl.is_some() {
                let look = catalog::look(&self.config.schema, &table.name);
                files = json::parse::<Relation>(&work.run(look)?)?.files;
            }
            record.insert(table.name.clone(), files);
        }
        for view in &self.pruned {
            if !info.snapshot_of.contains(&(*view as u32)) {
                let files = record.entry(self.tables[*view].name.clone()).or_default();
                files.insert(REMOVED_PARTITION.into(), 0);
            }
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
        let table = &self.own_rows;
        let live = self.and_is_live();
        let highest = format!(
            "EXISTS (SELECT FROM (SELECT * FROM {table} AS t{order} LIMIT {MAX_PROBED_ROWS}) AS t WHERE true{live})"
        );
        match self.soft_delete {
            Some(_) => format!("{highest} OR EXISTS (SELECT FROM {table} AS t WHERE true{live})"),
            None => highest,
        }
    }
}
