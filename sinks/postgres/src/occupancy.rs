//! Records with each checkpoint which tables have rows of their views, and in which files. That shows whether
//! others have emptied, truncated or recreated a table since.
//!
//! The record is in the checkpoint's row, because readers expect one row for each sink. It counts only while
//! `recorded_at` equals `committed_at`, which a commit of an earlier release ends. If the checkpoint table
//! cannot get the columns, only a running worker has a record, and the sink has a standing suspicion.
//!
//! No commit searches a whole table. The worker keeps a lower bound for the number of live rows, which puts raise
//! and other changes lower. When that is used up, a probe counts the live rows at the ends of the key's index.

use std::collections::BTreeMap;

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Error, Info, Level, Result};

use crate::catalog::{self, Files, Relation, Trigger};
use crate::config::History;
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

/// The entry among the files of an archive in which a probe has found only marked rows. No partition can have
/// such a long name. Earlier releases take the entry for a dropped partition, which has a similar effect.
const UNCERTAIN: &str = "it is unknown whether this table has live rows between its marked ones";

/// What a worker remembers of its last commit.
#[derive(Clone, Default)]
pub(crate) struct LastCommit {
    pub checkpoint: String,
    tables: Occupancy,
    /// By the index of the view.
    live_rows: BTreeMap<usize, LiveRows>,
}

/// Whether a table has live rows.
#[derive(Clone, Copy)]
enum LiveRows {
    None,
    /// A probe has found only marked rows. The next one is due after this many changes.
    Uncertain(u64),
    /// The number is positive.
    AtLeast(u64),
}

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
    /// Whether a partition was removed since the last snapshot, and the bounds of the others do not show
    /// which keys it had: a default partition covers them, or the table is a log.
    pub is_pruned: bool,
}

