//! Injects an interposer's faults into PostgreSQL calls.

use super::error::PostgresError;
use crate::bindings::wire::Refusal;
use mz_sink_message::Message;
use mz_sink_sandbox::interpose::{Call, CallOutcome, FaultAction, Interposed};

/// The guest's error message for a lost response.
const CLOSED: &str = "the server closed the connection unexpectedly";

/// Runs `call`, unless the interposer injects a fault. `in_doubt` is the error when the sink cannot
/// know whether the call had an effect.
pub(crate) async fn through<T>(
    interposer: &Interposed,
    step: &'static str,
    sql: &str,
    in_doubt: fn(Message) -> PostgresError,
    call: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let Some(interposer) = interposer else {
        return call.await;
    };
    let (number, action) = interposer.before(Call::Postgres { step, sql });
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
