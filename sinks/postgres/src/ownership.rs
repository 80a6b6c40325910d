//! Keeps the sink from taking over a table of another sink, or a column of the application.
//!
//! The checks run before the write whose checkpoint first records the change. After that write, a table
//! or column cannot be told from one that the sink has always had.

use mz_sink_guest::postgres::{Postgres, Statement, Value};
use mz_sink_guest::{Error, Info, Level, Log, Result, Sink, StoredView};

use crate::catalog::Relation;
use crate::config::OnExisting;
use crate::names::{literal, quoted};
use crate::sink::TableSink;
use crate::table::Table;
use crate::{former, mark};

/// A view of another sink id that is written to a table of this sink.
pub(crate) struct OtherWriter {
    sink_id: String,
    pub view: StoredView,
}

impl<H: Postgres + Log> TableSink<H> {
    /// Refuses a write that would claim what is not the sink's.
    pub(crate) fn check_ownership(
        &mut self,
        info: &Info,
        expected: Option<&str>,
        next: &str,
    ) -> Result {
        let is_ordinary = info.upper > info.lower && info.snapshot_of.is_empty();
        if is_ordinary && self.postponed.is_none() {
            return Ok(());
        }
        let Err(error) = self.check_claims(info, expected, next) else {
            return Ok(());
        };
        // A worker that was overtaken judges the tables by an outdated checkpoint.
        let found = self.checkpoint()?;
        Err(if found.as_deref() == expected {
            error
        } else {
            Error::Conflict(found)
        })
    }

    fn check_claims(&self, info: &Info, expected: Option<&str>, next: &str) -> Result {
        let (before, after) = (StoredView::all(expected), StoredView::all(Some(next)));
        for (table, found) in self.tables.iter().zip(&self.relations) {
            let is_view = |view: &&StoredView| view.name == table.view;
            let Some(now) = after.iter().find(is_view) else {
                continue;
            };
            let then = before.iter().find(is_view);
            let has_moved = then.is_some_and(|then| {
                then.setting_digests != now.setting_digests
                    && former::had_table(then, &table.name) == Some(false)
            });
            if then.is_none() || has_moved || info.committed.is_none() {
                self.check_other_writers(table, now)?;
            }
            if has_moved && found.exists() {
                self.check_existing(table, expected)?;
            } else if let Some(then) = then {
                self.check_columns(table, found, then, now)?;
            }
        }
        self.postponed.clone().map_or(Ok(()), Err)
    }

    /// Refuses to overwrite or drop a column with values that the sink has not written.
    fn check_columns(
        &self,
        table: &Table,
        found: &Relation,
        then: &StoredView,
        now: &StoredView,
    ) -> Result {
        let settings = self
            .config
            .tables
            .get(&table.view)
            .cloned()
            .unwrap_or_default();
        let rename = &settings.rename;
        let unwritten = found.columns.iter().map(|column| &column.name);
        let unwritten: Vec<_> = unwritten.filter(|name| !table.writes(name)).collect();
        // A changed `rename` leaves its old column behind, unless the user has renamed that too.
        let old_rename = if then.setting_digests == now.setting_digests || unwritten.is_empty() {
            rename.clone()
        } else {
            // If it is unknown, no renamed column counts as the sink's.
            former::rename(then, rename, &unwritten).unwrap_or_default()
        };
        let written: Vec<_> = then
            .columns
            .iter()
            .map(|(name, _)| old_rename.get(name).unwrap_or(name))
            .collect();
        for (source, _) in now.columns.iter().chain(&then.columns) {
            // If a new `rename` names no existing column, the planner renames the one with the view's name.
            let is_renamable = then.column_type(source).is_some()
                && !table.writes(source)
                && old_rename.get(source) != rename.get(source);
            let Some(column) = found
                .column(rename.get(source).unwrap_or(source))
                .or_else(|| found.column(source).filter(|_| is_renamable))
            else {
                continue;
            };
            if written.contains(&&column.name) || mark::written_type(column).is_some() {
                continue;
            }
            let name = quoted(&column.name);
            let has_values = format!(
                "SELECT EXISTS (SELECT FROM {} WHERE num_nonnulls({name}) > 0)",
                table.sql
            );
            if self.run(Statement::new(has_values))?.rows == [[Value::Bool(true)]] {
                let message = format!(
                    "the column {name} of the table {} has values that may be yours, and the column \
                     {source:?} of the view would replace them. To keep them, rename your column, or \
                     choose another one with `rename` in [sink.tables.{:?}]. To give them up, run {}",
                    table.sql,
                    table.view,
                    mark::statement(&table.sql, column, &column.ty.sql())
                );
                return Err(Error::permanent("column-taken", message));
            }
        }
        Ok(())
    }

