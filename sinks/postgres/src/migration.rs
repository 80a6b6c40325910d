//! Follows changed, added and removed views.
//!
//! `open` changes no table of a deployed sink, because the host may still refuse the change. A snapshot is
//! written for the table as it will be, and its transaction runs the DDL.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::postgres::{Postgres, Statement, Transaction};
use mz_sink_guest::{Error, Info, Level, Log, Result, StoredView};

use crate::catalog::{self, Relation};
use crate::config::TABLE_NAME;
use crate::ddl::{Ddl, Planner};
use crate::names::{qualified, quoted};
use crate::sink::{TableSink, new_tables, of_repeatable};
use crate::table::Table;

const MODEL: &str = "mz_wasm_sink_model";

/// How much of a name fits before the suffix of a removed table, in bytes.
const MAX_STEM: usize = 30;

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
            let settings = self
                .config
                .tables
                .get(&view.name)
                .cloned()
                .unwrap_or_default();
            let mut former = stored
                .iter()
                .find(|former| former.name == view.name)
                .cloned();
            // Most snapshots change nothing, and must not need the privilege for a temporary table.
            let has_changed = former.as_mut().is_some_and(|former| {
                former.needs_snapshot = false;
                !former.is_current(view)
            });
            let has_types = info.committed.is_some() && !settings.types.is_empty();
            if !has_changed && !has_types && self.missing.is_none() {
                continue;
            }
            let planner = Planner {
                config: &self.config,
                settings,
                view,
                table,
                former: former.as_ref(),
                model: self.model(table)?,
                relation: &mut relations[at],
                statements: Vec::new(),
            };
            tables[at].ddl = planner.plan();
            if let Some(ddl) = &tables[at].ddl {
                let message = "changing a table together with its snapshot";
                self.host
                    .log(Level::Info, message, &[("ddl", &ddl.statements.join("; "))]);
            }
        }
        if tables.iter().any(|table| table.ddl.is_some()) {
            self.adopt(tables, relations, &[])?;
        }
        Ok(())
    }

    /// Whether the tables are not those in the catalog: they await DDL, or it may have run.
    pub(crate) fn is_migrating(&self) -> bool {
        self.tables.iter().any(|table| table.ddl.is_some())
    }

    /// How the catalog would describe a new table. Only the server can resolve configured types.
    fn model(&self, table: &Table) -> Result<Relation> {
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

    /// The part of a name by which `retire` finds the tables of this sink's removed views.
    pub(crate) fn removed_tag(&self) -> String {
        let owner = digest(&format!(
            "{}\0{}",
            self.config.checkpoint_table, self.checkpoint.sink_id
        ));
        format!("_removed_{}_", &owner[..8])
    }

    /// Renames the tables of removed views, so that readers get an error instead of frozen rows.
    pub(crate) fn plan_removals(
        &self,
        info: &Info,
        expected: Option<&str>,
        next: &str,
    ) -> Option<Ddl> {
        // Views are removed by the empty write that takes an epoch.
        if info.upper > info.lower {
            return None;
        }
        let mut statements = Vec::new();
        for view in StoredView::removed(expected, next) {
            let configured = self
                .config
                .tables
                .get(&view.name)
                .and_then(|table| table.name.as_ref());
            // A guess could hit a table of the application.
            let default = (view.had_setting(TABLE_NAME) == Some(false)).then_some(&view.name);
            let Some(name) = default.or(configured) else {
                let message = "a view was removed, and the name of its table is not known: drop the table, \
                               because its rows are no longer updated";
                self.host.log(Level::Warn, message, &[("view", &view.name)]);
                continue;
            };
            if self.tables.iter().any(|table| table.name == *name) {
                continue;
            }
            let from = qualified(&self.config.schema, name);
            let stem = &name[..name.floor_char_boundary(MAX_STEM)];
            let to = quoted(&format!(
                "{stem}{}{}_{}",
                self.removed_tag(),
                info.epoch,
                statements.len() + 1
            ));
            let message = "a view was removed: renaming its table, which you can drop";
            self.host
                .log(Level::Warn, message, &[("table", &from), ("to", &to)]);
            statements.push(format!("ALTER TABLE IF EXISTS {from} RENAME TO {to}"));
        }
        (!statements.is_empty()).then_some(Ddl {
            statements,
            lock: None,
            lock_timeout_ms: self.config.lock_timeout_ms,
        })
    }
}
