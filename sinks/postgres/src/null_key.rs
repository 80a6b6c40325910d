//! The first NULL in a key.
//!
//! Most keys that can be NULL never are, and many tools need a primary key. So a table gets one, and
//! the sink replaces it by `UNIQUE NULLS NOT DISTINCT` only when a NULL arrives. The write is
//! abandoned at that row, and begins again after the change.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::postgres::Statement;
use mz_sink_guest::{Level, Result, View};

use crate::catalog::Relation;
use crate::config::OnViolation;
use crate::names::quoted;
use crate::sink::{Host, TableSink};
use crate::table::Table;
use crate::{fit, mark};

/// Begins the name of a constraint that stands in for the primary key.
pub(crate) const CONSTRAINT_PREFIX: &str = "mz_wasm_sink_key_";

const HAS_NULLS_NOT_DISTINCT: &str = "SELECT current_setting('server_version_num')::int >= 150000";

/// Whether logical replication identifies rows of the table `$2` in the schema `$1` by an index, or
/// would once the table exists. Only `pgoutput` is limited to publications.
const IS_REPLICATED: &str = "
WITH c AS (SELECT relreplident FROM pg_catalog.pg_class
  WHERE oid = to_regclass(format('%I.%I', $1::text, $2::text)))
SELECT CASE coalesce((TABLE c), 'd') WHEN 'i' THEN true WHEN 'd' THEN
  EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables)
  OR EXISTS (SELECT FROM pg_catalog.pg_publication_namespace
    WHERE pnnspid = to_regnamespace(quote_ident($1::text)))
  OR EXISTS (SELECT FROM pg_catalog.pg_publication_tables
    WHERE schemaname = $1::text AND tablename = $2::text)
  OR EXISTS (SELECT FROM pg_catalog.pg_replication_slots
    WHERE database = current_database() AND plugin <> 'pgoutput') END";

/// The foreign keys and views that need the primary key of the table `$1`.
const DEPENDENTS: &str = "
SELECT string_agg(DISTINCT pg_describe_object(d.classid, d.objid, 0), ', ')
FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_depend d ON (d.refclassid, d.refobjid)
  IN (('pg_constraint'::regclass, k.oid), ('pg_class'::regclass, k.conindid))
WHERE k.conrelid = to_regclass($1) AND k.contype = 'p' AND d.deptype = 'n'";

const IN_VIEW: &str = "replace NULL in the view, for example with COALESCE";

/// The decision of one write about a NULL in a key that cannot hold it.
#[derive(Debug, Clone)]
pub(crate) enum NullKey {
    /// The schema change of the snapshot creates the unique constraint with this name.
    Planned(String),
    /// The row is refused, with this reason and remedy.
    Refused(String),
}

impl<H: Host> TableSink<H> {
    /// Lets the key of a table hold NULL, or records why it must not, for the next attempt to write.
    pub(crate) fn admit_null_key(
        &mut self,
        view: usize,
        expected: Option<&str>,
        next: &str,
    ) -> Result {
        let table = &self.tables[view];
        let found = self.look(&table.name)?.unwrap_or_else(Relation::absent);
        if let Some(objection) = self.objection(table, &found)? {
            self.null_keys.insert(view, NullKey::Refused(objection));
            return Ok(());
        }
        let message = "a key has its first NULL: the table gets a unique constraint in place of a \
                       primary key";
        self.host
            .log(Level::Info, message, &[("table", &table.sql)]);
        // The table of a removed view keeps its index, so the table's name alone is not unique.
        let unique = digest(&format!("{}\0{next}", table.name));
        let name = format!("{CONSTRAINT_PREFIX}{}", &unique[..12]);
        let (None, Some((primary_key, _))) = (&table.ddl, &found.primary_key) else {
            self.null_keys.insert(view, NullKey::Planned(name));
            return Ok(());
        };
        let sql = &table.sql;
        let key = table.key_sql();
        let nullable = table.key_columns().map(|column| drop_not_null(&column.sql));
        // The index comes first, because readers do not wait while it is built.
        let statements = vec![
            format!("CREATE UNIQUE INDEX {name} ON {sql} ({key}) NULLS NOT DISTINCT"),
            format!(
                "ALTER TABLE {sql} DROP CONSTRAINT {}, ADD UNIQUE USING INDEX {name}, {}",
                quoted(primary_key),
                Vec::from_iter(nullable).join(", ")
            ),
        ];
        self.alter_before_write(view, statements, expected)
    }

