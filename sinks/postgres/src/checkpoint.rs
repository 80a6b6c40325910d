//! The checkpoint: one row for each sink id, in a table that several sinks can share.

use mz_sink_guest::postgres::{Outcome, Statement, Value};
use mz_sink_guest::{Info, StoredView};

use crate::names::{literal, qualified};
use crate::{former, occupancy};

/// The checkpoint tables in the schema `$1`, and whether the role may use each.
pub(crate) const TABLES: &str = "
SELECT relname::text, has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'UPDATE')
FROM pg_catalog.pg_class c
WHERE relnamespace = to_regnamespace($1) AND relkind = 'r' AND relhasindex
  AND ARRAY(SELECT attname::text FROM pg_catalog.pg_attribute WHERE attrelid = c.oid)
    @> '{sink_id,checkpoint,frontier,committed_at}'";

/// Identifies a sink within a schema, in a form that cannot end or begin a [mark](crate::mark).
pub(crate) fn identity(sink_id: &str, table: &str) -> String {
    let table = table.replace('%', "%25");
    format!(
        "{sink_id}@{}",
        table.replace('(', "%28").replace(')', "%29")
    )
}

/// The sink id in an [`identity`].
pub(crate) fn sink_id(identity: &str) -> &str {
    identity.split_once('@').map_or(identity, |(id, _)| id)
}

/// Whether a command such as `retire` writes this checkpoint, to keep workers away.
pub(crate) fn is_held(checkpoint: &str) -> bool {
    nonce(checkpoint).starts_with("held-")
}

/// Whether this checkpoint ends a repair, as opposed to a replay of dead letters.
pub(crate) fn ends_repair(checkpoint: &str) -> bool {
    nonce(checkpoint).ends_with("-repair")
}

/// The nonce of a checkpoint, without its annotations.
fn nonce(checkpoint: &str) -> String {
    let checkpoint: serde_json::Value = serde_json::from_str(checkpoint).unwrap_or_default();
    let nonce = checkpoint["nonce"].as_str().unwrap_or_default();
    nonce.split(' ').next().unwrap_or_default().to_owned()
}

/// The checkpoint of another sink.
pub(crate) struct OtherSink {
    pub identity: String,
    pub sink_id: String,
    /// The name of its checkpoint table.
    pub table: String,
    pub frontier: Option<u64>,
    pub views: Vec<StoredView>,
}

impl OtherSink {
    /// Parses the outcome of [`Checkpoint::read_others`].
    pub fn all(outcome: &Outcome) -> Vec<Self> {
        use Value::Text;
        let parse = |row: &Vec<Value>| {
            let [Text(table), Text(sink_id), Text(text), Text(frontier)] = &row[..] else {
                return None;
            };
            Some(OtherSink {
                identity: identity(sink_id, table),
                sink_id: sink_id.clone(),
                table: table.clone(),
                frontier: frontier.parse().ok(),
                views: StoredView::all(Some(text)),
            })
        };
        outcome.rows.iter().filter_map(parse).collect()
    }

    /// The object that it writes to a table. A checkpoint without digests is taken to have no `name`.
    pub fn object(&self, table: &str) -> Option<&String> {
        let mut views = self.views.iter();
        let view = views.find(|view| former::had_table(view, table).unwrap_or(view.name == table));
        Some(&view?.object)
    }

    /// Waits for the other sink's open transaction, and blocks its next one. Unlike a lock, an
    /// update also fails a transaction with an older snapshot, which would not see the new owner.
    pub fn fence(&self, schema: &str) -> Statement {
        let table = qualified(schema, &self.table);
        let sql = format!("UPDATE {table} SET committed_at = committed_at WHERE sink_id = $1");
        Statement::new(sql).param(self.sink_id.as_str())
    }
}

/// Where the checkpoint is.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    /// The full name of the table in SQL.
    pub table: String,
    pub sink_id: String,
    /// See [`identity`].
    pub identity: String,
    /// Whether the table has the columns for [the record](occupancy) of tables with rows.
    pub has_occupancy: bool,
}

