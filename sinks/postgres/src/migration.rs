//! Follows changed and added views.
//!
//! `open` changes no table of a deployed sink, because the host may still refuse the change. A snapshot is
//! written for the table as it will be, and its transaction runs the DDL.

use mz_sink_guest::postgres::{Postgres, Statement, Transaction};
use mz_sink_guest::{Error, Info, Level, Log, Result, StoredView};

use crate::catalog::{self, Relation};
use crate::ddl::Planner;
use crate::form::is_record;
use crate::mark;
use crate::sink::{TableSink, new_tables, of_repeatable};
use crate::table::Table;

const MODEL: &str = "mz_wasm_sink_model";

impl<H: Postgres + Log> TableSink<H> {
    /// Plans the DDL for the snapshots of a batch.
    pub(crate) fn plan_migration(&mut self, info: &Info, expected: Option<&str>) -> Result {
        if info.snapshot_of.is_empty() {
            return Ok(());
        }
        let stored = StoredView::all(expected);
        let mut tables = new_tables(&self.config, &self.views)?;
        let mut relations = self.relations.clone();
        for at in info.snapshot_of.iter().map(|view| *view as usize) {
            let (view, table) = (&self.views[at], &tables[at]);
            let settings = self.config.table(&view.name);
            let mut former = stored
                .iter()
                .find(|former| former.name == view.name)
                .cloned();
            // Most snapshots change nothing, and must not need the privilege for a temporary table.
            let has_changed = former.as_mut().is_some_and(|former| {
                former.needs_snapshot = false;
                !former.is_current(view)
            });
            let switches_records =
                view.columns
                    .iter()
                    .zip(&table.columns)
                    .any(|(source, column)| {
                        is_record(&source.ty)
                            && relations[at].column(&column.name).is_some_and(|old| {
                                matches!(
                                    (&*old.full_type, &*column.sql_type),
                                    ("text", "jsonb") | ("jsonb", "text")
                                )
                            })
                    });
            let has_types =
                !settings.types.is_empty() || !table.embedders.is_empty() || switches_records;
            let has_types = has_types && info.committed.is_some();
            let mut columns = relations[at].columns.iter();
            let reuses_kept = columns
                .any(|column| table.writes(&column.name) && mark::written_type(column).is_some());
            if !has_changed && !has_types && !reuses_kept && self.missing.is_none() {
                continue;
            }
            let planner = Planner {
                config: &self.config,
                settings,
                view,
                table,
                former: former.as_ref(),
                model: self.model(table)?,
                found: &self.relations[at],
                relation: &mut relations[at],
                holds: &|query| self.holds(Statement::new(query)),
                statements: Vec::new(),
            };
            tables[at].ddl = planner.plan()?;
            let table = &mut tables[at];
            if let Some(ddl) = &mut table.ddl {
                if !self.relations[at].exists() {
                    let identity = &self.checkpoint.identity;
                    ddl.statements
                        .push(mark::set_creator(&table.sql, identity, true));
                }
                let message = "altering a table in the transaction of its snapshot";
                self.host
                    .log(Level::Info, message, &[("ddl", &ddl.statements.join("; "))]);
            }
        }
        if tables.iter().any(|table| table.ddl.is_some()) {
            self.adopt(tables, relations, &[])?;
        }
        Ok(())
    }

    /// Whether the tables may differ from the catalog, because they have DDL that may or may not
    /// have run.
    pub(crate) fn is_migrating(&self) -> bool {
        self.tables.iter().any(|table| table.ddl.is_some())
    }

    /// How the catalog would describe a new table. Only the server can resolve configured types.
    fn model(&self, table: &Table) -> Result<Relation> {
        table.check_system_columns()?;
        self.check_configured_types(table)?;
        let look = || {
            let transaction = self.host.begin(&self.config.connection)?;
            let mut outcomes = transaction.run_all(vec![
                Statement::new("SET LOCAL jit = off"),
                Statement::new(format!(
                    "CREATE TEMPORARY TABLE {MODEL} {}",
                    table.definition()
                )),
                Statement::new("SELECT pg_my_temp_schema()::regnamespace::text"),
            ])?;
            let schema = outcomes.pop().unwrap_or_default();
            let outcome =
                transaction.run(catalog::look(schema.text().unwrap_or_default(), MODEL))?;
            transaction.rollback()?;
            Ok(outcome)
        };
        catalog::found(&look().map_err(of_repeatable)?)?.ok_or_else(|| {
            Error::retryable("no-answer", "the catalog does not list a temporary table")
        })
    }
}
