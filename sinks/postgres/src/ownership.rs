//! Keeps the sink from taking over a table of another sink, or a column of the application.
//!
//! The checks run before the write whose checkpoint first records the change. After that write, a table
//! or column cannot be told from one that the sink has always had.

use mz_sink_guest::{Error, Info, Result, StoredView};

use crate::catalog::Relation;
use crate::claim::Claim;
use crate::finding::Finding;
use crate::names::quoted;
use crate::sink::{Host, TableSink};
use crate::table::{COUNT, ROW_ID, Table};
use crate::{checkpoint, former, mark};

impl<H: Host> TableSink<H> {
    /// Refuses a write to a table or column that is not the sink's. Returns the tables to claim.
    pub(crate) fn check_ownership(
        &self,
        info: &Info,
        expected: Option<&str>,
        next: &str,
    ) -> Result<Vec<Claim>> {
        // A displaced sink may still replace its checkpoint, so that it can be retired.
        if has_data(info) {
            self.displaced(&self.relations, expected)
                .map_or(Ok(()), Err)?;
        }
        let is_ordinary = info.upper > info.lower && info.snapshot_of.is_empty();
        if is_ordinary && self.postponed.is_none() {
            return Ok(Vec::new());
        }
        let before = StoredView::all(expected);
        let after = StoredView::all(Some(next));
        // `retire` must not take a table in order to drop it.
        let may_claim = !checkpoint::is_held(next);
        let mut claims = Vec::new();
        let mut neighbors = None;
        for (table, found) in self.tables.iter().zip(&self.relations) {
            let is_view = |view: &&StoredView| view.name == table.view;
            let Some(now) = after.iter().find(is_view) else {
                continue;
            };
            let then = before.iter().find(is_view);
            let is_elsewhere =
                then.is_some_and(|then| former::had_table(then, &table.name) == Some(false));
            let has_moved = is_elsewhere
                && then.is_some_and(|then| then.setting_digests != now.setting_digests);
            let is_unrecorded = !is_elsewhere && mark::owner(found).is_none();
            let is_new = then.is_none() || has_moved || is_unrecorded && info.committed.is_none();
            if may_claim && found.exists() && (is_new || is_unrecorded && found.is_owned) {
                let neighbors = match &mut neighbors {
                    Some(neighbors) => neighbors,
                    unread => unread.insert(self.neighbors()?),
                };
                if is_new {
                    claims.push(self.claim(neighbors, (table, found), Some(&now.object))?);
                } else {
                    claims.extend(self.claim_unrecorded(neighbors, (table, found), info));
                }
            }
            if has_moved && found.exists() {
                self.check_existing(table, expected)?;
            } else if let Some(then) = then {
                self.check_columns(table, found, then, now)?;
            }
        }
        self.postponed.clone().map_or(Ok(claims), Err)
    }

    /// Returns the errors with which the first write would refuse tables, without claiming any.
    pub(crate) fn check_new_tables(&self, stored: Option<&str>) -> Result<Vec<Finding>> {
        let neighbors = self.neighbors()?;
        let mut findings = Vec::new();
        for (table, found) in self.tables.iter().zip(&self.relations) {
            if found.exists() && StoredView::find(stored, &table.view).is_none() {
                findings.extend(Finding::of(self.claim(&neighbors, (table, found), None))?);
            }
        }
        if findings.is_empty() {
            findings.extend(Finding::of(self.postponed.clone().map_or(Ok(()), Err))?);
        }
        Ok(findings)
    }

