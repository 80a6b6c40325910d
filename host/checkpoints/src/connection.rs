//! A store's connection to PostgreSQL or Materialize, which is opened when it is needed.

use std::time::Duration;

use mz_sink_connect::{ConnectSource, Connected, READ_ONLY, SessionInfo, connect, not_connected};
use mz_sink_core::batch::SinkError;
use mz_sink_core::classify::{ErrorClass, Phase, classify, is_indeterminate};
use mz_sink_core::server_error::ServerError;
use mz_sink_message::Message;
use tokio::runtime::Handle;
use tokio::time::error::Elapsed;
use tokio_postgres::error::Severity;

use crate::failure;
use crate::session::{PATIENCE, Session};
use crate::table::Table;

/// Classes of SQLSTATE that pass: connection, conflict, resources, other objects in the way, an
/// operator's action, and errors of the system.
const PASSING: [&str; 6] = ["08", "40", "53", "55", "57", "58"];

/// How long a request to cancel a statement may take.
const CANCEL: Duration = Duration::from_secs(5);

/// Why a statement has no result.
pub(crate) enum StatementError {
    /// The server refused the statement, and nothing was changed.
    Refused(ServerError),
    /// The statement was not sent, or was sent only to a server that cannot write.
    NotSent(SinkError),
    /// The response was lost, so the statement may have been executed.
    Lost(String),
}

/// The error of a server that refuses writes.
pub(crate) fn read_only_server() -> Message {
    Message::new("the server is read-only: it is a standby, or default_transaction_read_only is on")
        .advise("Connect to the primary, or list all hosts in the URL")
}

pub(crate) struct Connection {
    pub(crate) table: Table,
    connect: ConnectSource,
    /// The sink may run on threads that are busy with other sinks. The connection must not wait for
    /// them.
    runtime: Handle,
    connected: Option<Connected>,
    info: SessionInfo,
    has_worked: bool,
    has_used_primary: bool,
}

impl Connection {
    pub(crate) fn new(table: Table, connect: ConnectSource) -> Self {
        Self {
            table,
            connect,
            runtime: Handle::current(),
            connected: None,
            info: SessionInfo::default(),
            has_worked: false,
            has_used_primary: false,
        }
    }

    pub(crate) async fn client(&mut self) -> Result<Session<'_>, StatementError> {
        let open = self.connected.take();
        // After a switchover, only a new connection finds the primary.
        let open =
            open.filter(|connection| !connection.client.is_closed() && !self.info.is_read_only);
        let connected = match open {
            Some(connected) => connected,
            None => self.connect().await.map_err(StatementError::NotSent)?,
        };
        Ok(Session {
            client: &self.connected.insert(connected).client,
            info: self.info,
        })
    }

    /// Classifies the result of a statement, and closes the connection if its state is unknown.
    pub(crate) fn finish<T>(
        &mut self,
        result: Result<Result<T, tokio_postgres::Error>, Elapsed>,
    ) -> Result<T, StatementError> {
        let lost = match (result, &self.connected) {
            (Ok(Ok(rows)), _) => return Ok(rows),
            (Ok(Err(error)), Some(connected)) => {
                // Materialize sends only the severity field that PostgreSQL translates.
                let is_refusal = error.as_db_error().is_some_and(|error| {
                    error.parsed_severity() == Some(Severity::Error) || error.severity() == "ERROR"
                });
                let told = connected.lost.explain(&error);
                if is_refusal && told.code.as_deref() == Some(READ_ONLY) {
                    self.connected = None;
                    return Err(StatementError::NotSent(self.read_only()));
                }
                if is_refusal && !is_indeterminate(&told) {
                    return Err(StatementError::Refused(told));
                }
                told.to_string()
            }
            _ => format!("the server did not respond within {PATIENCE:?}"),
        };
        if let Some(connected) = self.connected.take() {
            // If this fails, the server notices the closed connection after the statement.
            self.runtime
                .spawn(async { tokio::time::timeout(CANCEL, connected.cancel()).await });
        }
        Err(StatementError::Lost(format!(
            "{}: {lost}",
            self.table.connection()
        )))
    }

    fn read_only(&self) -> SinkError {
        let prefix = format!("{}: ", self.table.connection());
        SinkError::Retryable(failure(read_only_server().after(prefix)))
    }

    async fn connect(&mut self) -> Result<Connected, SinkError> {
        let source = self.connect.clone();
        // A password may come from a file that is a pipe, or from a command.
        let options = self.runtime.spawn_blocking(move || source()).await;
        let mut options = options
            .unwrap_or_else(|_| Err("failed to read the password".into()))
            .map_err(|text| SinkError::Retryable(failure(text)))?;
        let table = self.table.clone();
        if matches!(table, Table::Postgres { .. }) {
            options.prefer_primary();
        }
        let connecting = self.runtime.spawn(async move {
            let connected = connect(&options).await?;
            let info = tokio::time::timeout(PATIENCE, table.configure(&connected.client))
                .await
                .map_err(|_| not_connected(format!("no response within {PATIENCE:?}")))?
                .map_err(|error| connected.lost.explain(&error))?;
            Ok((connected, info))
        });
        let connected = connecting
            .await
            .unwrap_or_else(|_| Err(not_connected("the connection was abandoned".into())));
        match connected {
            // It may lack what this store has written or seen.
            Ok((_, info)) if info.is_standby && self.has_used_primary => Err(self.read_only()),
            Ok((connected, info)) => {
                self.info = info;
                self.has_worked = true;
                self.has_used_primary |= !info.is_standby;
                Ok(connected)
            }
            // A password that never worked is a mistake. One that has worked is being changed.
            Err(error)
                if error.code.is_some() && !self.has_worked && !self.is_temporary(&error) =>
            {
                Err(SinkError::Store(error.to_message("")))
            }
            Err(error) => Err(SinkError::Retryable(failure(error.to_message("")))),
        }
    }

    pub(crate) fn is_temporary(&self, error: &ServerError) -> bool {
        let code = error.code.as_deref().unwrap_or_default();
        PASSING.iter().any(|class| code.starts_with(class))
            || (matches!(self.table, Table::Materialize { .. })
                && classify(Phase::SetUp, Some(code), &error.message) == ErrorClass::Transient)
    }
}
