//! A transaction: everything between BEGIN and COMMIT.

use std::sync::Arc;

use mz_sink_message::Message;
use tokio::sync::OwnedSemaphorePermit;

use super::connection::{Connection, CopyStream};
use super::error::PostgresError;
use super::pool::Pool;
use crate::bindings::wire::{Outcome, Statement};
use mz_sink_sandbox::Exceeded;
use mz_sink_sandbox::budget::{Budget, Held};

/// COMMIT of a transaction in which a statement has failed rolls back, and the server does not call
/// that an error. A savepoint is refused then, and also when there is no transaction any more. The
/// server does not run a statement after one that it refuses.
const COMMIT: &str = "SAVEPOINT mz_wasm_sink; COMMIT";

/// A transaction. When it is dropped, it is rolled back.
pub(crate) struct Transaction {
    /// `None` when the transaction is over.
    open: Option<Open>,
    pool: Arc<Pool>,
}

struct Open {
    connection: Connection,
    copying: Option<CopyStream>,
    slot: OwnedSemaphorePermit,
}

impl Transaction {
    /// A transaction that has begun on this connection.
    pub(super) fn new(pool: Arc<Pool>, connection: Connection, slot: OwnedSemaphorePermit) -> Self {
        let open = Open {
            connection,
            copying: None,
            slot,
        };
        Self {
            open: Some(open),
            pool,
        }
    }

    /// Runs statements one after another, in one round trip.
    pub(crate) async fn run(
        &mut self,
        statements: &[Statement],
        budget: &Budget,
    ) -> Result<Vec<Held<Outcome>>, PostgresError> {
        let result_bytes = self.pool.result_bytes;
        let open = self.free()?;
        let outcomes = open.connection.run(statements, budget, result_bytes).await;
        self.checked(outcomes)
    }

    /// Starts a COPY.
    pub(crate) async fn copy_in(&mut self, sql: &str) -> Result<(), PostgresError> {
        let open = self.free()?;
        let copying = open.connection.copy_in(sql).await;
        let copying = self.checked(copying)?;
        if let Some(open) = &mut self.open {
            open.copying = Some(copying);
        }
        Ok(())
    }

    /// Sends a piece of the COPY.
    pub(crate) async fn copy(&mut self, data: Held<Vec<u8>>) -> Result<(), PostgresError> {
        let open = self.open.as_mut().ok_or_else(no_copy)?;
        let copying = open.copying.as_mut().ok_or_else(no_copy)?;
        let sent = open.connection.copy(copying, data).await;
        self.checked(sent)
    }

    /// Ends the COPY. Returns the number of rows.
    pub(crate) async fn finish_copy(&mut self) -> Result<u64, PostgresError> {
        let open = self.open.as_mut().ok_or_else(no_copy)?;
        let copying = open.copying.take().ok_or_else(no_copy)?;
        let finished = open.connection.finish_copy(copying).await;
        self.checked(finished)
    }

    /// Rolls back, because the sink has exceeded a limit.
    pub(crate) fn give_up(&mut self, exceeded: Exceeded) -> PostgresError {
        self.open = None;
        exceeded.into()
    }

    /// Aborts the COPY. The server then refuses everything but a rollback.
    pub(crate) fn drop_copy(&mut self) {
        if let Some(open) = &mut self.open {
            open.copying = None;
        }
    }

    /// Commits.
    ///
    /// # Errors
    /// [`PostgresError::Refused`] when it was certainly not committed, and
    /// [`PostgresError::OutcomeUnknown`] when it may have been.
    pub(crate) async fn commit(mut self) -> Result<(), PostgresError> {
        self.free()?;
        let mut open = self.open.take().ok_or_else(over)?;
        if open.connection.is_closed() {
            let text = "the connection was closed before the commit";
            return Err(PostgresError::Lost(text.into()));
        }
        match open.connection.execute(COMMIT).await {
            Ok(()) => {
                self.pool.put(open.connection);
                Ok(())
            }
            Err(PostgresError::Lost(why)) => Err(PostgresError::OutcomeUnknown(
                why.after("it is unknown whether the transaction was committed: "),
            )),
            Err(refused) => Err(refused),
        }
    }

    /// Rolls back, and waits until the server has done it.
    pub(crate) async fn rollback(mut self) -> Result<(), PostgresError> {
        let mut open = self.open.take().ok_or_else(over)?;
        // Dropping an unfinished COPY aborts it, which must precede the ROLLBACK.
        open.copying = None;
        open.connection.execute("ROLLBACK").await?;
        self.pool.put(open.connection);
        drop(open.slot);
        Ok(())
    }

    /// The open transaction, if nothing is being copied.
    fn free(&mut self) -> Result<&mut Open, PostgresError> {
        match &mut self.open {
            None => Err(over()),
            Some(open) if open.copying.is_some() => {
                let text = "a COPY is running in this transaction: finish it first";
                Err(PostgresError::Invalid(text.into()))
            }
            Some(open) => Ok(open),
        }
    }

    /// Ends the transaction when its connection cannot be used any more.
    fn checked<T>(&mut self, result: Result<T, PostgresError>) -> Result<T, PostgresError> {
        if matches!(
            result,
            Err(PostgresError::Lost(_) | PostgresError::Limit(_))
        ) {
            self.open = None;
        }
        result
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let Some(open) = self.open.take() else {
            return;
        };
        // A connection that is busy is closed instead, which also rolls back.
        if open.connection.is_busy() {
            return;
        }
        drop(open.copying);
        open.connection.start_rollback();
        self.pool.put(open.connection);
    }
}

fn over() -> PostgresError {
    PostgresError::Invalid("the transaction has ended: begin a new one".into())
}

fn no_copy() -> PostgresError {
    PostgresError::Invalid(Message::new("the COPY has ended").advise("start a new one"))
}
