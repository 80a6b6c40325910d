//! Tables that are altered, truncated, dropped or recreated under the sink.
//!
//! Each transaction compares a fingerprint of the catalog. An altered table is checked again as at the
//! start. One that has lost its rows needs a snapshot, and a marker in the checkpoint table keeps a
//! restart from forgetting that. One that only may have lost rows is a [suspicion](crate::suspicion).

use std::collections::BTreeSet;

use mz_sink_guest::postgres::Transaction;
use mz_sink_guest::wording::{log_failure, warning};
use mz_sink_guest::{Error, Info, Level, Result};

use crate::catalog::{Column, Partition, Relation};
use crate::finding::{self, Finding};
use crate::occupancy::Loss;
use crate::refusal::table_changed;
use crate::sink::{Host, TableSink, new_tables};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{checkpoint, fit};

impl<H: Host> TableSink<H> {
    /// Reads the catalog again. `expected` is this worker's checkpoint.
    pub(crate) fn reload(&mut self, expected: Option<&str>) -> Result {
        let mut relations = Vec::new();
        let mut dropped = None;
        for (view, (table, old)) in self.tables.iter().zip(&self.relations).enumerate() {
            let Some(mut new) = self.look(&table.name)? else {
                self.recreated.insert(view);
                dropped = Some(table);
                continue;
            };
            if self.track_partitions(old, &mut new) || has_lost_data(table, old, &new) {
                self.recreated.insert(view);
            } else {
                let condition = self.condition(table, &new)?;
                self.recreated
                    .extend((condition.loss == Loss::Total).then_some(view));
                self.pruned.extend(condition.is_pruned.then_some(view));
                self.is_suspect |= condition.loss == Loss::Suspected;
            }
            if new.fingerprint != old.fingerprint && new.missing_privileges.is_empty() {
                let message = "a table was altered while the sink was running; checking it again";
                self.host
                    .log(Level::Info, message, &[("table", &table.sql)]);
            }
            relations.push(new);
        }
        if dropped.is_none() {
            self.displaced(&relations, expected).map_or(Ok(()), Err)?;
        }
        self.mark_recreated(expected)?;
        self.last_commit = None;
        if let Some(table) = dropped {
            let name = &table.sql;
            return Err(table_changed(&format!("{name} no longer exists"))
                .advise("Start the sink again to see how to recover"));
        }
        // A REVOKE also changes the fingerprint, but is reported as a missing privilege.
        for (table, found) in self.tables.iter().zip(&relations) {
            finding::first(fit::missing_grant("missing-privilege", &table.sql, found))?;
        }
        let adopted = self.adopt(new_tables(&self.config, &self.views)?, relations, &[]);
        self.report_standing_suspicion();
        match adopted.and_then(|()| self.missing.clone().map_or(Ok(()), Err)) {
            Err(Error::Permanent(failure)) => {
                let error = table_changed(&failure.message);
                Err(failure.remedy.into_iter().fold(error, Error::advise))
            }
            other => other,
        }
    }

    /// Returns whether a partition was replaced. One that is only removed does not stop the sink,
    /// because that is how old rows expire. It is remembered in `new`, in case it is created again.
    fn track_partitions(&self, old: &Relation, new: &mut Relation) -> bool {
        let mut is_replaced = false;
        let mut removed = Vec::new();
        let partitions = old.partitions.iter();
        for gone in partitions.filter(|partition| !new.family.contains(&partition.oid)) {
            let replaces = |other: &Partition| other.name == gone.name || other.bound == gone.bound;
            if new.partitions.iter().any(replaces) {
                is_replaced = true;
                continue;
            }
            if old.family.contains(&gone.oid) {
                let message = "a partition was dropped or detached, so its rows count as expired";
                self.host
                    .log(Level::Info, message, &[("partition", &gone.name)]);
            }
            removed.push(gone.clone());
        }
        new.partitions.extend(removed);
        is_replaced
    }

