//! A checkpoint in a table of PostgreSQL or Materialize, with one row for each sink id.

use std::time::Duration;

use mz_sink_connect::{ConnectSource, Connected, connect, not_connected};
use mz_sink_core::batch::SinkError;
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::classify::{ErrorClass, Phase, classify};
use mz_sink_core::server_error::ServerError;
use mz_sink_core::statements::identifier;
use mz_sink_driver::CheckpointStore;
use tokio::runtime::Handle;
use tokio_postgres::error::Severity;

use crate::failure;
use crate::table::{Rows, Statement, Table};

/// Classes of SQLSTATE that pass: connection, conflict, resources, other objects in the way, an
/// operator's action, and errors of the system.
const PASSING: [&str; 6] = ["08", "40", "53", "55", "57", "58"];

/// How long the server may take for a statement. Another worker holds the row only for one change.
const PATIENCE: Duration = Duration::from_secs(30);

/// How long a request to cancel a statement may take.
const CANCEL: Duration = Duration::from_secs(5);

/// A checkpoint in a table.
pub struct PostgresCheckpoint {
    sink_id: String,
    table: Table,
    connect: ConnectSource,
    /// The sink may run on threads that are busy with other sinks. The connection must not wait for
    /// them.
    runtime: Handle,
    connected: Option<Connected>,
    has_worked: bool,
}

impl std::fmt::Debug for PostgresCheckpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PostgresCheckpoint")
            .field("sink_id", &self.sink_id)
            .field("table", &self.table)
            .finish_non_exhaustive()
    }
}

