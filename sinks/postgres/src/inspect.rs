//! Reports every problem of the tables at once.
//!
//! [`prepare`](crate::prepare) stops at the first error, and creates what is missing. The inspection repeats
//! its checks without either, and works with as little as the right to read the catalog.

use mz_sink_guest::postgres::Statement;
use mz_sink_guest::{Error, Result, Sink, StoredView};

use crate::catalog::Relation;
use crate::claim::Neighbors;
use crate::config::OnExisting;
use crate::finding::{self, Finding, Severity};
use crate::sink::{Host, TableSink, new_tables};
use crate::table::Table;
use crate::{fit, foreign_keys, former, mark, prepare, removed_columns, snapshot};

/// The relation between a table and the stored checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// The sink has no checkpoint.
    FirstStart,
    /// The checkpoint lacks the view, so its snapshot creates or alters the table.
    Added,
    /// The view or its settings have changed, so its snapshot alters the table.
    Changing,
    /// The table must fit as it is, or as it is planned.
    Current,
    /// The role may not read the checkpoint.
    Unknown,
}

impl<H: Host> TableSink<H> {
    /// Reports the warnings about tables that fit.
    pub(crate) fn report_warnings(&self) -> Result {
        for (table, found) in self.tables.iter().zip(&self.relations) {
            self.report(&self.warnings(table, found)?);
        }
        self.report(&self.missing_temporary()?);
        Ok(())
    }

    /// Reports the errors and warnings of all tables. An inspection that fails only leaves findings out.
    pub(crate) fn report_findings(&self, plans: bool) {
        let mut findings = Vec::new();
        let _ = self.inspect(plans, &mut findings);
        self.report(&findings);
    }

    /// Collects the errors and warnings of all tables. With `plans`, which can read whole tables, each is
    /// judged in the shape that a run gives it.
    fn inspect(&self, plans: bool, findings: &mut Vec<Finding>) -> Result {
        let no_access = self.schema_finding(false)?;
        let checkpoints = self.look(&self.config.checkpoint_table)?;
        let unusable = checkpoints
            .as_ref()
            .map(|found| self.checkpoint_findings(found));
        let is_readable = no_access.is_none() && unusable.as_ref().is_some_and(Vec::is_empty);
        let stored = is_readable.then(|| self.read_checkpoint());
        let stored = stored.transpose()?.flatten();
        let former = StoredView::all(stored.as_deref());
        let neighbors = is_readable.then(|| self.neighbors()).transpose()?;

        let mut tables = new_tables(&self.config, &self.views)?;
        let look = |table: &Table| {
            let found = self.look_with(&table.name, is_readable)?;
            Ok(found.unwrap_or_else(Relation::absent))
        };
        let mut relations = tables.iter().map(look).collect::<Result<Vec<_>>>()?;
        self.ignore_removed_cascades(&former, &mut relations)?;
        let must_create =
            checkpoints.is_none() || stored.is_none() && !relations.iter().all(Relation::exists);
        findings.extend(self.schema_finding(must_create)?);
        findings.extend(unusable.into_iter().flatten());

        let mut owns_all = true;
        for at in script_order(&relations) {
            let table = &mut tables[at];
            let found = &mut relations[at];
            let view = &self.views[at];
            let stored_view = former.iter().find(|former| former.name == view.name);
            let mut coverage = match stored_view {
                None if checkpoints.is_some() && !is_readable => Coverage::Unknown,
                None if stored.is_none() => Coverage::FirstStart,
                None if !former.is_empty() => Coverage::Added,
                Some(former) if !former.is_current(view) || self.has_other_names(table, former) => {
                    Coverage::Changing
                }
                _ => Coverage::Current,
            };
            let is_own = !self.may_be_foreign(table, found, neighbors.as_ref(), coverage);
            owns_all &= is_own;
            if !found.exists() {
                findings.extend(Finding::of(match coverage {
                    Coverage::Current => Err(prepare::gone(table)),
                    Coverage::FirstStart => self.check_creatable(table),
                    Coverage::Added | Coverage::Changing | Coverage::Unknown => Ok(()),
                })?);
                if no_access.is_none() {
                    self.report_null_keys(table, view, found)?;
                }
            } else if is_own {
                let is_table = matches!(found.kind, 'r' | 'p');
                let may_read =
                    is_table && no_access.is_none() && found.missing_privileges.is_empty();
                if is_table && plans {
                    self.plan(at, table, stored_view, found, &mut coverage, findings)?;
                }
                let misfits = fit::check(table, view, found);
                self.inspect_table(table, found, misfits, coverage, may_read, findings)?;
                // A snapshot replaces the constraint of a view that has another key now.
                if is_table && may_read && stored_view.is_none_or(|former| former.has_key_of(view))
                {
                    self.report_null_keys(table, view, found)?;
                }
            }
        }
        // The fix for a foreign key alters its child, which may be any of the tables.
        if owns_all {
            findings.extend(foreign_keys::check(&mut tables, &relations));
        }
        findings.extend(self.missing_temporary()?);
        Ok(())
    }

