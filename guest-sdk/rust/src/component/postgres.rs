//! Implements the [`Postgres`] capability with the component's imports.

use super::Imports;
use super::bindings::materialize::sink::postgres as wire;
use crate::postgres::{CopyIn, Outcome, Postgres, PostgresError, Statement, Transaction, Value};

impl Postgres for Imports {
    type Transaction = wire::Transaction;

    fn begin(&self, connection: &str) -> Result<wire::Transaction, PostgresError> {
        wire::begin(connection)
    }

    fn run(&self, connection: &str, statement: Statement) -> Result<Outcome, PostgresError> {
        Ok(wire::run(connection, &statement.into())?.into())
    }
}

impl Transaction for wire::Transaction {
    type CopyIn = wire::CopyStream;

    fn run_all(&self, statements: Vec<Statement>) -> Result<Vec<Outcome>, PostgresError> {
        let statements: Vec<_> = statements.into_iter().map(wire::Statement::from).collect();
        let outcomes = wire::Transaction::run(self, &statements)?;
        Ok(outcomes.into_iter().map(Outcome::from).collect())
    }

    fn copy_in(&self, sql: &str) -> Result<wire::CopyStream, PostgresError> {
        wire::Transaction::copy_in(self, sql)
    }

    fn commit(self) -> Result<(), PostgresError> {
        wire::Transaction::commit(&self)
    }

    fn rollback(self) -> Result<(), PostgresError> {
        wire::Transaction::rollback(&self)
    }
}

impl CopyIn for wire::CopyStream {
    fn write(&self, data: &[u8]) -> Result<(), PostgresError> {
        wire::CopyStream::write(self, data)
    }

    fn finish(self) -> Result<u64, PostgresError> {
        wire::CopyStream::finish(&self)
    }
}

impl From<Statement> for wire::Statement {
    fn from(statement: Statement) -> Self {
        wire::Statement {
            sql: statement.sql,
            params: statement
                .params
                .into_iter()
                .map(wire::Value::from)
                .collect(),
        }
    }
}

impl From<wire::Outcome> for Outcome {
    fn from(outcome: wire::Outcome) -> Self {
        let row = |row: Vec<wire::Value>| row.into_iter().map(Value::from).collect();
        Outcome {
            affected: outcome.affected,
            rows: outcome.rows.into_iter().map(row).collect(),
        }
    }
}

impl From<Value> for wire::Value {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => wire::Value::Null,
            Value::Bool(value) => wire::Value::Boolean(value),
            Value::Int(value) => wire::Value::Int(value),
            Value::Float(value) => wire::Value::Float(value),
            Value::Text(value) => wire::Value::Text(value),
            Value::Bytes(value) => wire::Value::Bytes(value),
        }
    }
}

impl From<wire::Value> for Value {
    fn from(value: wire::Value) -> Self {
        match value {
            wire::Value::Null => Value::Null,
            wire::Value::Boolean(value) => Value::Bool(value),
            wire::Value::Int(value) => Value::Int(value),
            wire::Value::Float(value) => Value::Float(value),
            wire::Value::Text(value) => Value::Text(value),
            wire::Value::Bytes(value) => Value::Bytes(value),
        }
    }
}
