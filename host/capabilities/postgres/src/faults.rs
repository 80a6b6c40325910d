//! Injects an interposer's faults into PostgreSQL calls.

use super::error::PostgresError;
use crate::bindings::wire::{Refusal, Statement};
use crate::value::Param;
use mz_sink_message::Message;
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposed};

/// The guest's error message for a lost response.
const CLOSED: &str = "the server closed the connection unexpectedly";

/// What the interposer learns of a call. See [`Call::Postgres`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Step<'a> {
    pub(crate) name: &'static str,
    pub(crate) sql: &'a str,
    pub(crate) body: &'a [u8],
    pub(crate) commits: bool,
}

impl Step<'_> {
    /// A step that sends no data.
    pub(crate) fn named(name: &'static str) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }
}

/// Puts each statement and each parameter on a line of its own. Empty without an interposer.
pub(crate) fn body(interposer: &Interposed, statements: &[Statement]) -> Vec<u8> {
    let mut body = Vec::new();
    if interposer.is_none() {
        return body;
    }
    for statement in statements {
        body.push(b'\n');
        body.extend(statement.sql.as_bytes());
        for value in &statement.params {
            body.push(b'\n');
            body.extend(Param(value).bytes().unwrap_or_default().iter());
        }
    }
    body.push(b'\n');
    body
}

/// Runs `call`, unless the interposer injects a fault. `in_doubt` is the error when the sink cannot
/// know whether the call had an effect.
pub(crate) async fn through<T>(
    interposer: &Interposed,
    step: Step<'_>,
    in_doubt: fn(Message) -> PostgresError,
    call: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let Some(interposer) = interposer else {
        return call.await;
    };
    let (number, action) = interposer.before(Call::Postgres {
        step: step.name,
        sql: step.sql,
        body: step.body,
        commits: step.commits,
    });
    let result = match action.await {
        FaultAction::Passes | FaultAction::Twice => call.await,
        FaultAction::Refused => Err(PostgresError::Lost(CLOSED.into())),
        FaultAction::Lost | FaultAction::Late(_) => Err(in_doubt(CLOSED.into())),
        FaultAction::AnswerLost => {
            drop(call.await);
            Err(in_doubt(CLOSED.into()))
        }
        FaultAction::Status(_) => Err(PostgresError::Refused(
            Box::new(Refusal {
                code: "40001".into(),
                message: "could not serialize access due to concurrent update".into(),
                table: None,
                column: None,
                constraint: None,
            }),
            None,
        )),
    };
    let failure = match &result {
        Ok(_) => None,
        Err(PostgresError::Refused(refusal, _)) => Some(format!("refused ({})", refusal.code)),
        Err(PostgresError::NotAdmitted(code, _)) => Some(format!("refused ({code})")),
        Err(PostgresError::Lost(_)) => Some("connection lost".into()),
        Err(PostgresError::OutcomeUnknown(_)) => Some("outcome unknown".into()),
        Err(_) => Some("refused by the host".into()),
    };
    let ending = failure
        .as_deref()
        .map_or(CallOutcome::Done, CallOutcome::Failed);
    interposer.after(number, ending).await;
    result
}