    /// Adds the statements with which a run alters a table to `findings`, and applies them to `shape`.
    fn plan(
        &self,
        at: usize,
        table: &mut Table,
        former: Option<&StoredView>,
        shape: &mut Relation,
        coverage: &mut Coverage,
        findings: &mut Vec<Finding>,
    ) -> Result {
        let found = shape.clone();
        match self.plan_soft_delete(table, &found) {
            Ok(statements) => findings.extend(planned(table, &found, &statements, true)),
            Err(error) => findings.extend(self.unplanned(table, &found, error)?),
        }
        let mut columns = table.columns.iter();
        let lacks_columns = columns.any(|column| found.column(&column.name).is_none());
        if !matches!(coverage, Coverage::Added | Coverage::Changing)
            || !lacks_columns && !self.may_differ(at, table, former, &found, true)
        {
            return Ok(());
        }
        match self.plan_table(at, table, former, &found, shape) {
            Ok(ddl) => {
                // The host may omit new columns of a view instead.
                let is_due = former.is_none_or(|former| {
                    former.needs_snapshot || former.columns.len() >= self.views[at].columns.len()
                });
                findings
                    .extend(ddl.and_then(|ddl| planned(table, &found, &ddl.statements, is_due)));
                findings.extend(removed_columns::finding(&self.config, table));
                if *coverage == Coverage::Changing {
                    *coverage = Coverage::Current;
                }
            }
            Err(error) => {
                findings.extend(self.unplanned(table, &found, error)?);
                *shape = found;
            }
        }
        Ok(())
    }

    /// The finding for an `error` of the plan. A missing grant has a finding of its own.
    fn unplanned(&self, table: &Table, found: &Relation, error: Error) -> Result<Option<Finding>> {
        let lacks_grant =
            !found.missing_privileges.is_empty() || self.schema_finding(false)?.is_some();
        if lacks_grant
            && matches!(&error, Error::Permanent(failure) if failure.code == "missing-privilege")
        {
            return Ok(Some(
                Finding::warning(format!(
                    "the changes of the table {} depend on its rows",
                    table.sql
                ))
                .advise("repeat `check` once the role may read them"),
            ));
        }
        Finding::of::<()>(Err(self.with_grant(error)))
    }

    /// Reports the errors with which the next write would stop, and returns the first.
    pub(crate) fn diagnose_writes(&mut self) -> Result {
        let stored = self.checkpoint()?;
        let mut findings = self.check_new_tables(stored.as_deref())?;
        for at in 0..self.views.len() {
            findings.extend(Finding::of(self.check_archive_key(at))?);
            if self.recreated.contains(&at) && self.is_current(at, stored.as_deref()) {
                findings.push(self.needs_snapshot(at));
            }
        }
        let inspected = self.inspect(true, &mut findings);
        self.report(&findings);
        findings.retain(|finding| finding.severity == Severity::Error);
        finding::first(findings).and(inspected)
    }

    /// Whether `name` or `rename` has changed since a view was written.
    fn has_other_names(&self, table: &Table, stored: &StoredView) -> bool {
        let mut rename = self.config.table(&table.view).rename;
        rename.retain(|column, _| stored.column_type(column).is_some());
        former::had_table(stored, &table.name) == Some(false)
            || former::rename(stored, &rename, &[]) != Some(rename)
    }

    /// Whether another sink may write a table. No advice must lead the user to alter such a table.
    fn may_be_foreign(
        &self,
        table: &Table,
        found: &Relation,
        neighbors: Option<&Neighbors>,
        coverage: Coverage,
    ) -> bool {
        let own = &self.checkpoint.identity;
        let has_rivals =
            neighbors.is_some_and(|all| !all.rivals(own, &table.name, found).is_empty());
        // The mark of a retired sink stays, and does not keep a new sink of the same tenant away.
        let is_new =
            matches!(coverage, Coverage::FirstStart | Coverage::Added) && neighbors.is_some();
        let is_taken =
            |owner: &str| owner != own && (!is_new || self.check_tenant(table, owner).is_err());
        has_rivals || mark::owner(found).is_some_and(is_taken)
    }

