//! Removes the tables that the sink has created and still owns, when it ends for good.

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Error, Retire, StoredView};

use crate::catalog::Relation;
use crate::history::holes::Holes;
use crate::names::qualified;
use crate::sink::{Host, TableSink};
use crate::{json, mark};

/// An existing table of a current or removed view.
struct Candidate {
    name: String,
    sql: String,
    comment: Option<String>,
    /// Why it is not dropped.
    kept: Option<&'static str>,
}

impl<H: Host> Retire for TableSink<H> {
    fn belongings(&mut self) -> Result<Vec<String>, Error> {
        let mut belongings = Vec::new();
        for Candidate { sql, kept, .. } in self.candidates()? {
            if let Some(reason) = kept {
                let message = format!("the table {sql} is kept: {reason}");
                self.warn(&message, &[]);
            } else {
                belongings.push(format!("table {sql}"));
            }
        }
        Ok(belongings)
    }

    /// Removes everything in one transaction.
    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error> {
        let mut tables = self.candidates()?;
        tables.retain(|table| !keep_data && table.kept.is_none());
        let transaction = self.host.begin(&self.config.connection)?;
        let removed = transaction.run(self.checkpoint.remove(expected))?;
        if removed.rows.is_empty() {
            transaction.rollback()?;
            return Err(Error::Conflict(mz_sink_guest::Sink::checkpoint(self)?));
        }
        if let Some(clear) = self.clear_staging(true) {
            transaction.run(clear)?;
        }
        for view in &self.recreated {
            transaction.run(self.checkpoint.unmark(&self.tables[*view].name))?;
        }
        for table in &tables {
            transaction.run(Statement::new(format!("LOCK TABLE {}", table.sql)))?;
            let comment = Statement::new("SELECT obj_description(to_regclass($1), 'pg_class')");
            let comment = transaction.run(comment.param(table.sql.as_str()))?;
            if comment.text() != table.comment.as_deref() {
                transaction.rollback()?;
                let message = format!("the owner of the table {} may have changed", table.sql);
                return Err(Error::retryable("changing", message));
            }
            let remove = self.checkpoint.remove_soft_deletes(&table.name);
            transaction.run(Statement::new(remove))?;
        }
        // The dead letters go with the sink, so nothing can fill a hole any more.
        for table in self.tables.iter().filter(|table| table.history.is_some()) {
            transaction.run(Holes::new(&self.config, &table.name).remove_all())?;
        }
        if !tables.is_empty() {
            // All at once, because they can refer to each other.
            let names: Vec<_> = tables.iter().map(|table| table.sql.as_str()).collect();
            transaction.run(Statement::new(format!("DROP TABLE {}", names.join(", "))))?;
        }
        Ok(transaction.commit()?)
    }
}

impl<H: Host> TableSink<H> {
    fn candidates(&self) -> Result<Vec<Candidate>, Error> {
        let schema = self.config.schema.as_str();
        let sql = "SELECT json_agg(tablename)::text FROM pg_catalog.pg_tables \
                   WHERE schemaname = $1::text AND tablename ~ ($2::text || '[0-9]+_[0-9]+$')";
        let outcome = self.run(Statement::new(sql).param(schema).param(self.removed_tag()))?;
        let removed: Vec<String> = json::parse(&outcome)?;
        let stored = self.run(self.checkpoint.read())?;
        let current = self.tables.iter().map(|table| (&table.name, Some(table)));
        let mut candidates = Vec::new();
        for (name, table) in current.chain(removed.iter().map(|name| (name, None))) {
            let Some(found) = self.look(name)? else {
                continue;
            };
            // The columns of a removed table were checked when it was renamed.
            let has_user_columns = table.is_some_and(|table| {
                let view = StoredView::find(stored.text(), &table.view);
                self.user_columns(view.as_ref(), &found)
                    .any(|column| !table.writes(column))
            });
            candidates.push(Candidate {
                name: name.clone(),
                sql: qualified(schema, name),
                kept: self.reason_to_keep(name, &found, has_user_columns)?,
                comment: found.comment,
            });
        }
        for view in StoredView::all(stored.text()) {
            // Without the view's settings, the sink cannot tell its own columns from the user's.
            if let Some(name) = self.removed_table(&view)
                && self.tables.iter().all(|table| table.name != *name)
                && self.look(name)?.is_some()
            {
                candidates.push(Candidate {
                    name: name.clone(),
                    sql: qualified(schema, name),
                    comment: None,
                    kept: Some("its view is no longer configured. Drop it yourself if you no longer need it"),
                });
            }
        }
        Ok(candidates)
    }

    fn has_versions(&self, name: &str, found: &Relation) -> Result<bool, Error> {
        let table = qualified(&self.config.schema, name);
        let has_rows = Statement::new(format!("SELECT EXISTS (SELECT FROM {table})"));
        Ok(found.history().is_some() && self.holds(has_rows)?)
    }

    fn reason_to_keep(
        &self,
        name: &str,
        found: &Relation,
        has_user_columns: bool,
    ) -> Result<Option<&'static str>, Error> {
        Ok(match mark::creator(found) {
            _ if self.is_foreign(name, found)? => Some("it belongs to another sink"),
            None => Some(
                "nothing records that this sink created it, so it is yours or from an older release. \
                 Drop it yourself if you no longer need it",
            ),
            Some(creator) if creator != self.checkpoint.identity => {
                Some("another sink created it. Drop it yourself if you no longer need it")
            }
            Some(_) if self.has_marked_rows(&qualified(&self.config.schema, name), found)? => Some(
                "it has rows that are marked as deleted, and they exist nowhere else. Drop it yourself \
                 if you no longer need them",
            ),
            Some(_) if self.has_versions(name, found)? => Some(
                "it is a history, whose versions exist nowhere else. Drop it yourself if you no longer \
                 need them",
            ),
            Some(_) if has_user_columns => Some("it has columns that are not the sink's"),
            Some(_) if !found.is_owned => Some("the connection's role does not own it"),
            Some(_) => None,
        })
    }
}