    /// Finds the tables that have a marker, that have lost their column for soft deletes, or that others
    /// have emptied. Also notes lesser changes.
    pub(crate) fn find_recreated(&mut self) -> Result {
        let mut recreated = BTreeSet::new();
        for (view, (table, found)) in self.tables.iter().zip(&self.relations).enumerate() {
            let marker = self.checkpoint.marker(&table.name);
            if !found.exists() {
                continue;
            }
            let condition = self.condition(table, found)?;
            if condition.loss == Loss::Total
                || found.lost_soft_delete_column().is_some()
                || self.run(self.checkpoint.read_row(&marker))?.affected > 0
            {
                recreated.insert(view);
            } else {
                self.is_suspect |= condition.loss == Loss::Suspected;
            }
            self.pruned.extend(condition.is_pruned.then_some(view));
        }
        self.recreated = recreated;
        Ok(())
    }

    /// Removes the markers of the tables that a complete repair has filled. A repair cannot see that embeddings are
    /// missing from rows that are there.
    pub(crate) fn unmark_repaired<T: Transaction>(
        &self,
        work: &mut Work<T>,
        next: &str,
    ) -> Result<(), Stop> {
        for view in &self.recreated {
            let table = &self.tables[*view];
            if work.changed.contains_key(view)
                && checkpoint::ends_repair(next)
                && (table.embedders.is_empty() || !self.has_rows(table)?)
            {
                work.push(self.checkpoint.unmark(&table.name))?;
            }
        }
        Ok(())
    }

    /// Refuses to advance the frontier past a recreated table without a snapshot of it. Commands
    /// such as `resnapshot` only replace the checkpoint, and must get through.
    pub(crate) fn require_snapshots(&self, info: &Info, expected: Option<&str>) -> Result {
        self.mark_recreated(expected)?;
        let advances = info.committed.is_some_and(|frontier| info.upper > frontier);
        let is_behind = |view: &&usize| advances && !info.snapshot_of.contains(&(**view as u32));
        let behind = self.recreated.iter().find(is_behind);
        behind.map_or(Ok(()), |view| Err(self.needs_snapshot(*view).into()))
    }

    /// The error for a view that is among the `recreated` ones.
    pub(crate) fn needs_snapshot(&self, view: usize) -> Finding {
        let table = &self.tables[view];
        if let Some(column) = self.relations[view].lost_soft_delete_column() {
            return self.marks_lost(table, column);
        }
        let message = format!(
            "{} was truncated or emptied, or it or one of its columns or partitions was dropped \
             and created again, so earlier data may be missing",
            table.sql
        );
        Finding::error("table-changed", message).advise(format!(
            "To fill it, use `mz-wasm-sink resnapshot`, or `mz-wasm-sink verify --repair`. If it \
             has all its data, run {}",
            self.checkpoint.accept(&table.name)
        ))
    }

    /// Reports the tables that will stop the sink at its next commit, which for a scheduled view can be
    /// days away. The sink cannot stop sooner, because lost history may still bring a snapshot.
    pub(crate) fn report_recreated(&self, stored: Option<&str>) {
        for at in &self.recreated {
            if self.is_current(*at, stored) {
                let lost = warning(
                    "a table has lost data, and needs a new snapshot",
                    "to take one, run `mz-wasm-sink resnapshot`",
                );
                log_failure(
                    &self.host,
                    Level::Warn,
                    &lost,
                    &[("table", &self.tables[*at].sql)],
                );
                self.needs_snapshot(*at).report(&self.host);
            }
        }
    }

    fn mark_recreated(&self, expected: Option<&str>) -> Result {
        for view in &self.recreated {
            self.run(self.checkpoint.mark(&self.tables[*view].name, expected))?;
        }
        Ok(())
    }
}

/// Whether the table or a column of the sink is no longer the one that the sink has filled.
fn has_lost_data(table: &Table, old: &Relation, new: &Relation) -> bool {
    let is_written = |column: &&Column| {
        table.writes(&column.name)
            || table.is_history_column(&column.name)
            || table.marks_deletes_in(&column.name) && old.marks_deletes_in(column)
    };
    let mut written = old.columns.iter().filter(is_written);
    old.oid != new.oid
        || written.any(|old| {
            let by_name = new.column(&old.name);
            by_name.is_some_and(|new| new.number != old.number)
                || new.columns.iter().all(|new| new.number != old.number)
        })
}
