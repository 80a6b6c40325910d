//! A planned schema change, and the advice for when it fails.

use mz_sink_guest::postgres::{PostgresError, Refusal};
use mz_sink_guest::{Error, Failure};

use crate::config::Settings;
use crate::refusal;
use crate::work::Stop;

/// The SQLSTATE for a table that cannot be altered because deferred triggers are pending.
pub(crate) const IN_USE: &str = "55006";

const TOO_MANY_COLUMNS: &str = "54011";

const LOCK_NOT_AVAILABLE: &str = "55P03";

/// Names `tables` if the statement for them has timed out waiting for a lock.
pub(crate) fn name_locked(tables: &str) -> impl Fn(Stop) -> Stop {
    move |stop| match stop {
        Stop::Refused(refused) if refused.code == LOCK_NOT_AVAILABLE => locked(tables).into(),
        other => other,
    }
}

fn locked(tables: &str) -> Error {
    let message = format!(
        "the sink cannot alter {tables} (lock timeout), because another transaction is using it"
    );
    // The server is available. Asking for a retry makes the host wait for much longer than in an outage.
    Error::Retryable(
        Failure::new("sqlstate-55p03", message)
            .advise("wait for that transaction, or find it in pg_locks and end it")
            .retry_after_ms(Some(0)),
    )
}

/// A schema change.
#[derive(Debug)]
pub(crate) struct Ddl {
    pub statements: Vec<String>,
    /// The table to lock first, if it exists and is written.
    pub lock: Option<String>,
    /// The tables that it changes, for messages.
    pub tables: String,
    pub lock_timeout_ms: u32,
}

impl Ddl {
    /// A change of these `tables` that locks none in advance.
    pub fn new(config: &Settings, tables: &str, statements: Vec<String>) -> Self {
        Ddl {
            statements,
            lock: None,
            tables: tables.into(),
            lock_timeout_ms: config.lock_timeout_ms,
        }
    }

    /// Explains a refusal with the statements that an operator can run instead.
    pub fn explain(&self, refused: Refusal) -> Error {
        if refused.code == LOCK_NOT_AVAILABLE {
            return locked(&self.tables);
        }
        // pgvector has no SQLSTATE of its own for this.
        if refused.message.starts_with("column cannot have more than") {
            let message = format!(
                "a vector index prevents a change of dimensions ({}), so the sink has left {} \
                 unchanged",
                refused.message,
                self.lock.as_deref().unwrap_or("the table")
            );
            return Error::permanent("ddl-refused", message).advise(
                "Lower `dimensions` to this limit, or drop the index and start the sink again. An \
                 index on `halfvec` (`element = \"f16\"`) allows up to 4000 dimensions",
            );
        }
        let is_about_rows = refusal::is_about_rows(&refused) && refused.code != TOO_MANY_COLUMNS;
        let mut reason = refused.message.clone();
        let advice = match refused.code.as_str() {
            code if is_about_rows => {
                // The server's message may quote a value.
                reason = format!("SQLSTATE {code}");
                "Correct the rows that do not fit the new key or types, or move them to another table"
            }
            "0A000" | "2BP01" | "42804" => {
                "Drop the views, defaults, indexes or constraints that prevent it"
            }
            "42501" => "Connect as the owner",
            _ => "Fix this error",
        };
        match Error::from(PostgresError::Refused(refused)) {
            Error::Permanent(_) => {
                let message =
                    format!("the sink cannot alter a table ({reason}), and has left it unchanged");
                Error::permanent("ddl-refused", message).advise(format!(
                    "{advice}, and before you start the sink again, run {};",
                    self.statements.join("; ")
                ))
            }
            temporary => temporary,
        }
    }
}
