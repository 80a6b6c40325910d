//! The connections of a sink, by name.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::PostgresError;
use super::options::{PostgresOptions, PostgresTarget};
use super::pool::Pool;
use super::transaction::Transaction;
use crate::bindings::wire::{Outcome, Statement};
use mz_sink_sandbox::budget::{Budget, Held};

/// Gives transactions on the connections that the operator has named. Clones share them.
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
        let (connection, slot) = pool.begin().await?;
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
        // An empty statement shows whether the server still answers.
        let (mut connection, _slot) = pool.connection("").await?;
        let outcome = connection
            .run(&[statement], budget, pool.result_bytes)
            .await;
        match outcome {
            Ok(mut outcomes) => {
                pool.put(connection);
                outcomes.pop().ok_or_else(|| {
                    PostgresError::OutcomeUnknown("the statement has no outcome".into())
                })
            }
            Err(PostgresError::Lost(why)) => Err(PostgresError::OutcomeUnknown(format!(
                "nobody knows whether the statement had an effect: {why}"
            ))),
            Err(error) => Err(error),
        }
    }

    fn pool(&self, name: &str) -> Result<&Arc<Pool>, PostgresError> {
        self.pools.get(name).ok_or_else(|| {
            PostgresError::Denied(format!(
                "there is no PostgreSQL connection with the name {name:?}; add \
                 [postgres.{name}] with its url to the configuration"
            ))
        })
    }
}
