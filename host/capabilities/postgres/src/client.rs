//! The connections of a sink, by name.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::PostgresError;
use super::options::{PostgresOptions, PostgresTarget};
use super::pool::Pool;
use super::transaction::Transaction;
use crate::bindings::wire::{Outcome, Statement};
use mz_sink_message::{Message, setting};
use mz_sink_sandbox::budget::{Budget, Held};

/// The SQLSTATEs of statements that cannot run in a transaction, such as VACUUM or a procedure that commits.
const NOT_IN_TRANSACTION: [&str; 2] = ["25001", "2D000"];

/// Runs statements and transactions on the configured connections. Clones share the pools.
#[derive(Clone)]
pub struct PostgresClient {
    pub(super) pools: Arc<BTreeMap<String, Arc<Pool>>>,
    transactions: usize,
}

/// Shows names only.
impl std::fmt::Debug for PostgresClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.pools.keys()).finish()
    }
}

impl PostgresClient {
    /// A client without connections.
    pub fn deny_all() -> Self {
        Self::new(PostgresOptions {
            targets: Vec::new(),
            transactions: 0,
            result_bytes: 0,
        })
    }

    /// A client with these connections. None is made yet.
    pub fn new(options: PostgresOptions) -> Self {
        let pool = |target: PostgresTarget| {
            let name = target.name.clone();
            let pool = Pool::new(target, options.transactions, options.result_bytes);
            (name, Arc::new(pool))
        };
        Self {
            transactions: options.transactions,
            pools: Arc::new(options.targets.into_iter().map(pool).collect()),
        }
    }

    /// Transactions that the sink may have at the same time.
    pub(crate) fn transactions(&self) -> usize {
        self.transactions
    }

    /// Begins a transaction.
    pub(crate) async fn begin(&self, name: &str) -> Result<Transaction, PostgresError> {
        let pool = self.pool(name)?;
        let (connection, slot) = pool.connection(|session| pool.begin_sql(session)).await?;
        Ok(Transaction::new(pool.clone(), connection, slot))
    }

    /// Runs one statement outside of a transaction.
    pub(crate) async fn run(
        &self,
        name: &str,
        statement: Statement,
        budget: &Budget,
    ) -> Result<Held<Outcome>, PostgresError> {
        let pool = self.pool(name)?;
        let (mut connection, _slot) = pool.connection(|_| String::new()).await?;
        let statements = [statement];
        let outcome = async {
            // Only a transaction can override the role's timeouts without changing the session.
            if connection.session.has_timeouts() {
                let begin = pool.begin_sql(&connection.session);
                connection.execute(&begin).await?;
                match connection.run(&statements, budget, pool.result_bytes).await {
                    Ok(outcomes) => return connection.execute("COMMIT").await.map(|()| outcomes),
                    Err(PostgresError::Refused(refusal, _))
                        if NOT_IN_TRANSACTION.contains(&refusal.code.as_str()) =>
                    {
                        connection.execute("ROLLBACK").await?;
                    }
                    Err(error) => return Err(error),
                }
            }
            connection.run(&statements, budget, pool.result_bytes).await
        };
        match outcome.await {
            Ok(mut outcomes) => {
                pool.put(connection);
                outcomes.pop().ok_or_else(|| {
                    PostgresError::OutcomeUnknown("the statement returned no result".into())
                })
            }
            Err(PostgresError::Lost(why)) => Err(PostgresError::OutcomeUnknown(
                why.after("it is unknown whether the statement took effect: "),
            )),
            Err(error) => Err(error),
        }
    }

    fn pool(&self, name: &str) -> Result<&Arc<Pool>, PostgresError> {
        self.pools.get(name).ok_or_else(|| {
            PostgresError::Denied(
                Message::new(format!("no PostgreSQL connection is named {name:?}")).advise_with(
                    "add [{}] with its url to the configuration",
                    [setting(&format!("postgres.{name}"))],
                ),
            )
        })
    }
}
