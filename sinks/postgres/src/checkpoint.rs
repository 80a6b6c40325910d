//! The checkpoint: one row for each sink id, in a table that several sinks can share.

use mz_sink_guest::Info;
use mz_sink_guest::postgres::{Statement, Value};

/// Where the checkpoint is.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    /// The full name of the table in SQL.
    pub table: String,
    pub sink_id: String,
}

impl Checkpoint {
    /// The statement that creates the table.
    pub fn create(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (sink_id text PRIMARY KEY, checkpoint text NOT NULL, \
             frontier numeric(20), committed_at timestamptz NOT NULL DEFAULT now())",
            self.table
        )
    }

    /// Reads the stored text. No row: there is none.
    pub fn read(&self) -> Statement {
        let sql = format!("SELECT checkpoint FROM {} WHERE sink_id = $1", self.table);
        Statement::new(sql).param(self.sink_id.as_str())
    }

    /// Reads the ids and texts of all other rows.
    pub fn read_others(&self) -> Statement {
        let sql = format!(
            "SELECT sink_id, checkpoint FROM {} WHERE sink_id <> $1",
            self.table
        );
        Statement::new(sql).param(self.sink_id.as_str())
    }

    /// Removes `expected`, and returns a row if it was there.
    pub fn remove(&self, expected: &str) -> Statement {
        let sql = format!(
            "DELETE FROM {} WHERE sink_id = $1 AND checkpoint = $2 RETURNING 1",
            self.table
        );
        Statement::new(sql)
            .param(self.sink_id.as_str())
            .param(expected)
    }

    /// The id of the row which says that a table needs a snapshot.
    pub fn marker(&self, table: &str) -> String {
        format!("{} recreated {table}", self.sink_id)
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

    /// Replaces `expected` by `next`, or changes nothing when another text is stored. From here to the
    /// end of the transaction, other workers wait.
    pub fn replace(&self, expected: Option<&str>, next: &str, info: &Info) -> Statement {
        // A worker may store a checkpoint before it has any data.
        let has_data = info.committed.is_some() || info.upper > info.lower;
        let frontier = match has_data {
            true => Value::Text(info.upper.to_string()),
            false => Value::Null,
        };
        let sql = match expected {
            None => format!(
                "INSERT INTO {} (sink_id, checkpoint, frontier) VALUES ($1, $2, $3) \
                 ON CONFLICT (sink_id) DO NOTHING",
                self.table
            ),
            Some(_) => format!(
                "UPDATE {} SET checkpoint = $2, frontier = $3, committed_at = now() \
                 WHERE sink_id = $1 AND checkpoint = $4",
                self.table
            ),
        };
        let mut statement = Statement::new(sql)
            .param(self.sink_id.as_str())
            .param(next)
            .param(frontier);
        statement.params.extend(expected.map(Value::from));
        statement
    }
}
