//! One connection: sends statements, and knows whether it is still clean.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::maybe_done;
use futures::{FutureExt as _, SinkExt as _, TryStreamExt as _};
use mz_sink_connect::{
    ConnectOptions, Connected, Lost, READ_ONLY, SessionInfo, connect, not_connected,
};
use mz_sink_message::{Message, setting};
use tokio::runtime::Handle;
use tokio_postgres::{Client, CopyInSink, Error, SimpleQueryMessage};

use super::error::{self, PostgresError};
use super::value::{self, Param};
use crate::bindings::wire::{Outcome, Statement};
use mz_sink_sandbox::budget::{Budget, Held};
use mz_sink_sandbox::{Exceeded, Limit};

/// How long a request to cancel a statement may take.
const CANCEL: Duration = Duration::from_secs(5);

/// How long a read-only connection is reused. After a switchover, only a new one finds the primary.
const READ_ONLY_LIFETIME: Duration = Duration::from_secs(1);

/// Within one call of the guest, a connection needs no liveness probe for this long after a successful statement.
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// The statements of a probe are never slow, so silence means that a proxy has lost the connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// A running `COPY FROM STDIN`.
pub(super) type CopyStream = Pin<Box<CopyInSink<Bytes>>>;

/// A connection to a server.
pub(super) struct Connection {
    /// `None` only while the connection is being dropped.
    connected: Option<Connected>,
    name: String,
    /// How long a response may take.
    patience: Duration,
    /// The server may still be working on something.
    is_busy: bool,
    pub(super) session: SessionInfo,
    connected_at: Instant,
    /// When its last statement ended, if that succeeded in the current call of the guest.
    pub(super) succeeded_at: Option<Instant>,
    has_refused_write: bool,
}

impl Connection {
    /// Connects. The connection lives on the given runtime, or on the current one.
    pub(super) async fn new(
        name: &str,
        options: ConnectOptions,
        patience: Duration,
        runtime: &Option<Handle>,
    ) -> Result<Self, PostgresError> {
        let runtime = runtime.clone().unwrap_or_else(Handle::current);
        let connected = runtime
            .spawn(async move { connect(&options).await })
            .await
            .unwrap_or_else(|_| Err(not_connected("the connection was abandoned".into())))
            .map_err(|error| match error.code.clone() {
                // The database does not accept connections at present, as during maintenance.
                Some(code) if code == "55000" => PostgresError::Lost(error.to_message("")),
                Some(code) => PostgresError::NotAdmitted(code, error.to_message("")),
                None => PostgresError::Lost(error.to_message("")),
            })?;
        tracing::debug!(connection = name, "connected to PostgreSQL");
        let session = tokio::time::timeout(patience, SessionInfo::read(&connected.client)).await;
        let mut connection = Self {
            connected: Some(connected),
            name: name.into(),
            patience,
            is_busy: false,
            session: SessionInfo::default(),
            connected_at: Instant::now(),
            succeeded_at: None,
            has_refused_write: false,
        };
        connection.session = connection.answered(session.ok())?;
        Ok(connection)
    }

