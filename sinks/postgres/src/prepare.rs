//! Finds, creates and checks the tables before the sink writes to them.

use mz_sink_guest::postgres::{PostgresError, Statement, Transaction, Value};
use mz_sink_guest::{Error, Result, Sink, StoredView};

use crate::catalog::{self, Relation};
use crate::config::OnExisting;
use crate::conversion::{self, Conversion};
use crate::finding::{self, Finding, Severity};
use crate::history::holes;
use crate::sink::{Host, TableSink, new_tables, of_repeatable};
use crate::table::{self, Table};
use crate::{fit, foreign_keys, json, mark, names, refusal, snapshot};

/// Two workers that start at the same time may both create a table. Then the server refuses one of
/// them with one of these codes.
const CREATED_MEANWHILE: [&str; 3] = ["23505", "42P07", "42710"];

impl<H: Host> TableSink<H> {
    /// Creates or checks all tables. Returns the stored checkpoint.
    pub(crate) fn prepare(&mut self, tables: Vec<Table>) -> Result<Option<String>> {
        self.check_server()?;
        let mut checkpoints = self.look(&self.config.checkpoint_table)?;
        if checkpoints.is_none() {
            self.create(&[self.checkpoint.create()])?;
            checkpoints = self.look(&self.config.checkpoint_table)?;
        }
        let checkpoints = checkpoints.unwrap_or_else(Relation::absent);
        finding::first(self.checkpoint_findings(&checkpoints))?;
        self.checkpoint.has_occupancy = checkpoints.column("recorded_at").is_some();
        if tables.iter().any(|table| table.history.is_some()) {
            self.prepare_holes()?;
        }
        let stored = self.checkpoint()?;
        let former = StoredView::all(stored.as_deref());
        match table::check_settings(&self.config, &self.views) {
            // Without views, the host only reads the checkpoint.
            Err(_) if !former.is_empty() && self.views.is_empty() => {}
            Err(error) if !former.is_empty() => self.warn(&error.to_string(), &[]),
            checked => checked?,
        }
        let mut relations = Vec::new();
        for table in &tables {
            if former.is_empty() {
                relations.push(self.find_or_create(table, stored.is_some())?);
                continue;
            }
            // The table is created with its snapshot.
            relations.push(self.look(&table.name)?.unwrap_or_else(Relation::absent));
        }
        self.ignore_removed_cascades(&former, &mut relations)?;
        self.postponed = None;
        if let Err(error) = self.check_tables(tables, relations.clone(), stored.as_deref()) {
            self.tables = new_tables(&self.config, &self.views)?;
            self.relations = relations;
            // Every write checks these tables again.
            self.missing = Some(error.clone());
            // A successor may have altered the table, and its predecessor must still be able to retire.
            match self.displaced(&self.relations, stored.as_deref()) {
                Some(displaced) => self.missing = Some(displaced),
                None => self.screen(error, stored.as_deref())?,
            }
        }
        self.find_recreated()?;
        self.last_commit = None;
        Ok(stored)
    }

    /// Creates or checks the table of the [holes] in histories.
    fn prepare_holes(&self) -> Result {
        let name = holes::table_name(&self.config);
        let remedy = "set another `checkpoint_table` in [sink]";
        names::check("the table for rejected versions", &name, remedy)?;
        let Some(found) = self.look(&name)? else {
            return self.create(&[holes::create(&self.config)]);
        };
        let sql = names::qualified(&self.config.schema, &name);
        finding::first(fit::check_relation(&sql, &found, remedy))
    }

    pub(crate) fn checkpoint_findings(&self, found: &Relation) -> Vec<Finding> {
        let remedy = "set another `checkpoint_table` in [sink]";
        fit::check_relation(&self.checkpoint.table, found, remedy)
    }

    fn check_tables(
        &mut self,
        tables: Vec<Table>,
        relations: Vec<Relation>,
        stored: Option<&str>,
    ) -> Result {
        let former = StoredView::all(stored);
        for (table, found) in tables.iter().zip(&relations) {
            let is_added = !former.is_empty() && former.iter().all(|view| view.name != table.view);
            if is_added && found.exists() {
                self.check_existing(table, stored)?;
            }
        }
        self.adopt(tables, relations, &former)?;
        if stored.is_none() {
            self.missing.take().map_or(Ok(()), Err)?;
            self.tables
                .iter()
                .try_for_each(|table| self.check_existing(table, None))?;
        }
        Ok(())
    }

