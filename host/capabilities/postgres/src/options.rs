//! Options of the PostgreSQL client.

use std::time::Duration;

use mz_sink_connect::ConnectSource;

/// A connection that the sink can use under its name.
#[derive(Clone)]
pub struct PostgresTarget {
    /// The name that the sink uses.
    pub name: String,
    /// The connection options.
    pub connect: ConnectSource,
    /// How long the server may take for one statement, or for one piece of a COPY.
    pub statement_timeout: Duration,
    /// How long a statement may wait for a lock.
    pub lock_timeout: Duration,
    /// How long a transaction may wait for its next statement.
    pub idle_timeout: Duration,
}

/// The grants and limits of a client.
pub struct PostgresOptions {
    /// The connections.
    pub targets: Vec<PostgresTarget>,
    /// Transactions at the same time, on each of them.
    pub transactions: usize,
    /// Bytes of the result of a statement, at most.
    pub result_bytes: usize,
}
