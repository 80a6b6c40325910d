//! A store's connection to PostgreSQL or Materialize, which is opened when it is needed.

use std::time::Duration;

use mz_sink_connect::{ConnectSource, Connected, connect, not_connected};
use mz_sink_core::batch::SinkError;
use mz_sink_core::classify::{ErrorClass, Phase, classify};
use mz_sink_core::server_error::ServerError;
use tokio::runtime::Handle;
use tokio::time::error::Elapsed;
use tokio_postgres::Client;
use tokio_postgres::error::Severity;

use crate::failure;
use crate::table::Table;

/// Classes of SQLSTATE that pass: connection, conflict, resources, other objects in the way, an
/// operator's action, and errors of the system.
const PASSING: [&str; 6] = ["08", "40", "53", "55", "57", "58"];

/// How long the server may take for a statement. Another worker holds the row only for one change.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// How long a request to cancel a statement may take.
const CANCEL: Duration = Duration::from_secs(5);

/// Why a statement has no result.
pub(crate) enum Trouble {
    /// The server refused it, and nothing was changed.
    Refused(ServerError),
    /// It was not sent.
    NotSent(SinkError),
    /// It may have been carried out.
    Lost(String),
}

pub(crate) struct Connection {
    pub(crate) table: Table,
    connect: ConnectSource,
    /// The sink may run on threads that are busy with other sinks. The connection must not wait for
    /// them.
    runtime: Handle,
    connected: Option<Connected>,
    has_worked: bool,
}

impl Connection {
    pub(crate) fn new(table: Table, connect: ConnectSource) -> Self {
        Self {
            table,
            connect,
            runtime: Handle::current(),
            connected: None,
            has_worked: false,
        }
    }

    pub(crate) async fn client(&mut self) -> Result<&Client, Trouble> {
        let open = self.connected.take();
        let open = open.filter(|connected| !connected.client.is_closed());
        let connected = match open {
            Some(connected) => connected,
            None => self.connect().await.map_err(Trouble::NotSent)?,
        };
        Ok(&self.connected.insert(connected).client)
    }

    /// Classifies the result of a statement, and closes the connection if its state is unknown.
    pub(crate) fn finish<T>(
        &mut self,
        result: Result<Result<T, tokio_postgres::Error>, Elapsed>,
    ) -> Result<T, Trouble> {
        let lost = match (result, &self.connected) {
            (Ok(Ok(rows)), _) => return Ok(rows),
            (Ok(Err(error)), Some(connected)) => {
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
            _ => format!("the server gave no answer within {PATIENCE:?}"),
        };
        if let Some(connected) = self.connected.take() {
            // If this fails, the server notices the closed connection after the statement.
            self.runtime
                .spawn(async { tokio::time::timeout(CANCEL, connected.cancel()).await });
        }
        Err(Trouble::Lost(format!(
            "{}: {lost}",
            self.table.connection()
        )))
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

    pub(crate) fn is_temporary(&self, error: &ServerError) -> bool {
        let code = error.code.as_deref().unwrap_or_default();
        PASSING.iter().any(|class| code.starts_with(class))
            || (matches!(self.table, Table::Materialize { .. })
                && classify(Phase::SetUp, Some(code), &error.message) == ErrorClass::Transient)
    }
}