    /// Checks each table against its relation, and makes these the tables that the sink writes. A
    /// table whose view differs from the `former` one need not fit before its snapshot.
    pub(crate) fn adopt(
        &mut self,
        mut tables: Vec<Table>,
        relations: Vec<Relation>,
        former: &[StoredView],
    ) -> Result {
        let mut missing = None;
        for ((table, found), view) in tables.iter_mut().zip(&relations).zip(&self.views) {
            if !found.exists() && table.ddl.is_none() {
                missing = missing.or(Some(gone(table)));
                continue;
            }
            let is_changing = former
                .iter()
                .any(|former| former.name == view.name && !former.is_current(view));
            let mut findings = fit::check(table, view, found);
            table.may_skip_rows = found.triggers.iter().any(|trigger| trigger.is_before);
            let lacks_columns = |finding: &Finding| finding.severity == Severity::MissingColumns;
            if findings.first().is_none_or(lacks_columns) {
                findings.splice(..0, self.conversion_findings(table)?);
            }
            match findings.into_iter().next() {
                Some(first) if is_changing || lacks_columns(&first) => {
                    missing = missing.or(Some(first.into()));
                }
                first => finding::first(first)?,
            }
        }
        let findings = foreign_keys::check(&mut tables, &relations).into_iter();
        finding::first(findings.filter(|finding| finding.severity == Severity::Error))?;
        self.tables = tables;
        self.relations = relations;
        self.missing = missing;
        Ok(())
    }

