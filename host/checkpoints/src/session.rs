//! Statements on an open connection.

use std::time::Duration;

use mz_sink_connect::SessionInfo;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

/// How long the server may take for a statement. Another worker holds the row only for one change.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// An open session.
#[derive(Clone, Copy)]
pub(crate) struct Session<'a> {
    pub(crate) client: &'a Client,
    pub(crate) info: SessionInfo,
}

impl Session<'_> {
    /// Runs and commits one statement, to which the timeouts of the role or database do not apply.
    pub(crate) async fn query(
        self,
        sql: &str,
        params: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, Error> {
        let query = self.client.query_typed(sql, params);
        if !self.info.has_timeouts() {
            return query.await;
        }
        let begin = format!(
            "{}; SET LOCAL lock_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = {}",
            self.info.begin(),
            PATIENCE.as_millis()
        );
        // The first poll queues all three in order, so a cancelled call leaves no transaction open.
        let (begun, rows, committed) = tokio::join!(
            biased;
            self.client.batch_execute(&begin),
            query,
            self.client.batch_execute("COMMIT")
        );
        begun.and(rows).and_then(|rows| committed.map(|()| rows))
    }
}
