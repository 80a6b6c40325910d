//! Follows changed and added views.
//!
//! `open` changes no table of a deployed sink, because the host may still refuse the change. A snapshot is
//! written for the table as it will be, and its transaction runs the DDL.

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Error, Info, Level, Result, Sink, StoredView};

use crate::catalog::{self, Relation};
use crate::ddl::Planner;
use crate::form::is_record;
use crate::null_key::{CONSTRAINT_PREFIX, NullKey};
use crate::schema_change::Ddl;
use crate::sink::{Host, TableSink, new_tables, of_repeatable};
use crate::table::Table;
use crate::work::Stop;
use crate::{json, mark, refusal};

const MODEL: &str = "mz_wasm_sink_model";

impl Table {
    /// Whether it is planned for one snapshot, and must not serve later batches.
    fn is_migrating(&self) -> bool {
        self.ddl.is_some() || !self.removed_columns.is_empty()
    }
}

impl<H: Host> TableSink<H> {
    /// Plans the DDL for the snapshots of a batch.
    pub(crate) fn plan_migration(&mut self, info: &Info, expected: Option<&str>) -> Result {
        if info.snapshot_of.is_empty() {
            return Ok(());
        }
        let stored = StoredView::all(expected);
        let mut tables = new_tables(&self.config, &self.views)?;
        for (view, null_key) in &self.null_keys {
            tables[*view].null_key = Some(null_key.clone());
        }
        let mut relations = self.relations.clone();
        for at in info.snapshot_of.iter().map(|view| *view as usize) {
            let table = &mut tables[at];
            let found = &self.relations[at];
            let former = stored.iter().find(|former| former.name == table.view);
            if self.missing.is_some()
                || self.may_differ(at, table, former, found, info.committed.is_some())
            {
                table.ddl = self.plan_table(at, table, former, found, &mut relations[at])?;
            }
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
        if tables.iter().any(Table::is_migrating) {
            self.adopt(tables, relations, &[])?;
        }
        Ok(())
    }

    /// Whether a table that has all columns may still need DDL. Most snapshots change nothing, and must not
    /// need the privilege for a temporary table.
    pub(crate) fn may_differ(
        &self,
        at: usize,
        table: &Table,
        former: Option<&StoredView>,
        found: &Relation,
        has_commits: bool,
    ) -> bool {
        let view = &self.views[at];
        let has_changed = former.cloned().is_some_and(|mut former| {
            former.needs_snapshot = false;
            !former.is_current(view)
        });
        let mut columns = view.columns.iter().zip(&table.columns);
        let switches_records = columns.any(|(source, column)| {
            let old = found.column(&column.name);
            let types = old.map(|old| (&*old.full_type, &*column.sql_type));
            is_record(&source.ty) && matches!(types, Some(("text", "jsonb") | ("jsonb", "text")))
        });
        let has_types = !self.config.table(&view.name).types.is_empty()
            || !table.embedders.is_empty()
            || switches_records;
        let mut written = found.columns.iter().filter(|old| table.writes(&old.name));
        let reuses_kept = written.any(|column| mark::written_type(column).is_some());
        let has_abandoned = found.columns.iter().any(mark::is_abandoned);
        has_changed || has_types && has_commits || reuses_kept || has_abandoned
    }

    /// Plans the DDL for the view `at`, and applies it to `relation`, which is a copy of the catalog entry
    /// `found`. Both `check` and a snapshot use this plan.
    pub(crate) fn plan_table(
        &self,
        at: usize,
        table: &mut Table,
        former: Option<&StoredView>,
        found: &Relation,
        relation: &mut Relation,
    ) -> Result<Option<Ddl>> {
        // A key that holds NULL still does when it gains columns.
        if let Some((name, old)) = &found.primary_key
            && name.starts_with(CONSTRAINT_PREFIX)
            && old.len() < table.key.len()
            && old.iter().all(|name| table.has_in_key(name))
        {
            table.null_key = Some(NullKey::Planned(name.clone()));
        }
        let view = &self.views[at];
        let planner = Planner {
            config: &self.config,
            settings: self.config.table(&view.name),
            view,
            table,
            former,
            model: self.model(table)?,
            found,
            relation,
            holds: &|query| self.holds(Statement::new(query)),
            statements: Vec::new(),
        };
        let (ddl, removed_columns) = planner.plan()?;
        table.removed_columns = removed_columns;
        Ok(ddl)
    }

    /// Alters the table of a view in a transaction of its own, so that its readers do not wait for a
    /// batch. The change must not depend on that batch. The caller begins its write again, because the
    /// table is left alone if it has drifted.
    pub(crate) fn alter_before_write(
        &mut self,
        view: usize,
        statements: Vec<String>,
        expected: Option<&str>,
    ) -> Result {
        let ddl = Ddl::new(&self.config, &self.tables[view].sql, statements);
        let mut work = self.begin_with(self.checkpoint.lock(expected))?;
        self.has_altered = true;
        let outcome = work.alter(&ddl).and_then(move |()| work.commit());
        match outcome {
            Err(Stop::Conflict) => Err(Error::Conflict(self.checkpoint()?)),
            Err(Stop::Refused(refused)) => Err(refusal::error(refused)),
            Err(Stop::Error(error) | Stop::Row(error, _)) => Err(error),
            Err(Stop::Drifted) if !self.is_migrating() && self.missing.is_none() => {
                self.reload(expected)
            }
            Ok(()) | Err(Stop::Drifted | Stop::NullKey(_) | Stop::Withheld) => Ok(()),
        }
    }

    /// Whether the tables may differ from the catalog, because they have DDL that may or may not
    /// have run.
    pub(crate) fn is_migrating(&self) -> bool {
        self.tables.iter().any(Table::is_migrating)
    }

    /// How the catalog would describe a new table. Only the server can resolve configured types.
    fn model(&self, table: &Table) -> Result<Relation> {
        self.check_creatable(table)?;
        let look = || {
            let transaction = self.host.begin(&self.config.connection)?;
            let create = format!("CREATE TEMPORARY TABLE {MODEL} {}", table.definition());
            let schema = "SELECT pg_my_temp_schema()::regnamespace::text";
            let statements = ["SET LOCAL jit = off", &create, schema].map(Statement::new);
            let mut outcomes = transaction.run_all(statements.into())?;
            let schema = outcomes.pop().unwrap_or_default();
            let outcome =
                transaction.run(catalog::look(schema.text().unwrap_or_default(), MODEL))?;
            transaction.rollback()?;
            Ok(outcome)
        };
        json::parse(&look().map_err(of_repeatable)?)
    }
}