    /// The columns of a table that hold neither values of the stored `view` nor values derived from them.
    pub(crate) fn user_columns<'a>(
        &'a self,
        view: Option<&'a StoredView>,
        found: &'a Relation,
    ) -> impl Iterator<Item = &'a String> {
        let is_written = move |name: &String| {
            view.is_some_and(|view| {
                let rename = self.config.tables.get(&view.name).map(|own| &own.rename);
                let mut sources = view.columns.iter().map(|(source, _)| source);
                sources.any(|source| rename.and_then(|to| to.get(source)).unwrap_or(source) == name)
                    || view.key.is_empty() && [ROW_ID, COUNT].contains(&name.as_str())
            })
        };
        let columns = found.columns.iter();
        columns
            .filter(|column| !column.is_generated && mark::written_type(column).is_none())
            .filter(|column| !found.marks_deletes_in(column))
            .map(|column| &column.name)
            .filter(|name| found.history().is_none_or(|kind| !kind.has_column(name)))
            .filter(move |name| !is_written(name))
    }

    /// Refuses to overwrite or drop a column with values that the sink has not written.
    fn check_columns(
        &self,
        table: &Table,
        found: &Relation,
        then: &StoredView,
        now: &StoredView,
    ) -> Result {
        let rename = &self.config.table(&table.view).rename;
        let unwritten = found.columns.iter().map(|column| &column.name);
        let unwritten: Vec<_> = unwritten.filter(|name| !table.writes(name)).collect();
        // A changed `rename` leaves its old column behind, unless the user has renamed that too.
        let old_rename = if then.setting_digests == now.setting_digests || unwritten.is_empty() {
            rename.clone()
        } else {
            // If the old `rename` cannot be recovered, no renamed column counts as the sink's.
            former::rename(then, rename, &unwritten).unwrap_or_default()
        };
        let sources = then.columns.iter().map(|(name, _)| name);
        let written = Vec::from_iter(sources.map(|name| old_rename.get(name).unwrap_or(name)));
        for (source, _) in now.columns.iter().chain(&then.columns) {
            // If a new `rename` names no existing column, the planner renames the one with the view's name.
            let is_renamable = then.column_type(source).is_some()
                && !table.writes(source)
                && old_rename.get(source) != rename.get(source);
            let renamed = found.column(rename.get(source).unwrap_or(source));
            let unrenamed = if is_renamable {
                found.column(source)
            } else {
                None
            };
            let Some(column) = renamed.or(unrenamed) else {
                continue;
            };
            let is_own = written.contains(&&column.name) || mark::written_type(column).is_some();
            if !is_own && self.has_values(&table.sql, column)? {
                let name = quoted(&column.name);
                let message = format!(
                    "the column {name} of the table {} has values that the sink did not write, \
                     and the column {source:?} of the view would replace them",
                    table.sql
                );
                return Err(Error::permanent("column-taken", message).advise(format!(
                    "To keep them, rename your column, or choose another one with `rename` in \
                     [sink.tables.{:?}]. To discard them, run {}",
                    table.view,
                    mark::statement(&table.sql, column, &column.ty.sql())
                )));
            }
        }
        Ok(())
    }

    /// Keeps the advice of an `error` of `open` from being applied to another sink's table. Only a write
    /// tells which objects this sink reads, so a new sink postpones the error until then.
    pub(crate) fn screen(&mut self, error: Error, stored: Option<&str>) -> Result {
        let Error::Permanent(failure) = &error else {
            return Err(error);
        };
        for (table, found) in self.tables.iter().zip(&self.relations) {
            if StoredView::find(stored, &table.view).is_some()
                || !failure.message.contains(&table.sql)
            {
                continue;
            }
            let neighbors = self.neighbors()?;
            let rivals = neighbors.rivals(&self.checkpoint.identity, &table.name, found);
            let ids = rivals.iter().map(|rival| &*rival.identity);
            for id in ids.chain(mark::owner(found)) {
                self.check_tenant(table, id)?;
            }
            let Some(rival) = rivals.first() else {
                continue;
            };
            if stored.is_some() {
                let otherwise = format!(
                    "Only if both sinks read the same object: {}",
                    failure.text()
                );
                let taken = self.taken_by(table, rival, false);
                return Err(Error::Permanent(taken.advise(otherwise)));
            }
            let message = "the sink cannot start: another sink id writes its table";
            let fields = [("table", &*table.sql), ("other_sink_id", &rival.sink_id)];
            self.warn(message, &fields);
            self.postponed = Some(error);
            return Ok(());
        }
        Err(error)
    }
}

/// Whether a write changes more than the checkpoint.
pub(crate) fn has_data(info: &Info) -> bool {
    info.rows > 0 || info.upper > info.lower || !info.snapshot_of.is_empty()
}