    fn inspect_table(
        &self,
        table: &Table,
        found: &Relation,
        mut misfits: Vec<Finding>,
        coverage: Coverage,
        may_read: bool,
        findings: &mut Vec<Finding>,
    ) -> Result {
        misfits.extend(self.conversion_findings(table)?);
        misfits.retain_mut(|finding| match (coverage, finding.severity) {
            (Coverage::Changing, _) | (Coverage::Added, Severity::MissingColumns) => false,
            // An added column alone would let the sink continue with NULL in it.
            (Coverage::Current | Coverage::Unknown, Severity::MissingColumns) => {
                finding.fix = None;
                // A new transform gets its columns with a snapshot.
                table.embedders.is_empty()
            }
            _ => true,
        });
        for mut finding in misfits {
            // The query fails if the key's columns are only planned, and then they have no values.
            let obstacle = finding.obstacle.take();
            if may_read
                && obstacle.is_some_and(|query| self.holds(Statement::new(query)) == Ok(true))
            {
                finding.fix = None;
                findings.push(finding);
                finding = Finding::misfit(format!(
                    "the table {} has rows whose key ({}) is duplicated or NULL, so it cannot get \
                     the constraint yet",
                    table.sql,
                    table.key_sql()
                ))
                .advise("correct those rows, or move them to another table");
            }
            findings.push(finding);
        }
        if coverage == Coverage::Changing {
            return Ok(());
        }
        if may_read
            && matches!(coverage, Coverage::FirstStart | Coverage::Added)
            && table.on_existing == OnExisting::Refuse
            && self.has_rows(table)?
        {
            findings.extend(Finding::of::<()>(Err(snapshot::not_empty_error(table)))?);
        }
        if matches!(found.kind, 'r' | 'p') {
            findings.extend(self.warnings(table, found)?);
        }
        Ok(())
    }

    fn warnings(&self, table: &Table, found: &Relation) -> Result<Vec<Finding>> {
        let mut warnings = fit::warnings(table, found);
        warnings.extend(self.blocking_constraints(table, found)?);
        warnings.extend(table.cascading_purge(found));
        Ok(warnings)
    }

    fn report<'a>(&self, findings: impl IntoIterator<Item = &'a Finding>) {
        findings
            .into_iter()
            .for_each(|finding| finding.report(&self.host));
    }
}

/// The finding for the `statements` that a run executes for a table. If they are `due` and the role may not
/// execute them, it is an error.
fn planned(
    table: &Table,
    found: &Relation,
    statements: &[String],
    is_due: bool,
) -> Option<Finding> {
    let name = &table.sql;
    let sql = statements.join("; ");
    if statements.is_empty() {
        return None;
    } else if found.is_owned {
        let message = format!("a run alters the table {name}; it will run {sql}");
        return Some(Finding::warning(message));
    }
    let problem = format!(
        "the role {:?} does not own the table {name}, which has to be altered",
        found.role
    );
    let mut finding = Finding::error("ddl-refused", problem).fixed_by(sql);
    let add = format!("ALTER TABLE {name} ADD COLUMN ");
    let keeps_values = |sql: &String| {
        sql.starts_with(&add) || sql.starts_with("COMMENT ") || sql.ends_with(" DROP NOT NULL")
    };
    finding
        .fix
        .take_if(|_| !statements.iter().all(keeps_values));
    if !is_due {
        finding.severity = Severity::Warning;
    }
    Some(finding)
}

/// The indexes of the tables in the order of their fixes. `SET LOGGED` fails for a table that still refers to
/// an unlogged one.
fn script_order(relations: &[Relation]) -> Vec<usize> {
    let mut left = Vec::from_iter(0..relations.len());
    let mut order = Vec::new();
    while !left.is_empty() {
        let must_wait = |child: usize| {
            left.iter().any(|parent| {
                let mut keys = relations[*parent].references.iter();
                *parent != child
                    && relations[*parent].is_unlogged
                    && keys.any(|key| key.from == relations[child].oid)
            })
        };
        let next = left.iter().position(|at| !must_wait(*at));
        order.push(left.remove(next.unwrap_or_default()));
    }
    order
}
