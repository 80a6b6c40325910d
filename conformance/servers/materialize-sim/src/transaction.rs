//! Transactions with several statements.
//!
//! Inserts wait for the end of their transaction and are then written at a single timestamp. So a
//! subscription sees them between two progress rows. The statements of one query are a transaction,
//! too. A transaction cannot combine reads, subscriptions and inserts. Updates, deletes and changes
//! of objects must be the only statement.

use std::sync::Arc;

use pgwire::messages::response::TransactionStatus;

use crate::error::{SimError, SqlError};
use crate::object::{Kind, Object};
use crate::row::Change;
use crate::session::Session;
use crate::statement::Statement;

impl Session {
    /// Whether other statements can belong to the same transaction.
    fn is_in_block(&self) -> bool {
        self.is_one_of_several || self.transaction != TransactionStatus::Idle
    }

    /// Rejects a statement that cannot be in a transaction with others. `text` is the original
    /// statement.
    pub(crate) fn fits_in(&self, statement: &Statement, text: &str) -> Result<(), SqlError> {
        if !statement.stands_alone() || !self.is_in_block() {
            return Ok(());
        }
        let changes_rows = matches!(
            statement,
            Statement::Delete { .. } | Statement::Update { .. }
        );
        if !self.is_one_of_several && !changes_rows {
            // A real server executes it at COMMIT if it is the only statement.
            return Err(SqlError::unsupported("this statement after BEGIN"));
        }
        let text = format!("{text} cannot be run inside a transaction block");
        Err(SqlError::new("25001", text))
    }

    /// Rejects a read after a write.
    pub(crate) fn may_read(&self) -> Result<(), SqlError> {
        match self.writes.is_empty() {
            true => Ok(()),
            false => Err(SqlError::new("25000", "transaction in write-only mode")),
        }
    }

    /// Writes to a table, either at once or at the end of the transaction.
    pub(crate) fn write(
        &mut self,
        object: &Arc<Object>,
        changes: Vec<Change>,
    ) -> Result<(), SqlError> {
        if object.kind != Kind::Table {
            let kind = object.kind.keyword().to_lowercase();
            let text = format!("cannot mutate {kind} '{}'", object.name());
            return Err(SqlError::new("42809", text));
        }
        if self.read_at.is_some() {
            return Err(read_only());
        }
        if self.cursors.values().any(|cursor| cursor.running.is_some()) {
            let text = "SUBSCRIBE in transactions must be the only read statement";
            return Err(SqlError::new("25000", text));
        }
        if !changes.is_empty() {
            let same = |(known, _): &&mut (Arc<Object>, _)| Arc::ptr_eq(known, object);
            match self.writes.iter_mut().find(same) {
                Some((_, before)) => before.extend(changes),
                None => self.writes.push((object.clone(), changes)),
            }
        }
        if self.is_in_block() {
            return Ok(());
        }
        let failure = self.world.inner().write_failure.take();
        if failure.as_ref().is_none_or(|(_, commits)| *commits) {
            self.commit()?;
        }
        failure.map_or(Ok(()), |(failure, _)| Err(failure.error()))
    }

    /// Writes the inserts of the transaction.
    pub(crate) fn commit(&mut self) -> Result<(), SqlError> {
        let writes = std::mem::take(&mut self.writes);
        if let Some((gone, _)) = writes.iter().find(|(object, _)| object.is_dropped()) {
            return Err(SqlError::unknown_item(&gone.catalog_id()));
        }
        if writes.is_empty() {
            return Ok(());
        }
        let written = self.world.write_all(writes);
        written.map(drop).map_err(|error| match error {
            SimError::NotWritable(name) => {
                SqlError::new("42809", format!("cannot mutate '{name}'"))
            }
            other => SqlError::new("XX000", other.to_string()),
        })
    }
}

pub(crate) fn read_only() -> SqlError {
    let text = "SELECT queries cannot be combined with other query types, including SUBSCRIBE.";
    SqlError::new("25006", "transaction in read-only mode").detail(text)
}