/// The most rows that a probe reads at each end of the key's index.
const MAX_PROBED_ROWS: u64 = 100;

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
        let remembered = self.last_commit.as_ref().map(|last| &last.tables);
        let record = stored.as_ref().or(remembered);
        let Some(old) = record.map_or(Some(&found.files), |record| record.get(&table.name)) else {
            return Ok(Condition::default());
        };
        let is_replaced =
            (old.iter()).any(|(name, file)| found.files.get(name).is_some_and(|new| new != file));
        let lacks_partition =
            (old.keys()).any(|name| name != UNCERTAIN && !found.files.contains_key(name));
        let had_rows = record.is_some() && !old.contains_key(UNCERTAIN);
        // Rows are meant to go with their partition, or with their parent in another table.
        let may_expire = found.has_cascading_parent || lacks_partition;
        let loss = if is_empty && had_rows && (is_replaced || !may_expire) {
            Loss::Total
        } else if is_empty || is_replaced {
            Loss::Suspected
        } else {
            Loss::None
        };
        let is_pruned = lacks_partition
            && (found.has_default_partition() || table.history == Some(History::Log));
        Ok(Condition { loss, is_pruned })
    }

    /// What is known about the live rows of a table at the end of a write, or `None` if that needs a probe.
    fn known_live_rows<T>(&self, work: &Work<T>, info: &Info, view: usize) -> Option<LiveRows> {
        let table = &self.tables[view];
        let last = self.last_commit.as_ref();
        let before = last.and_then(|last| last.live_rows.get(&view).copied());
        let Some(&puts) = work.changed.get(&view) else {
            return before;
        };
        let triggers = &self.relations[view].triggers;
        if triggers.iter().any(Trigger::may_delete) {
            return None;
        }
        // A put proves nothing if a later change can count its row down, or a trigger can skip it.
        let stored = if table.is_counted || table.has_triggers {
            0
        } else {
            puts
        };
        // A change removes at most one row, and a snapshot any number.
        let removed = if info.snapshot_of.contains(&(view as u32)) {
            u64::MAX
        } else {
            info.rows - stored.min(info.rows)
        };
        match before {
            Some(LiveRows::AtLeast(rows)) if rows.saturating_sub(removed) > stored => {
                Some(LiveRows::AtLeast(rows - removed))
            }
            _ if stored > 0 => Some(LiveRows::AtLeast(stored)),
            Some(LiveRows::Uncertain(changes)) if changes > removed => {
                Some(LiveRows::Uncertain(changes - removed))
            }
            _ => None,
        }
    }

    /// The live rows of each table at the end of a write.
    fn live_rows<T: Transaction>(
        &self,
        work: &mut Work<T>,
        info: &Info,
    ) -> Result<BTreeMap<usize, LiveRows>, Stop> {
        let mut live_rows = BTreeMap::new();
        let mut probes = Vec::new();
        for (view, table) in self.tables.iter().enumerate() {
            if let Some(known) = self.known_live_rows(work, info, view) {
                live_rows.insert(view, known);
            } else {
                let count = table.count_live_rows(&self.relations[view]);
                probes.push(format!("json_build_array({view}, {count})"));
            }
        }
        if probes.is_empty() {
            return Ok(live_rows);
        }
        let probes = probes.join(", ");
        work.push(by_key())?;
        let query = format!("SELECT to_json(ARRAY[{probes}])::text WHERE {RESTORE}");
        let counts: Vec<(usize, Option<u64>)> = json::parse(&work.run(Statement::new(query))?)?;
        for (view, count) in counts {
            let probed = match count {
                None => LiveRows::Uncertain(MAX_PROBED_ROWS),
                Some(0) => LiveRows::None,
                Some(rows) => LiveRows::AtLeast(rows),
            };
            live_rows.insert(view, probed);
        }
        Ok(live_rows)
    }

    /// Updates the record at the end of a write with data. Returns what to remember if the write commits.
    pub(crate) fn record_occupancy<T: Transaction>(
        &self,
        work: &mut Work<T>,
        info: &Info,
    ) -> Result<LastCommit, Stop> {
        let mut record = Occupancy::new();
        let live_rows = self.live_rows(work, info)?;
        for (&view, rows) in &live_rows {
            if let LiveRows::None = rows {
                continue;
            }
            let table = &self.tables[view];
            let mut files = self.relations[view].files.clone();
            // The write may have created or rewritten the table.
            if table.ddl.is_some() {
                let look = catalog::look(&self.config.schema, &table.name);
                files = json::parse::<Relation>(&work.run(look)?)?.files;
            }
            if let LiveRows::Uncertain(_) = rows {
                files.insert(UNCERTAIN.into(), 0);
            }
            record.insert(table.name.clone(), files);
        }
        for view in &self.pruned {
            if !info.snapshot_of.contains(&(*view as u32)) {
                let files = record.entry(self.tables[*view].name.clone()).or_default();
                files.insert(REMOVED_PARTITION.into(), 0);
            }
        }
        let last = self.last_commit.as_ref().map(|last| &last.tables);
        if self.checkpoint.has_occupancy && (self.unrecorded_writes > 0 || last != Some(&record)) {
            let update = self.checkpoint.statement(format!(
                "UPDATE {} SET tables_with_rows = $2::text::jsonb, recorded_at = committed_at WHERE sink_id = $1",
                self.checkpoint.table
            ));
            let text = serde_json::to_string(&record).map_err(Error::from)?;
            work.push(update.param(text))?;
        }
        Ok(LastCommit {
            tables: record,
            live_rows,
            ..LastCommit::default()
        })
    }
}

impl LastCommit {
    /// The same tables, as of the commit of this `checkpoint`.
    pub fn at(self, checkpoint: &str) -> Self {
        let checkpoint = checkpoint.to_owned();
        Self { checkpoint, ..self }
    }
}

impl Table {
    /// The SQL for a lower bound of the number of live rows. It is 0 only if there are none, and NULL if that
    /// is uncertain. The search begins at the highest key, because the dead and marked rows of a sliding
    /// window gather at the other end.
    fn count_live_rows(&self, found: &Relation) -> String {
        // A probe opens every partition, so a higher count saves more than it costs.
        let limit = if self.soft_delete.is_some() || found.kind == 'p' {
            MAX_PROBED_ROWS
        } else {
            1
        };
        let table = &self.own_rows;
        // Nothing but damage empties a history, so any version counts.
        let live = match self.history {
            Some(_) => "count(*)".into(),
            None => format!("count(*) FILTER (WHERE true{})", self.and_is_live()),
        };
        let count = |order: &str| {
            format!(
                "(SELECT CASE WHEN {live} > 0 OR count(*) < {limit} THEN {live} END \
                 FROM (SELECT * FROM {table} AS t{order} LIMIT {limit}) AS t)"
            )
        };
        if !self.index.can_pin {
            return count("");
        }
        let highest = count(&self.order_by(true));
        if self.soft_delete.is_none() {
            return highest;
        }
        format!("coalesce({highest}, {})", count(&self.order_by(false)))
    }
}
