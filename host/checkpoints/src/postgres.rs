//! A checkpoint in a table of PostgreSQL or Materialize, with one row for each sink id.

use mz_sink_connect::ConnectSource;
use mz_sink_core::batch::SinkError;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::classify::is_permanent;
use mz_sink_core::statements::identifier;
use mz_sink_driver::CheckpointStore;
use mz_sink_message::Message;

use crate::connection::{Connection, StatementError};
use crate::failure;
use crate::session::PATIENCE;
use crate::table::{Rows, Statement, Table};

/// A checkpoint in a table.
pub struct PostgresCheckpoint {
    sink_id: String,
    connection: Connection,
    /// Whether the sink's row was read or written, which proves that the table is usable.
    has_worked: bool,
}

impl std::fmt::Debug for PostgresCheckpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresCheckpoint")
            .field("sink_id", &self.sink_id)
            .field("table", &self.connection.table)
            .finish_non_exhaustive()
    }
}

impl PostgresCheckpoint {
    /// Keeps the checkpoint of `sink_id` over the connection that the operator calls `name`. Does
    /// not connect yet.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn new(sink_id: String, name: String, connect: ConnectSource) -> Self {
        Self::with(sink_id, Table::Postgres { connection: name }, connect)
    }

    /// Keeps the checkpoint in the Materialize table whose name has these parts. Its queries run on `cluster`,
    /// or on the role's default.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn in_materialize(
        sink_id: String,
        table: &[String],
        cluster: Option<String>,
        connect: ConnectSource,
    ) -> Self {
        let parts: Vec<_> = table.iter().map(|part| identifier(part)).collect();
        Self::with(
            sink_id,
            Table::Materialize {
                name: parts.join("."),
                cluster,
            },
            connect,
        )
    }

    fn with(sink_id: String, table: Table, connect: ConnectSource) -> Self {
        Self {
            sink_id,
            connection: Connection::new(table, connect),
            has_worked: false,
        }
    }

    async fn change(&mut self, expected: Option<&str>, next: &str) -> Result<Rows, StatementError> {
        let checkpoint = Checkpoint::parse(next, &self.sink_id);
        let frontier = checkpoint.map(|checkpoint| checkpoint.frontier.map(|f| f.to_string()));
        let frontier =
            frontier.map_err(|e| StatementError::NotSent(SinkError::Store(Message::new(e))))?;
        let frontier = frontier.as_deref();
        self.query(Statement::Replace {
            expected,
            next,
            frontier,
        })
        .await
    }

    async fn query(&mut self, statement: Statement<'_>) -> Result<Rows, StatementError> {
        let table = self.connection.table.clone();
        let running = table.execute(self.connection.client().await?, &self.sink_id, statement);
        let result = tokio::time::timeout(PATIENCE, running).await;
        match self.connection.finish(result) {
            // An unknown error does not prove that nothing was written.
            Err(StatementError::Refused(error))
                if self.has_worked
                    && !is_permanent(&error)
                    && !self.connection.is_temporary(&error) =>
            {
                Err(StatementError::Lost(format!(
                    "{}: {error}",
                    table.connection()
                )))
            }
            result => result.inspect(|rows| self.has_worked |= rows.count > 0),
        }
    }

    fn explain(&self, error: StatementError) -> SinkError {
        match error {
            StatementError::NotSent(error) => error,
            StatementError::Lost(text) => SinkError::Unknown(failure(text)),
            StatementError::Refused(error) => {
                if self.connection.is_temporary(&error) {
                    SinkError::Retryable(failure(error.to_string()))
                } else {
                    self.unusable(&error.to_string())
                }
            }
        }
    }

    fn unusable(&self, why: &str) -> SinkError {
        let table = &self.connection.table;
        let problem = format!(
            "the checkpoint cannot be stored through {}: {why}",
            table.connection()
        );
        SinkError::Store(Message::new(problem).advise(table.advice()))
    }
}

impl CheckpointStore for PostgresCheckpoint {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        match self.query(Statement::Read).await {
            Ok(rows) if rows.count == u64::from(rows.checkpoint.is_some()) => Ok(rows.checkpoint),
            Ok(_) => Err(SinkError::Store(
                Message::new(format!(
                    "the checkpoint table does not have exactly one string for the sink {}",
                    self.sink_id
                ))
                .advise(
                    "delete the sink's rows to start again with a snapshot, or use another table",
                ),
            )),
            Err(StatementError::Refused(error)) if self.connection.table.is_missing(&error) => {
                Ok(None)
            }
            Err(StatementError::Lost(text)) => Err(SinkError::Retryable(failure(text))),
            Err(error) => Err(self.explain(error)),
        }
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Result<(), SinkError> {
        let found = self.read().await?;
        match found.as_deref() == expected {
            true => Ok(()),
            false => Err(SinkError::Conflict(found)),
        }
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let mut changed = self.change(expected, next).await;
        if let Err(StatementError::Refused(error)) = &changed
            && self.connection.table.is_missing(error)
        {
            let created = self.query(Statement::CreateTable).await;
            changed = self.change(expected, next).await;
            // If another sink creates it at the same time, PostgreSQL refuses one of them.
            if let (Err(StatementError::Refused(_)), Err(error)) = (&changed, created) {
                changed = Err(error);
            }
        }
        match changed {
            Ok(rows) if rows.count > 0 => Ok(()),
            Ok(_) => Err(SinkError::Conflict(self.read().await?)),
            Err(error) => Err(self.explain(error)),
        }
    }

    async fn remove(&mut self, expected: &str) -> Result<(), SinkError> {
        match self.query(Statement::Remove { expected }).await {
            Ok(rows) if rows.count > 0 => Ok(()),
            Ok(_) => Err(SinkError::Conflict(self.read().await?)),
            Err(error) => Err(self.explain(error)),
        }
    }
}
