//! PostgreSQL, over connections that the operator has named in the configuration.

use crate::error::{Error, Failure};

/// A parameter of a statement, or a value of its result.
///
/// PostgreSQL parses a parameter as the type that the statement expects, so [`Value::Text`] works
/// for every type: `2026-01-31` for a date, `{1,2}` for an array. If a result column has a type
/// without a variant here, cast it to `text` in the query.
#[derive(Clone, PartialEq)]
pub enum Value {
    /// SQL `NULL`.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer of up to eight bytes.
    Int(i64),
    /// A float, possibly NaN or infinite.
    Float(f64),
    /// A string, or the text form of any other type.
    Text(String),
    /// A `bytea`.
    Bytes(Vec<u8>),
}

/// An SQL statement with its parameters. `$1` in the SQL refers to the first parameter.
#[derive(Clone, PartialEq)]
pub struct Statement {
    /// The SQL text of a single statement.
    pub sql: String,
    /// The values of `$1`, `$2` and so on.
    pub params: Vec<Value>,
}

/// The result of a successful statement.
#[derive(Clone, Default, PartialEq)]
pub struct Outcome {
    /// The number of rows that were inserted, updated, deleted or selected.
    pub affected: u64,
    /// The rows that the statement returned.
    pub rows: Vec<Vec<Value>>,
}

/// The error with which the server refused a statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Refusal {
    /// The SQLSTATE code, such as `23505` for a unique violation.
    pub code: String,
    /// The server's message, with any quoted row values removed.
    pub message: String,
    /// The table that the error concerns, if the server reports one.
    pub table: Option<String>,
    /// The column that the error concerns, if the server reports one.
    pub column: Option<String>,
    /// The constraint that the error concerns, if the server reports one.
    pub constraint: Option<String>,
}

/// The error of a PostgreSQL call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PostgresError {
    /// No connection of this name is configured. The message names the lines to add to the
    /// configuration.
    #[error("{0}")]
    Denied(String),
    /// The server refused a statement. The transaction must then be rolled back, entirely or to a
    /// savepoint.
    #[error("{} (SQLSTATE {})", .0.message, .0.code)]
    Refused(Refusal),
    /// There is no connection, or it broke. The transaction is rolled back.
    #[error("{0}")]
    Lost(String),
    /// A COMMIT, or a statement outside of a transaction, was sent but got no response.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// A limit of the host was exceeded. The transaction is rolled back.
    #[error("{0}")]
    Limit(String),
    /// The API was misused, for example by a call after the end of the transaction.
    #[error("{0}")]
    Invalid(String),
}

/// The capability to use PostgreSQL.
pub trait Postgres {
    /// The handle of an open transaction.
    type Transaction: Transaction;

    /// Begins a transaction on the connection of this name.
    fn begin(&self, connection: &str) -> Result<Self::Transaction, PostgresError>;

    /// Runs one statement outside of a transaction.
    fn run(&self, connection: &str, statement: Statement) -> Result<Outcome, PostgresError>;
}

/// An open transaction. It is rolled back if it is dropped, or is still open when the host's call
/// to the sink returns.
pub trait Transaction {
    /// The handle of a running `COPY ... FROM STDIN`.
    type CopyIn: CopyIn;

    /// Runs statements in order, pipelined into one round trip. If a statement fails, the later
    /// statements do not run.
    fn run_all(&self, statements: Vec<Statement>) -> Result<Vec<Outcome>, PostgresError>;

    /// Runs one statement.
    fn run(&self, statement: Statement) -> Result<Outcome, PostgresError> {
        let mut outcomes = self.run_all(vec![statement])?;
        Ok(outcomes.pop().unwrap_or_default())
    }

    /// Starts a `COPY ... FROM STDIN`. Nothing else can run in the transaction until it is
    /// finished.
    fn copy_in(&self, sql: &str) -> Result<Self::CopyIn, PostgresError>;

    /// Commits the transaction.
    fn commit(self) -> Result<(), PostgresError>;

    /// Rolls the transaction back, and waits until the server confirms it.
    fn rollback(self) -> Result<(), PostgresError>;
}

/// A running `COPY ... FROM STDIN`, which takes data in the format that the statement names.
/// Dropping it before [`CopyIn::finish`] fails the copy and its transaction.
pub trait CopyIn {
    /// Sends more data, which need not end at a row boundary.
    fn write(&self, data: &[u8]) -> Result<(), PostgresError>;

    /// Ends the copy. Returns the number of rows.
    fn finish(self) -> Result<u64, PostgresError>;
}

impl Statement {
    /// Creates a statement without parameters.
    pub fn new(sql: impl Into<String>) -> Self {
        Statement {
            sql: sql.into(),
            params: Vec::new(),
        }
    }

    /// Adds the next parameter.
    #[must_use]
    pub fn param(mut self, value: impl Into<Value>) -> Self {
        self.params.push(value.into());
        self
    }
}

impl Outcome {
    /// Returns the string in the first column of the first row, or `None` if there is no row or the
    /// value is not a string.
    pub fn text(&self) -> Option<&str> {
        match self.rows.first()?.first()? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl Refusal {
    /// Returns whether the error is transient, so that a retry may succeed: a deadlock, a
    /// serialization failure, or a server that is busy, full, restarting or a standby.
    pub fn may_pass(&self) -> bool {
        const CLASSES: [&str; 4] = ["08", "40", "53", "57"];
        // 55P03 is a lock timeout. 25006 comes from a read-only standby that is not promoted yet.
        const CODES: [&str; 2] = ["55P03", "25006"];
        CLASSES.iter().any(|class| self.code.starts_with(class))
            || CODES.contains(&self.code.as_str())
    }
}

/// Classifies a PostgreSQL error for a write that commits data and checkpoint in one transaction.
impl From<PostgresError> for Error {
    fn from(error: PostgresError) -> Self {
        match error {
            PostgresError::Denied(text) => Error::permanent("postgres-denied", text),
            PostgresError::Invalid(text) => Error::permanent("invalid-statement", text),
            PostgresError::Lost(text) => Error::retryable("connection-lost", text),
            PostgresError::Limit(text) => Error::retryable("postgres-limit", text),
            PostgresError::OutcomeUnknown(text) => Error::unknown("outcome-unknown", text),
            PostgresError::Refused(refusal) => {
                let failure = Failure::new(
                    format!("sqlstate-{}", refusal.code.to_ascii_lowercase()),
                    refusal.message.clone(),
                );
                match refusal.may_pass() {
                    true => Error::Retryable(failure),
                    false => Error::Permanent(failure),
                }
            }
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Value::Text(text)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Value::Int(number)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Value::Bool(value)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Value::Bytes(bytes)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Value::Null, Into::into)
    }
}

// `Debug` shows only the type, because parameters and results contain row values.
impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Value::Null => "null",
            Value::Bool(_) => "a boolean",
            Value::Int(_) => "an integer",
            Value::Float(_) => "a float",
            Value::Text(_) => "a text",
            Value::Bytes(_) => "bytes",
        })
    }
}

impl std::fmt::Debug for Statement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({} parameters)", self.sql, self.params.len())
    }
}

impl std::fmt::Debug for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} rows", self.affected)
    }
}