    fn check_other_writers(&self, table: &Table, view: &StoredView) -> Result {
        let others = self.other_writers(table)?;
        let Some(other) = others.iter().find(|other| other.view.object != view.object) else {
            return Ok(());
        };
        // `replace` allows replacing the other sink's rows, but not altering its table.
        if self.config.on_existing == OnExisting::Refuse || self.missing.is_some() {
            return Err(Error::permanent("table-taken", self.taken(table, other)));
        }
        let message = "replacing the rows of another sink, which must not run any more";
        let fields = [("table", &*table.sql), ("other_sink_id", &other.sink_id)];
        self.host.log(Level::Warn, message, &fields);
        Ok(())
    }

    /// Keeps the advice of an `error` of `open` from being applied to another sink's table. Only a write
    /// tells which objects this sink reads, so a new sink postpones the error until then.
    pub(crate) fn screen(&mut self, error: Error, stored: Option<&str>) -> Result {
        let Error::Permanent(failure) = &error else {
            return Err(error);
        };
        for table in &self.tables {
            if StoredView::find(stored, &table.view).is_some()
                || !failure.message.contains(&table.sql)
            {
                continue;
            }
            let Some(other) = self.other_writers(table)?.pop() else {
                continue;
            };
            let taken = self.taken(table, &other);
            if stored.is_some() {
                let message = format!(
                    "{taken}. Only if both sinks read the same object: {}",
                    failure.message
                );
                return Err(Error::permanent("table-taken", message));
            }
            let message = "the sink cannot start: another sink id writes its table";
            let fields = [("table", &*table.sql), ("other_sink_id", &other.sink_id)];
            self.host.log(Level::Warn, message, &fields);
            self.postponed = Some(error);
            return Ok(());
        }
        Err(error)
    }

    /// Finds the other checkpoints that cover a table. One without digests is taken to have no `name`.
    pub(crate) fn other_writers(&self, table: &Table) -> Result<Vec<OtherWriter>> {
        let mut others = Vec::new();
        for row in self.run(self.checkpoint.read_others())?.rows {
            let [Value::Text(sink_id), Value::Text(checkpoint)] = &row[..] else {
                continue;
            };
            for view in StoredView::all(Some(checkpoint)) {
                if former::had_table(&view, &table.name).unwrap_or(view.name == table.name) {
                    let sink_id = sink_id.clone();
                    others.push(OtherWriter { sink_id, view });
                }
            }
        }
        Ok(others)
    }

    fn taken(&self, table: &Table, other: &OtherWriter) -> String {
        let guess = if other.view.setting_digests.is_none() {
            " If that sink has a `name` for its table, start it once with this release."
        } else {
            ""
        };
        format!(
            "the sink {:?} writes {} to the table {}: set another `name` in [sink.tables.{:?}], or \
             another `schema` in [sink].{guess} If that sink is no longer used, run DELETE FROM {} \
             WHERE sink_id = {}",
            other.sink_id,
            other.view.object,
            table.sql,
            table.view,
            self.checkpoint.table,
            literal(&other.sink_id)
        )
    }
}
