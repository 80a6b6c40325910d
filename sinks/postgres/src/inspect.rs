//! Reports every problem of the tables at once.
//!
//! [`prepare`](crate::prepare) stops at the first error, and creates what is missing. The inspection repeats
//! its checks without either, and works with as little as the right to read the catalog.

use mz_sink_guest::postgres::{Postgres, Statement};
use mz_sink_guest::{Log, Result, Sink, StoredView};

use crate::catalog::Relation;
use crate::claim::Neighbors;
use crate::config::OnExisting;
use crate::finding::{self, Finding, Severity};
use crate::sink::{TableSink, new_tables};
use crate::table::Table;
use crate::{fit, foreign_keys, former, mark, prepare, staging};

/// The relation between a table and the stored checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// The sink has no checkpoint.
    FirstStart,
    /// The checkpoint lacks the view, so its snapshot creates or alters the table.
    Added,
    /// The view or its settings have changed, so its snapshot alters the table.
    Changing,
    Current,
    /// The role may not read the checkpoint.
    Unknown,
}

impl<H: Postgres + Log> TableSink<H> {
    /// Reports the warnings about tables that fit.
    pub(crate) fn report_warnings(&self) -> Result {
        for (table, found) in self.tables.iter().zip(&self.relations) {
            self.report(self.warnings(table, found)?);
        }
        self.report_temporary()
    }

    /// Reports the errors and warnings of all tables.
    pub(crate) fn inspect(&self) -> Result {
        let no_access = self.schema_finding(false)?;
        let checkpoints = self.look(&self.config.checkpoint_table)?;
        let unusable = checkpoints
            .as_ref()
            .map(|found| self.checkpoint_findings(found));
        let is_readable = no_access.is_none() && unusable.as_ref().is_some_and(Vec::is_empty);
        let stored = if is_readable {
            self.run(self.checkpoint.read())?.text().map(str::to_owned)
        } else {
            None
        };
        let former = StoredView::all(stored.as_deref());
        let neighbors = is_readable.then(|| self.neighbors()).transpose()?;

        let mut tables = new_tables(&self.config, &self.views)?;
        let look = |table: &Table| {
            Ok(self
                .look_with(&table.name, is_readable)?
                .unwrap_or_else(Relation::absent))
        };
        let mut relations = tables.iter().map(look).collect::<Result<Vec<_>>>()?;
        self.ignore_removed_cascades(&former, &mut relations)?;
        let must_create =
            checkpoints.is_none() || stored.is_none() && !relations.iter().all(Relation::exists);
        self.report(self.schema_finding(must_create)?);
        self.report(unusable.into_iter().flatten());

        let mut own = Vec::new();
        for at in script_order(&relations) {
            let (table, found, view) = (&mut tables[at], &relations[at], &self.views[at]);
            let coverage = match former.iter().find(|former| former.name == view.name) {
                None if checkpoints.is_some() && !is_readable => Coverage::Unknown,
                None if stored.is_none() => Coverage::FirstStart,
                None if !former.is_empty() => Coverage::Added,
                Some(former) if !former.is_current(view) || self.has_other_names(table, former) => {
                    Coverage::Changing
                }
                _ => Coverage::Current,
            };
            let is_own = !self.may_be_foreign(table, found, neighbors.as_ref(), coverage);
            own.push(is_own);
            if !found.exists() {
                self.report(self.inspect_absent(table, coverage)?);
            } else if is_own {
                let misfits = fit::check(table, view, found);
                let may_read = no_access.is_none() && found.missing_privileges.is_empty();
                self.inspect_table(table, found, misfits, coverage, may_read)?;
            }
        }
        // The fix for a foreign key alters its child, which may be any of the tables.
        if own.iter().all(|is_own| *is_own) {
            self.report(foreign_keys::check(
                &mut tables,
                &relations,
                self.config.on_violation,
            ));
        }
        self.report_temporary()
    }

    /// Reports the errors with which the next write would stop, and returns the first.
    pub(crate) fn diagnose_writes(&mut self) -> Result {
        let stored = self.checkpoint()?;
        let mut findings = self.check_new_tables(stored.as_deref())?;
        for at in 0..self.views.len() {
            findings.extend(Finding::of(self.check_next_write(at, stored.as_deref()))?);
        }
        findings
            .iter()
            .for_each(|finding| finding.report(&self.host));
        finding::first(findings)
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

    fn inspect_absent(&self, table: &Table, coverage: Coverage) -> Result<Option<Finding>> {
        Finding::of(match coverage {
            Coverage::Current => Err(prepare::gone(table)),
            Coverage::FirstStart => {
                (table.check_system_columns()).and_then(|()| self.check_configured_types(table))
            }
            Coverage::Added | Coverage::Changing | Coverage::Unknown => Ok(()),
        })
    }

    fn inspect_table(
        &self,
        table: &Table,
        found: &Relation,
        mut findings: Vec<Finding>,
        coverage: Coverage,
        may_read: bool,
    ) -> Result {
        let is_table = matches!(found.kind, 'r' | 'p');
        findings.extend(self.conversion_findings(table)?);
        findings.retain_mut(|finding| match (coverage, finding.severity) {
            (Coverage::Changing, _) | (Coverage::Added, Severity::MissingColumns) => false,
            // An added column alone would let the sink continue with NULL in it.
            (Coverage::Current | Coverage::Unknown, Severity::MissingColumns) => {
                finding.fix = None;
                // A new transform gets its columns with a snapshot.
                table.embedders.is_empty()
            }
            _ => true,
        });
        if !may_read || !is_table {
            self.report(findings);
            return Ok(());
        }
        for mut finding in findings {
            let is_blocked = finding
                .obstacle
                .take()
                .map(|query| self.holds(Statement::new(query)));
            let blocked = is_blocked.transpose()?.unwrap_or_default().then(|| {
                finding.fix = None;
                Finding::misfit(format!(
                    "the table {} has rows whose key ({}) is duplicated or NULL, so it cannot get the \
                     constraint yet; delete or correct those rows",
                    table.sql,
                    table.key_sql()
                ))
            });
            self.report([finding].into_iter().chain(blocked));
        }
        if matches!(coverage, Coverage::FirstStart | Coverage::Added)
            && table.on_existing == OnExisting::Refuse
            && self.holds(Statement::new(staging::has_rows(table)))?
        {
            self.report(Finding::of::<()>(Err(staging::not_empty(table)))?);
        }
        self.report(Finding::of(self.plan_soft_delete(table, found))?);
        self.report(self.warnings(table, found)?);
        Ok(())
    }

    fn warnings(&self, table: &Table, found: &Relation) -> Result<Vec<Finding>> {
        let mut warnings = fit::warnings(table, found);
        warnings.extend(self.blocking_constraints(table, found)?);
        Ok(warnings)
    }

    fn report_temporary(&self) -> Result {
        let finding = self.missing_temporary()?;
        self.report(finding.map(|finding| finding.with_severity(Severity::Warning)));
        Ok(())
    }

    fn report(&self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            finding.report(&self.host);
        }
    }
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