    /// Why the sink leaves the key of its own table as it is, and what the user can do.
    fn objection(&self, table: &Table, found: &Relation) -> Result<Option<String>> {
        if !self.holds(Statement::new(HAS_NULLS_NOT_DISTINCT))? {
            return Ok(Some(format!(
                "that needs PostgreSQL 15. Upgrade the server, or {IN_VIEW}"
            )));
        }
        let is_replicated = Statement::new(IS_REPLICATED).param(self.config.schema.as_str());
        if self.holds(is_replicated.param(table.name.as_str()))? {
            let full = format!(
                ", or if the subscribers accept NULL there, run ALTER TABLE {} REPLICA IDENTITY FULL",
                table.sql
            );
            let full = if found.exists() { &full } else { "" };
            return Ok(Some(format!(
                "logical replication needs its primary key as the replica identity. Either {IN_VIEW}{full}"
            )));
        }
        let dependents = self.run(Statement::new(DEPENDENTS).param(table.sql.as_str()))?;
        let needed = |dependents| {
            format!("its primary key is needed by {dependents}. Drop that, or {IN_VIEW}")
        };
        Ok(dependents.text().map(needed))
    }

    /// The decision of the current write about a NULL in the key of a view, as far as that is known. It is known
    /// in advance for a constraint of the user, where an abandoned write could use up serial ids.
    pub(crate) fn null_key(&self, view: usize) -> Option<NullKey> {
        let objection = of_users_key(&self.tables[view], &self.views[view], &self.relations[view]);
        objection
            .map(NullKey::Refused)
            .or_else(|| self.null_keys.get(&view).cloned())
    }

    /// Reports the key columns in which a write would refuse NULL, so that `check` can look for one.
    pub(crate) fn report_null_keys(&self, table: &Table, view: &View, found: &Relation) -> Result {
        let is_refused = |at: &&usize| {
            let column = view.columns.get(**at);
            let is_added =
                table.history.is_some() && found.column(&table.columns[**at].name).is_none();
            column.is_some_and(|column| column.nullable)
                && !table.columns[**at].is_nullable_key
                && !is_added
        };
        let columns = Vec::from_iter(table.key.iter().filter(is_refused));
        if columns.is_empty() || table.is_counted {
            return Ok(());
        }
        let objection = match of_users_key(table, view, found) {
            None => self.objection(table, found)?,
            objection => objection,
        };
        let Some(objection) = objection else {
            return Ok(());
        };
        let message = format!("the table {} does not allow that: {objection}", table.sql);
        let level = match table.on_violation {
            OnViolation::Stop => Level::Error,
            OnViolation::Reject => Level::Warn,
        };
        let ruled_out = fit::add_key(table, found);
        let has_key = found.indexes.iter().any(|index| fit::is_key(table, index));
        let mut instead = String::new();
        if found.exists() && !has_key && self.holds(Statement::new(HAS_NULLS_NOT_DISTINCT))? {
            instead = admit_null(table, view, found);
        }
        for at in columns {
            let fields = [
                ("mz:rules-out", ruled_out.as_str()),
                ("mz:finding", instead.as_str()),
                ("mz:null-key", view.name.as_str()),
                ("mz:column", view.columns[*at].name.as_str()),
            ];
            self.host.log(level, &message, &fields);
        }
        Ok(())
    }
}

/// Why the sink leaves a key alone that is not its own, and what the user can do. `None` for its own key.
fn of_users_key(table: &Table, view: &View, found: &Relation) -> Option<String> {
    if table.history.is_some() {
        return Some(format!("drop its NOT NULL constraint, or {IN_VIEW}"));
    }
    let primary_key = primary_key_on_key(table, found);
    let is_own = mark::creator(found).is_some()
        && found.is_owned
        && (primary_key.is_some() || table.ddl.is_some());
    if is_own || !found.exists() || table.is_counted {
        return None;
    }
    let condition = match primary_key {
        Some(_) => " if no foreign key or publication needs the primary key,",
        None => "",
    };
    Some(format!(
        "the sink does not change constraints that are yours. Either {IN_VIEW}, or on PostgreSQL 15 \
         and later,{condition} run {}",
        admit_null(table, view, found)
    ))
}

/// The statement that lets the key of a user's table hold NULL.
fn admit_null(table: &Table, view: &View, found: &Relation) -> String {
    let drop =
        primary_key_on_key(table, found).map(|name| format!("DROP CONSTRAINT {}", quoted(name)));
    let mut indexes = found.indexes.iter();
    let add = (!indexes.any(|index| index.has_one_null && fit::is_key(table, index)))
        .then(|| format!("ADD UNIQUE NULLS NOT DISTINCT ({})", table.key_sql()));
    let nullable = (table.key.iter())
        .filter(|at| view.columns[**at].nullable)
        .map(|at| drop_not_null(&table.columns[*at].sql));
    let actions = Vec::from_iter(drop.into_iter().chain(add).chain(nullable));
    format!("ALTER TABLE {} {}", table.sql, actions.join(", "))
}

/// The name of the primary key, if that is on exactly the key of the view.
pub(crate) fn primary_key_on_key<'a>(table: &Table, found: &'a Relation) -> Option<&'a String> {
    let (name, columns) = found.primary_key.as_ref()?;
    (table.is_key_exactly(columns) && !name.starts_with(CONSTRAINT_PREFIX)).then_some(name)
}

pub(crate) fn drop_not_null(column: &str) -> String {
    format!("ALTER COLUMN {column} DROP NOT NULL")
}
