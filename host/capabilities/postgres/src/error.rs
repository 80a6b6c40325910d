//! Why a statement has no outcome.

use mz_sink_message::Message;
use tokio_postgres::error::{DbError, Severity};

use super::value::Unreadable;
use crate::bindings::wire::Refusal;
use mz_sink_sandbox::{Exceeded, TargetResponse};

/// The part of the server that carries out RAISE in PL/pgSQL. The user has written that message, and
/// may have put values of rows into it.
const RAISE: &str = "exec_stmt_raise";

/// Mirrors `postgres-error` of the WIT contract.
#[derive(Debug)]
pub(crate) enum PostgresError {
    /// There is no connection of this name.
    Denied(Message),
    /// The server refused the connection, with this SQLSTATE.
    NotAdmitted(String, Message),
    /// The server refused a statement. Only the sink's last failure gets the whole message.
    Refused(Box<Refusal>, Option<Box<TargetResponse>>),
    /// There is no connection, or it broke before anything could be committed.
    Lost(Message),
    /// The transaction or statement may have been committed.
    OutcomeUnknown(Message),
    /// A limit of the host.
    Limit(Exceeded),
    /// The guest misused the interface, such as a transaction that has ended.
    Invalid(Message),
}

impl From<Exceeded> for PostgresError {
    fn from(exceeded: Exceeded) -> Self {
        Self::Limit(exceeded)
    }
}

/// The server's error for a statement; `None` for other errors and those that end the session.
pub(super) fn refused(error: &tokio_postgres::Error) -> Option<Refusal> {
    let error = error.as_db_error()?;
    let ends_session = matches!(
        error.parsed_severity(),
        Some(Severity::Fatal | Severity::Panic)
    );
    (!ends_session).then(|| refusal(error))
}

/// The server's whole message, which can quote rows.
pub(super) fn response(connection: &str, error: &tokio_postgres::Error) -> Option<TargetResponse> {
    let error = error.as_db_error()?;
    let mut text = error.message().to_owned();
    for (label, part) in [("DETAIL", error.detail()), ("HINT", error.hint())] {
        text.extend(part.map(|part| format!("\n{label}: {part}")));
    }
    let origin = format!("the PostgreSQL connection `{connection}`");
    let status = Some(error.code().code().to_owned());
    Some(TargetResponse::new(origin, status, text.as_bytes()))
}

/// Returns `Invalid` if the cause of `error` is a result column of an unsupported type.
pub(super) fn invalid(error: &tokio_postgres::Error) -> Option<PostgresError> {
    let cause = std::error::Error::source(error)?;
    let unreadable = cause.downcast_ref::<Unreadable>()?;
    Some(PostgresError::Invalid(Message::new(unreadable)))
}

fn refusal(error: &DbError) -> Refusal {
    let code = error.code().code();
    let message = match error.routine() {
        Some(RAISE) => "a database function raised an error".into(),
        _ => without_values(code, error.message()),
    };
    Refusal {
        code: code.into(),
        message,
        table: error.table().map(Into::into),
        column: error.column().map(Into::into),
        constraint: error.constraint().map(Into::into),
    }
}

/// The message without what it quotes from a row. Only errors of class 22 (data exception) quote
/// values; what other errors quote are names.
fn without_values(code: &str, message: &str) -> String {
    let Some((first, last)) = message.find('"').zip(message.rfind('"')) else {
        return message.into();
    };
    if !code.starts_with("22") || first == last {
        return message.into();
    }
    format!("{}…{}", &message[..=first], &message[last..])
}

#[cfg(test)]
mod tests {
    use super::without_values;

    #[test]
    fn values_are_left_out_and_names_are_kept() {
        for (code, message, shown) in [
            (
                "22P02",
                r#"invalid input syntax for type integer: "a "secret" b""#,
                r#"invalid input syntax for type integer: "…""#,
            ),
            (
                "22003",
                r#"value "123456" is out of range for type smallint"#,
                r#"value "…" is out of range for type smallint"#,
            ),
            ("22012", "division by zero", "division by zero"),
            (
                "23505",
                r#"duplicate key value violates unique constraint "t_pkey""#,
                r#"duplicate key value violates unique constraint "t_pkey""#,
            ),
        ] {
            assert_eq!(without_values(code, message), shown);
        }
    }
}
