//! The connection pool of one named connection.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use mz_sink_connect::SessionInfo;
use mz_sink_message::Message;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::connection::Connection;
use super::error::PostgresError;
use super::options::PostgresTarget;

/// TCP keepalive in seconds: the idle time, and the interval between the three probes. This bounds
/// how long a dead connection holds locks on the server.
const KEEPALIVE: (u32, u32) = (15, 5);

/// The lowest limit on a message's size in bytes, so that the server's errors always fit.
const LEAST_MESSAGE: usize = 1 << 20;

/// The SQLSTATE class of a role or password that the server does not accept.
const AUTHORIZATION: &str = "28";

/// The connections of one name.
pub(super) struct Pool {
    target: PostgresTarget,
    /// Sets the limits of a transaction. `SET LOCAL` also works through a pooler that changes
    /// the connection after each transaction. The host enforces `statement_timeout` itself, because
    /// the server would apply it to a whole COPY.
    limits: String,
    /// Clean and not in use.
    idle: Mutex<Vec<Connection>>,
    slots: Arc<Semaphore>,
    /// Whether any connection attempt has succeeded.
    has_worked: AtomicBool,
    /// The runtime for connections. The sink's own threads may be busy with other sinks.
    runtime: Option<Handle>,
    /// See [`PostgresOptions::result_bytes`](super::PostgresOptions::result_bytes).
    pub(super) result_bytes: usize,
}

impl Pool {
    /// No connection is made yet.
    pub(super) fn new(target: PostgresTarget, transactions: usize, result_bytes: usize) -> Self {
        Self {
            limits: limits(&target),
            idle: Mutex::default(),
            has_worked: AtomicBool::new(false),
            runtime: Handle::try_current().ok(),
            slots: Arc::new(Semaphore::new(transactions)),
            result_bytes,
            target,
        }
    }

    /// The statements that begin a transaction.
    pub(super) fn begin_sql(&self, session: &SessionInfo) -> String {
        format!("{}; {}", session.begin(), self.limits)
    }

    /// A connection that has just run `first` and may be used until the permit is dropped.
    pub(super) async fn connection(
        &self,
        first: impl Fn(&SessionInfo) -> String,
    ) -> Result<(Connection, OwnedSemaphorePermit), PostgresError> {
        let slot = self.slots.clone().acquire_owned().await;
        let slot = slot.map_err(|closed| PostgresError::Lost(Message::new(closed)))?;
        // The server may have closed an idle connection, or it may be a standby by now.
        while let Some(mut connection) = self.take() {
            if connection.resume(&first(&connection.session)).await {
                return Ok((connection, slot));
            }
            // The probe timed out. Drop the other idle connections, whose probes would take as
            // long.
            if connection.is_busy() {
                while self.take().is_some() {}
            }
        }
        let PostgresTarget {
            name,
            connect,
            statement_timeout,
            ..
        } = &self.target;
        let connect = connect.clone();
        // A password may come from a file that is a pipe, or from a command.
        let options = tokio::task::spawn_blocking(move || connect()).await;
        let mut options = options
            .unwrap_or_else(|_| Err("failed to read the password".into()))
            .map_err(PostgresError::Lost)?;
        options.prefer_primary();
        options.limit_messages(self.result_bytes.max(LEAST_MESSAGE));
        let connected = Connection::new(name, options, *statement_timeout, &self.runtime).await;
        let mut connection = connected.map_err(|error| self.judge(error))?;
        self.has_worked.store(true, Relaxed);
        let first = first(&connection.session);
        if !first.is_empty() {
            connection.execute(&first).await?;
        }
        Ok((connection, slot))
    }

    /// Makes a refused login retryable if an earlier one succeeded, because a rotation changes the
    /// server and the secret at different times. A password that never worked is a permanent error.
    fn judge(&self, error: PostgresError) -> PostgresError {
        match error {
            PostgresError::NotAdmitted(code, message)
                if code.starts_with(AUTHORIZATION) && self.has_worked.load(Relaxed) =>
            {
                PostgresError::Lost(message)
            }
            error => error,
        }
    }

    fn take(&self) -> Option<Connection> {
        // No step under the lock leaves the list half changed.
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.pop()
    }

    /// Makes the next call of the guest probe the idle connections.
    pub(super) fn end_call(&self) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        for connection in idle.iter_mut() {
            connection.succeeded_at = None;
        }
    }

    /// Keeps a clean connection for the next transaction.
    pub(super) fn put(&self, connection: Connection) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.push(connection);
    }
}

fn limits(target: &PostgresTarget) -> String {
    let (idle, interval) = KEEPALIVE;
    // The server sends no keepalives while a response is unacknowledged.
    let unacknowledged = idle + 3 * interval;
    format!(
        "SET LOCAL lock_timeout = {}; SET LOCAL idle_in_transaction_session_timeout = {}; \
         SET LOCAL tcp_keepalives_idle = {idle}; SET LOCAL tcp_keepalives_interval = {interval}; \
         SET LOCAL tcp_keepalives_count = 3; SET LOCAL tcp_user_timeout = {unacknowledged}000",
        target.lock_timeout.as_millis(),
        target.idle_timeout.as_millis(),
    )
}