    /// Runs `sql` on an idle connection. Returns false if a new connection should be used instead.
    pub(super) async fn resume(&mut self, sql: &str) -> bool {
        if self.has_refused_write {
            return false;
        }
        let Ok(client) = self.client() else {
            return false;
        };
        let is_fresh = self
            .succeeded_at
            .is_some_and(|at| at.elapsed() < PROBE_AFTER);
        if sql.is_empty() && is_fresh && !client.is_closed() {
            return true;
        }
        // Behind a pooler, or after a reload, a session can turn read-only without being closed. Unlike
        // a query, SHOW lets the sink still set the isolation level.
        let sql = format!("{sql}; SHOW transaction_read_only");
        let limit = self.patience.min(PROBE_TIMEOUT);
        let response = tokio::time::timeout(limit, client.simple_query(&sql)).await;
        self.is_busy = response.is_err();
        let Ok(Ok(messages)) = response else {
            return false;
        };
        let is_read_only = messages.iter().any(|message| {
            matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("on"))))
        });
        !is_read_only || self.connected_at.elapsed() < READ_ONLY_LIFETIME
    }

    /// Whether the server may still be running a statement of this connection.
    pub(super) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Whether the connection is known to be closed.
    pub(super) fn is_closed(&self) -> bool {
        self.client().is_ok_and(Client::is_closed)
    }

    /// Runs statements without parameters and results, in one message. After an error, those behind
    /// it have not run.
    pub(super) async fn execute(&mut self, sql: &str) -> Result<(), PostgresError> {
        self.is_busy = true;
        let done = tokio::time::timeout(self.patience, self.client()?.batch_execute(sql)).await;
        self.answered(done.ok())
    }

    /// Sends ROLLBACK without waiting for the response. Should it fail, the server refuses the next statement.
    pub(super) fn start_rollback(&self) {
        if let Ok(client) = self.client() {
            // The first poll sends the statement.
            let _ = client.batch_execute("ROLLBACK").now_or_never();
        }
    }

    /// Runs statements one after another. All are sent before the first response is awaited.
    pub(super) async fn run(
        &mut self,
        statements: &[Statement],
        budget: &Budget,
        result_bytes: usize,
    ) -> Result<Vec<Held<Outcome>>, PostgresError> {
        let params = statements.iter().flat_map(|statement| &statement.params);
        // The library holds a copy of the parameters until they are sent.
        let _sending = budget.take(params.map(value::size).sum())?;
        budget.usage().traffic.record_mutation();
        self.is_busy = true;
        let running = all(
            self.client()?,
            self.patience,
            statements,
            budget,
            result_bytes,
        );
        match running.await {
            Ok(outcomes) => self.answered(Some(Ok(outcomes))),
            Err(Failed::Postgres(error)) => self.answered(Some(Err(error))),
            Err(Failed::NoAnswer) => self.answered(None),
            // The rest of the result is still on its way, so the connection stays busy.
            Err(Failed::Limit(exceeded)) => Err(exceeded.into()),
        }
    }

    /// Starts a COPY.
    pub(super) async fn copy_in(&mut self, sql: &str) -> Result<CopyStream, PostgresError> {
        self.is_busy = true;
        let started = tokio::time::timeout(self.patience, self.client()?.copy_in(sql)).await;
        self.answered(started.ok()).map(Box::pin)
    }

    /// Sends a piece of a COPY. Its memory is given back when it is sent.
    pub(super) async fn copy(
        &mut self,
        copying: &mut CopyStream,
        data: Held<Vec<u8>>,
    ) -> Result<(), PostgresError> {
        self.is_busy = true;
        let sent = copying.feed(Bytes::from_owner(data));
        let sent = tokio::time::timeout(self.patience, sent).await;
        self.answered(sent.ok())
    }

    /// Ends a COPY. Returns the number of rows.
    pub(super) async fn finish_copy(
        &mut self,
        mut copying: CopyStream,
    ) -> Result<u64, PostgresError> {
        self.is_busy = true;
        let finished = tokio::time::timeout(self.patience, copying.as_mut().finish()).await;
        self.answered(finished.ok())
    }

    fn client(&self) -> Result<&Client, PostgresError> {
        let connected = self.connected.as_ref().map(|connected| &connected.client);
        connected.ok_or_else(|| PostgresError::Lost("the connection is closed".into()))
    }

    /// Classifies the result of a statement. `None` is a timeout, so the connection stays busy.
    fn answered<T>(&mut self, answer: Option<Result<T, Error>>) -> Result<T, PostgresError> {
        let Some(answer) = answer else {
            let name = &self.name;
            let patience = self.patience;
            return Err(PostgresError::Lost(
                Message::new(format!("the server did not respond within {patience:?}"))
                    .advise_with(
                        "check pg_stat_activity, or raise {}",
                        [setting(&format!("postgres.{name}.statement_timeout"))],
                    ),
            ));
        };
        self.is_busy = false;
        self.succeeded_at = answer.is_ok().then(Instant::now);
        answer.map_err(|error| {
            if let Some(refusal) = error::refused(&error) {
                self.has_refused_write |= refusal.code == READ_ONLY;
                let response = error::response(&self.name, &error).map(Box::new);
                return PostgresError::Refused(Box::new(refusal), response);
            }
            error::invalid(&error).unwrap_or_else(|| {
                let lost = self.connected.as_ref().map(|connected| &connected.lost);
                if let Some(row) = lost.and_then(Lost::too_long) {
                    return PostgresError::Limit(Exceeded {
                        limit: Limit::PostgresResult,
                        wanted: row.length as u64,
                        allowed: row.allowed as u64,
                    });
                }
                PostgresError::Lost(match lost {
                    Some(lost) => lost.explain(&error).to_message(""),
                    None => Message::new(error),
                })
            })
        })
    }
}

/// Cancels a running statement, which the server would otherwise continue, holding its locks.
impl Drop for Connection {
    fn drop(&mut self) {
        let Some(connected) = self.connected.take() else {
            return;
        };
        if !self.is_busy {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        runtime.spawn(async move {
            // If this fails, the server notices the closed connection after the statement.
            let _ = tokio::time::timeout(CANCEL, connected.cancel()).await;
        });
    }
}

enum Failed {
    Postgres(Error),
    NoAnswer,
    Limit(Exceeded),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::Postgres(error)
    }
}

/// Sends all statements, and then awaits their outcomes.
async fn all(
    client: &Client,
    patience: Duration,
    statements: &[Statement],
    budget: &Budget,
    result_bytes: usize,
) -> Result<Vec<Held<Outcome>>, Failed> {
    let mut running: Vec<_> = statements
        .iter()
        .map(|statement| Box::pin(maybe_done(one(client, statement, budget, result_bytes))))
        .collect();
    for statement in &mut running {
        // The first poll sends the statement.
        let _ = futures::poll!(statement.as_mut());
    }
    let mut outcomes = Vec::with_capacity(running.len());
    for mut statement in running {
        let answered = tokio::time::timeout(patience, statement.as_mut()).await;
        let outcome = answered
            .ok()
            .and_then(|()| statement.as_mut().take_output());
        outcomes.push(outcome.ok_or(Failed::NoAnswer)??);
    }
    Ok(outcomes)
}

/// Runs one statement. It is not prepared under a name, so that a pooler between us and the server
/// may change the connection after each transaction.
async fn one(
    client: &Client,
    statement: &Statement,
    budget: &Budget,
    result_bytes: usize,
) -> Result<Held<Outcome>, Failed> {
    let params = statement.params.iter().map(Param);
    let params = params.map(|param| {
        let ty = param.ty();
        (param, ty)
    });
    let mut permit = budget.nothing();
    let mut rows = Vec::new();
    let mut bytes = 0;
    let result = client.query_typed_raw(&statement.sql, params).await?;
    let mut result = std::pin::pin!(result);
    while let Some(row) = result.try_next().await? {
        let (values, size) = value::read(&row)?;
        bytes += size;
        let usage = budget.usage();
        usage
            .check(Limit::PostgresResult, bytes as u64, result_bytes as u64)
            .and_then(|()| permit.resize(bytes))
            .map_err(Failed::Limit)?;
        rows.push(values);
    }
    let affected = result.rows_affected().unwrap_or_default();
    Ok(Held::new(permit, Outcome { affected, rows }))
}