impl Checkpoint {
    /// The statement that creates the table.
    pub fn create(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (sink_id text PRIMARY KEY, checkpoint text NOT NULL, \
             frontier numeric(20), committed_at timestamptz NOT NULL DEFAULT now(), {})",
            self.table,
            occupancy::COLUMNS.join(", ")
        )
    }

    /// A statement whose first parameter is the sink id.
    pub fn statement(&self, sql: String) -> Statement {
        Statement::new(sql).param(self.sink_id.as_str())
    }

    /// Reads the stored text. No row: there is none.
    pub fn read(&self) -> Statement {
        self.read_row(&self.sink_id)
    }

    /// Reads the text of any row.
    pub fn read_row(&self, id: &str) -> Statement {
        let sql = format!("SELECT checkpoint FROM {} WHERE sink_id = $1", self.table);
        Statement::new(sql).param(id)
    }

    /// Reads the stored text or NULL, and whether the server is a standby, which may be behind.
    pub fn read_latest(&self) -> Statement {
        self.statement(format!("SELECT ({}), pg_is_in_recovery()", self.read().sql))
    }

    /// Reads all other rows of these checkpoint tables.
    pub fn read_others(&self, schema: &str, tables: &[String]) -> Statement {
        let select = |name: &String| {
            let table = qualified(schema, name);
            let filter = (table == self.table).then_some("WHERE sink_id <> $1");
            let name = literal(name);
            let filter = filter.unwrap_or_default();
            format!(
                "SELECT {name}::text, sink_id::text, checkpoint::text, concat(frontier) FROM {table} {filter}"
            )
        };
        let selects: Vec<_> = tables.iter().map(select).collect();
        self.statement(selects.join(" UNION ALL "))
    }

    /// Removes `expected`, and returns a row if it was there.
    pub fn remove(&self, expected: &str) -> Statement {
        let table = &self.table;
        let sql = format!("DELETE FROM {table} WHERE sink_id = $1 AND checkpoint = $2 RETURNING 1");
        self.statement(sql).param(expected)
    }

    /// The id of the row which says that a table needs a snapshot.
    pub fn marker(&self, table: &str) -> String {
        format!("{} recreated {table}", self.sink_id)
    }

    /// The SQL with which an operator accepts a table as it is. It also takes the table out of
    /// [the record](occupancy), because an empty one would get the marker again. It is one statement,
    /// because `check` takes the text after a semicolon for the remedy.
    pub fn accept(&self, table: &str) -> String {
        let checkpoints = &self.table;
        let name = literal(table);
        let id = literal(&self.sink_id);
        let forget = self.has_occupancy.then(|| {
            format!("WITH forgotten AS (UPDATE {checkpoints} SET tables_with_rows = tables_with_rows - {name} WHERE sink_id = {id}) ")
        });
        let marker = literal(&self.marker(table));
        forget.unwrap_or_default() + &format!("DELETE FROM {checkpoints} WHERE sink_id = {marker}")
    }

    /// Stores a marker, unless this worker is fenced.
    pub fn mark(&self, table: &str, expected: Option<&str>) -> Statement {
        let sql = format!(
            "INSERT INTO {0} (sink_id, checkpoint) SELECT $1::text, 'needs a snapshot' FROM {0} \
             WHERE sink_id = $2 AND checkpoint = $3 FOR SHARE ON CONFLICT DO NOTHING",
            self.table
        );
        Statement::new(sql)
            .param(self.marker(table))
            .param(self.sink_id.as_str())
            .param(expected)
    }

    /// Removes a marker.
    pub fn unmark(&self, table: &str) -> Statement {
        let sql = format!("DELETE FROM {} WHERE sink_id = $1", self.table);
        Statement::new(sql).param(self.marker(table))
    }

    /// Like [`Self::replace`], but keeps the checkpoint.
    pub fn lock(&self, expected: Option<&str>) -> Statement {
        let read = self.read().sql;
        let sql = format!("SELECT WHERE ({read} FOR UPDATE) IS NOT DISTINCT FROM $2::text");
        self.statement(sql).param(expected)
    }

    /// Replaces `expected` by `next`, or changes nothing when another text is stored. From here to the
    /// end of the transaction, other workers wait.
    pub fn replace(&self, expected: Option<&str>, next: &str, info: &Info) -> Statement {
        // A worker may store a checkpoint before it has any data.
        let has_data = info.committed.is_some() || info.upper > info.lower;
        let frontier = has_data.then(|| info.upper.to_string());
        let keep_occupancy = (self.has_occupancy)
            .then_some(", recorded_at = CASE recorded_at WHEN committed_at THEN now() END");
        let sql = match expected {
            None => format!(
                "INSERT INTO {} (sink_id, checkpoint, frontier) VALUES ($1, $2, $3) \
                 ON CONFLICT (sink_id) DO NOTHING",
                self.table
            ),
            Some(_) => format!(
                "UPDATE {} SET checkpoint = $2, frontier = $3, committed_at = now(){} \
                 WHERE sink_id = $1 AND checkpoint = $4",
                self.table,
                keep_occupancy.unwrap_or_default()
            ),
        };
        let mut statement = self.statement(sql).param(next).param(frontier);
        statement.params.extend(expected.map(Value::from));
        statement
    }
}
