//! What a PostgreSQL session inherits from its server, database and role.

use tokio_postgres::{Client, Error, SimpleQueryMessage};

/// PostgreSQL has `transaction_timeout` since version 17.
const QUERY: &str = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only') = 'on', \
    current_setting('statement_timeout') <> '0' OR current_setting('lock_timeout') <> '0', \
    coalesce(current_setting('transaction_timeout', true), '0') <> '0'";

/// The SQLSTATE of a write in a read-only session.
pub const READ_ONLY: &str = "25006";

/// The state of a new session.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SessionInfo {
    /// The server is a standby, so it may lack the latest commits.
    pub is_standby: bool,
    /// The session cannot write.
    pub is_read_only: bool,
    has_statement_timeouts: bool,
    has_transaction_timeout: bool,
}

impl SessionInfo {
    /// Queries the server.
    ///
    /// # Errors
    /// Returns an error if the query fails.
    pub async fn read(client: &Client) -> Result<Self, Error> {
        let mut info = Self::default();
        for message in client.simple_query(QUERY).await? {
            if let SimpleQueryMessage::Row(row) = message {
                let is = |column: usize| row.try_get(column).map(|value| value == Some("t"));
                info = Self {
                    is_standby: is(0)?,
                    is_read_only: is(1)?,
                    has_statement_timeouts: is(2)?,
                    has_transaction_timeout: is(3)?,
                };
            }
        }
        Ok(info)
    }

    /// Whether the server would end a slow statement that does not follow [`Self::begin`].
    pub fn has_timeouts(&self) -> bool {
        self.has_statement_timeouts || self.has_transaction_timeout
    }

    /// Begins a transaction without a limit on its duration or that of its statements. Unlike `SET`,
    /// `SET LOCAL` does not leak to the other clients of a pooler.
    pub fn begin(&self) -> &'static str {
        if self.has_transaction_timeout {
            "BEGIN; SET LOCAL transaction_timeout = 0; SET LOCAL statement_timeout = 0"
        } else {
            "BEGIN; SET LOCAL statement_timeout = 0"
        }
    }
}