/// Why a statement has no result.
enum Trouble {
    /// The server refused it, and nothing was changed.
    Refused(ServerError),
    /// It was not sent.
    NotSent(SinkError),
    /// It may have been carried out.
    Lost(String),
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
            table,
            connect,
            runtime: Handle::current(),
            connected: None,
            has_worked: false,
        }
    }

    async fn stored(&mut self) -> Result<Option<String>, SinkError> {
        match self.query(Statement::Read).await {
            Ok(rows) if rows.count == u64::from(rows.checkpoint.is_some()) => Ok(rows.checkpoint),
            Ok(_) => Err(SinkError::Store(format!(
                "the checkpoint table does not have exactly one string for the sink {}; delete the sink's \
                 rows to start again with a snapshot, or use another table",
                self.sink_id
            ))),
            Err(Trouble::Refused(error)) if self.table.is_missing(&error) => Ok(None),
            Err(Trouble::Lost(text)) => Err(SinkError::Retryable(failure(text))),
            Err(trouble) => Err(self.explain(trouble)),
        }
    }

    async fn change(&mut self, expected: Option<&str>, next: &str) -> Result<Rows, Trouble> {
        let checkpoint = Checkpoint::parse(next, &self.sink_id);
        let frontier = checkpoint.map(|checkpoint| checkpoint.frontier.map(|f| f.to_string()));
        let frontier = frontier.map_err(|e| Trouble::NotSent(SinkError::Store(e.to_string())))?;
        let frontier = frontier.as_deref();
        self.query(Statement::Replace {
            expected,
            next,
            frontier,
        })
        .await
    }

    async fn query(&mut self, statement: Statement<'_>) -> Result<Rows, Trouble> {
        let (table, sink_id) = (self.table.clone(), self.sink_id.clone());
        let connected = self.connected().await.map_err(Trouble::NotSent)?;
        let running = table.execute(&connected.client, &sink_id, statement);
        let lost = match tokio::time::timeout(PATIENCE, running).await {
            Ok(Ok(rows)) => return Ok(rows),
            Ok(Err(error)) => {
                // Materialize sends only the severity field that PostgreSQL translates.
                let is_refusal = error.as_db_error().is_some_and(|error| {
                    error.parsed_severity() == Some(Severity::Error) || error.severity() == "ERROR"
                });
                let told = connected.lost.explain(&error);
                if is_refusal {
                    return Err(Trouble::Refused(told));
                }
                told.to_string()
            }
            Err(_) => format!("the server gave no answer within {PATIENCE:?}"),
        };
        if let Some(connected) = self.connected.take() {
            // If this fails, the server notices the closed connection after the statement.
            self.runtime
                .spawn(async { tokio::time::timeout(CANCEL, connected.cancel()).await });
        }
        Err(Trouble::Lost(format!("{}: {lost}", table.connection())))
    }

    async fn connected(&mut self) -> Result<&Connected, SinkError> {
        let open = self.connected.take();
        let open = open.filter(|connected| !connected.client.is_closed());
        let connected = match open {
            Some(connected) => connected,
            None => self.connect().await?,
        };
        Ok(self.connected.insert(connected))
    }

    async fn connect(&mut self) -> Result<Connected, SinkError> {
        let source = self.connect.clone();
        // A password may come from a file that is a pipe, or from a command.
        let options = self.runtime.spawn_blocking(move || source()).await;
        let options = options
            .unwrap_or_else(|_| Err("the password was not read".into()))
            .map_err(|text| SinkError::Retryable(failure(text)))?;
        let table = self.table.clone();
        let connecting = self.runtime.spawn(async move {
            let connected = connect(&options).await?;
            tokio::time::timeout(PATIENCE, table.configure(&connected.client))
                .await
                .map_err(|_| not_connected(format!("no response within {PATIENCE:?}")))?
                .map_err(|error| connected.lost.explain(&error))?;
            Ok(connected)
        });
        let connected = connecting
            .await
            .unwrap_or_else(|_| Err(not_connected("the connection was abandoned".into())));
        match connected {
            Ok(connected) => {
                self.has_worked = true;
                Ok(connected)
            }
            // A password that never worked is a mistake. One that has worked is being changed.
            Err(error)
                if error.code.is_some() && !self.has_worked && !self.is_temporary(&error) =>
            {
                Err(SinkError::Store(error.to_string()))
            }
            Err(error) => Err(SinkError::Retryable(failure(error.to_string()))),
        }
    }

    fn is_temporary(&self, error: &ServerError) -> bool {
        let code = error.code.as_deref().unwrap_or_default();
        PASSING.iter().any(|class| code.starts_with(class))
            || (matches!(self.table, Table::Materialize { .. })
                && classify(Phase::SetUp, Some(code), &error.message) == ErrorClass::Transient)
    }

    fn explain(&self, trouble: Trouble) -> SinkError {
        match trouble {
            Trouble::NotSent(error) => error,
            Trouble::Lost(text) => SinkError::Unknown(failure(text)),
            Trouble::Refused(error) => {
                if self.is_temporary(&error) {
                    SinkError::Retryable(failure(error.to_string()))
                } else {
                    self.unusable(&error.to_string())
                }
            }
        }
    }

    fn unusable(&self, why: &str) -> SinkError {
        SinkError::Store(format!(
            "the checkpoint cannot be kept over {}: {why}; {}",
            self.table.connection(),
            self.table.advice()
        ))
    }
}

impl CheckpointStore for PostgresCheckpoint {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        self.stored().await
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Result<(), SinkError> {
        let found = self.stored().await?;
        match found.as_deref() == expected {
            true => Ok(()),
            false => Err(SinkError::Conflict(found)),
        }
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let mut changed = self.change(expected, next).await;
        if let Err(Trouble::Refused(error)) = &changed
            && self.table.is_missing(error)
        {
            let created = self.query(Statement::CreateTable).await;
            changed = self.change(expected, next).await;
            // If another sink creates it at the same time, PostgreSQL refuses one of them.
            if let (Err(Trouble::Refused(_)), Err(trouble)) = (&changed, created) {
                changed = Err(trouble);
            }
        }
        match changed {
            Ok(rows) if rows.count > 0 => Ok(()),
            Ok(_) => Err(SinkError::Conflict(self.stored().await?)),
            Err(trouble) => Err(self.explain(trouble)),
        }
    }

    async fn remove(&mut self, expected: &str) -> Result<(), SinkError> {
        match self.query(Statement::Remove { expected }).await {
            Ok(rows) if rows.count > 0 => Ok(()),
            Ok(_) => Err(SinkError::Conflict(self.stored().await?)),
            Err(trouble) => Err(self.explain(trouble)),
        }
    }
}