    /// Finds the columns that would turn every row into a violation.
    pub(crate) fn conversion_findings(&self, table: &Table) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for column in &table.columns {
            let Some(Conversion { target, .. }) = &column.conversion else {
                continue;
            };
            let samples = conversion::samples(&column.form);
            let mut is_readable = samples.is_empty() || target.is_string() && !target.is_array;
            let cast = format!("SELECT $1::text::{} IS NOT NULL", column.sql_type);
            for sample in samples {
                is_readable = is_readable || self.accepts(&cast, sample)?;
            }
            if !is_readable {
                let natural = column.form.sql_type();
                findings.push(
                    Finding::misfit(format!(
                        "the column {:?} of the table {} has the type {}, into which PostgreSQL \
                         cannot read a value of the type {natural}",
                        column.name, table.sql, column.declared_type
                    ))
                    .advise(format!(
                        "change it to {natural}, or cast the value in the view"
                    )),
                );
            }
        }
        Ok(findings)
    }

    /// Checks that a table can be created. `types` must have names of types and nothing else, because they
    /// become part of SQL.
    pub(crate) fn check_creatable(&self, table: &Table) -> Result {
        table.check_system_columns()?;
        let configured = self.config.tables.get(&table.view);
        for (column, ty) in configured.iter().flat_map(|config| &config.types) {
            let is_name = ty
                .chars()
                .all(|c| c.is_alphanumeric() || "_ .,()[]\"".contains(c));
            if !is_name || !self.accepts("SELECT to_regtype($1) IS NOT NULL", ty)? {
                let message = format!(
                    "`types` in [sink.tables.{:?}] sets the column {column:?} to {ty:?}, and the \
                     database has no such type",
                    table.view
                );
                return Err(Error::permanent("no-type", message).advise(
                    "correct it, or install its extension, for example with CREATE EXTENSION \
                     vector",
                ));
            }
        }
        for (column, _) in table.embedding_columns() {
            let ty = &column.declared_type;
            if !self.accepts("SELECT to_regtype($1) IS NOT NULL", ty)? {
                let message = format!(
                    "the embeddings in {:?} need the type {ty}, which the database lacks",
                    column.name
                );
                return Err(Error::permanent("no-type", message).advise(
                    "run CREATE EXTENSION vector, and make sure that its schema is in the role's \
                     search_path",
                ));
            }
        }
        Ok(())
    }

    /// Whether a query returns true for this input, as opposed to false or an error about it.
    fn accepts(&self, query: &str, input: &str) -> Result<bool> {
        self.holds(Statement::new(query).param(input))
    }

    /// Whether a query returns true, as opposed to false or an error about a value.
    pub(crate) fn holds(&self, query: Statement) -> Result<bool> {
        match self.host.run(&self.config.connection, query) {
            Err(PostgresError::Refused(refusal)) if refusal::is_invalid_input(&refusal) => {
                Ok(false)
            }
            outcome => Ok(outcome.map_err(of_repeatable)?.rows == [[Value::Bool(true)]]),
        }
    }

    pub(crate) fn has_rows(&self, table: &Table) -> Result<bool> {
        self.holds(Statement::new(snapshot::has_rows_sql(table)))
    }

    /// Whether a column of a table has any value that is not NULL.
    pub(crate) fn has_values(&self, table: &str, column: &catalog::Column) -> Result<bool> {
        let name = names::quoted(&column.name);
        let query = format!("SELECT EXISTS (SELECT FROM {table} WHERE num_nonnulls({name}) > 0)");
        Ok(self.run(Statement::new(query))?.rows == [[Value::Bool(true)]])
    }

    /// Checks the server and the schema up front, for clearer errors than later statements would
    /// give.
    fn check_server(&self) -> Result {
        let asked = "SELECT current_setting('transaction_read_only') = 'on', \
                     has_schema_privilege(to_regnamespace($1)::oid, 'USAGE'), \
                     current_setting('server_encoding')";
        let schema = names::quoted(&self.config.schema);
        let outcome = self.run(Statement::new(asked).param(schema.as_str()))?;
        let Some([read_only, has_usage, encoding]) = outcome.rows.first().map(Vec::as_slice) else {
            let message = "the server returned no result";
            return Err(Error::retryable("no-answer", message));
        };
        if *read_only == Value::Bool(true) {
            return Err(refusal::read_only());
        }
        if *has_usage != Value::Bool(true) {
            finding::first(self.schema_finding(false)?)?;
        }
        if *encoding != Value::Text("UTF8".into()) {
            let message = "the database encoding is not UTF8, so some strings cannot be stored";
            self.warn(message, &[]);
        }
        Ok(())
    }

    fn find_or_create(&self, table: &Table, has_checkpoint: bool) -> Result<Relation> {
        if let Some(found) = self.look(&table.name)? {
            return Ok(found);
        }
        if has_checkpoint {
            let replace = if self.views.len() > 1 && self.config.on_existing == OnExisting::Refuse {
                "set `on_existing = \"replace\"` in [sink] for the other tables, and "
            } else {
                ""
            };
            let message = format!(
                "the table {} no longer exists, but this sink's checkpoint does",
                table.sql
            );
            return Err(Error::permanent("table-gone", message).advise(format!(
                "To start over with a snapshot, {replace}run DELETE FROM {} WHERE sink_id = {}",
                self.checkpoint.table,
                names::literal(&self.checkpoint.sink_id)
            )));
        }
        self.check_creatable(table)?;
        let mark = mark::set_creator(&table.sql, &self.checkpoint.identity, false);
        self.create(&[table.create(), vec![mark]].concat())?;
        let dropped = format!("the table {} was dropped while the sink started", table.sql);
        self.look(&table.name)?
            .ok_or(Error::retryable("changing", dropped))
    }

    /// Applies `on_existing` to a table that the checkpoint `stored` does not cover.
    pub(crate) fn check_existing(&self, table: &Table, stored: Option<&str>) -> Result {
        if self.config.on_existing == OnExisting::Refuse {
            // Ignore the rows if the checkpoint has changed: another worker may just have committed
            // them.
            let asked = format!(
                "{} AND ({}) IS NOT DISTINCT FROM $2::text",
                snapshot::has_rows_sql(table),
                self.checkpoint.read().sql
            );
            let asked = self.checkpoint.statement(asked).param(stored);
            if self.run(asked)?.rows == [[Value::Bool(true)]] {
                return Err(snapshot::not_empty_error(table));
            }
        }
        Ok(())
    }

    pub(crate) fn look(&self, name: &str) -> Result<Option<Relation>> {
        self.look_with(name, name != self.config.checkpoint_table)
    }

    /// Reads the catalog entry of a table, and with `reads_record` its row in the checkpoint table.
    pub(crate) fn look_with(&self, name: &str, reads_record: bool) -> Result<Option<Relation>> {
        let look = || {
            let transaction = self.host.begin(&self.config.connection)?;
            // The estimates of recursive queries are high enough for seconds of JIT compilation.
            let no_jit = Statement::new("SET LOCAL jit = off");
            let mut statements = vec![no_jit, catalog::look(&self.config.schema, name)];
            if reads_record {
                statements.push(self.checkpoint.read_soft_deletes(name));
            }
            // Dropping the transaction rolls it back without a round trip.
            transaction.run_all(statements)
        };
        let mut outcomes = look().map_err(of_repeatable)?.into_iter().skip(1);
        let mut found: Option<Relation> = json::parse(&outcomes.next().unwrap_or_default())?;
        if let Some(found) = &mut found {
            found.soft_delete_record = json::parse(&outcomes.next().unwrap_or_default())?;
            if found.history().is_some() {
                (found.missing_privileges).retain(|privilege| privilege != "DELETE");
            }
        }
        Ok(found)
    }

    /// The warning with the remedy, if the role may not create temporary tables.
    pub(crate) fn missing_temporary(&self) -> Result<Option<Finding>> {
        let grant = self.run(Statement::new(
            "SELECT format('GRANT TEMPORARY ON DATABASE %I TO %I', current_database(), current_user) \
             WHERE NOT has_database_privilege(current_database(), 'TEMPORARY')",
        ))?;
        Ok(grant.text().map(|grant| {
            let problem = "the role may not create temporary tables, which the sink needs for every snapshot \
                           after its first, such as after a restart or a schema change";
            let finding = Finding::error("missing-privilege", problem);
            finding.with_severity(Severity::Warning).fixed_by(grant.into())
        }))
    }

    /// Replaces the server's refusal of a temporary table by an error with the grant.
    pub(crate) fn with_grant(&self, error: Error) -> Error {
        if let Error::Permanent(failure) = &error
            && failure.code == "missing-privilege"
            && failure.message.contains("temporary")
            && let Ok(Some(finding)) = self.missing_temporary()
        {
            return finding.into();
        }
        error
    }

    /// The finding for a schema that is missing, or that the role may not use. With `must_create`, the role
    /// also needs the right to create tables in it.
    pub(crate) fn schema_finding(&self, must_create: bool) -> Result<Option<Finding>> {
        let asked = "SELECT current_user::text, has_schema_privilege(to_regnamespace($1)::oid, 'USAGE'), \
                     has_schema_privilege(to_regnamespace($1)::oid, 'CREATE')";
        let schema = names::quoted(&self.config.schema);
        let outcome = self.run(Statement::new(asked).param(schema.as_str()))?;
        let role = names::quoted(outcome.text().unwrap_or_default());
        let grant = format!("GRANT USAGE, CREATE ON SCHEMA {schema} TO {role}");
        let problem = match outcome.rows.first().and_then(|row| row.get(1..)) {
            Some([Value::Null, _]) => {
                let problem = format!("the schema {schema} does not exist");
                let fix = format!("CREATE SCHEMA {schema}; {grant}");
                return Ok(Some(Finding::error("no-schema", problem).fixed_by(fix)));
            }
            Some([Value::Bool(false), _]) => format!("the role lacks USAGE on the schema {schema}"),
            Some([_, Value::Bool(false)]) if must_create => format!(
                "the sink cannot create its tables, because the role lacks CREATE on the schema {schema}"
            ),
            _ => return Ok(None),
        };
        let finding = Finding::error("missing-privilege", problem);
        Ok(Some(finding.fixed_by(grant)))
    }

    /// Runs the statements that create a table, in one transaction.
    pub(crate) fn create(&self, statements: &[String]) -> Result {
        let create = || {
            let transaction = self.host.begin(&self.config.connection)?;
            transaction.run_all(statements.iter().map(Statement::new).collect())?;
            transaction.commit()
        };
        match create() {
            Err(PostgresError::Refused(refusal))
                if CREATED_MEANWHILE.contains(&refusal.code.as_str()) =>
            {
                Ok(())
            }
            Err(PostgresError::Refused(refusal)) if refusal.code == "42501" => {
                finding::first(self.schema_finding(true)?)?;
                Err(refusal::error(refusal))
            }
            outcome => outcome.map_err(of_repeatable),
        }
    }
}

/// The error for a missing table of a deployed sink.
pub(crate) fn gone(table: &Table) -> Error {
    let message = format!("the table {} does not exist", table.sql);
    Error::permanent("table-gone", message)
        .advise("run `mz-wasm-sink resnapshot` to create and fill it")
}
