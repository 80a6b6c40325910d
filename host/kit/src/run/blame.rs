//! Finds out whether the sink is to blame for what has ended a run.

use mz_sink_core::batch::Failure;
use mz_sink_core::session::{FailedCall, SessionError};
use mz_sink_message::Message;
use mz_sink_sandbox::Hazard;

use super::{Problem, Run, Target};
use crate::problem::is_of_scenario;
use crate::rules::{AWAIT, SECRETS};

/// The error codes with which the SDKs report an unhandled panic or exception.
const CRASHES: [&str; 2] = ["panic", "exception"];

/// How many characters of a denial are searched for in an error, which may truncate the rest.
const BEGINNING: usize = 60;

impl<T: Target> Run<'_, T> {
    /// Judges the result of a run together with the host's warnings, which name the cause of a problem
    /// and can be one even if the target happens to be right.
    pub(super) fn verdict(&self, result: Result<(), Problem>) -> Result<(), Problem> {
        if let Some(warning) = self.record.warning(Hazard::PlaceholderSent)
            && !self.scenario.has_placeholder()
        {
            return Err(Problem::breaks(&SECRETS, &warning));
        }
        // After a fault, a sink may abandon requests on purpose.
        if let Some(warning) = self.record.warning(Hazard::RequestOpen)
            && (self.has_no_faults || result.is_err())
        {
            return Err(Problem::breaks(&AWAIT, &warning));
        }
        match result {
            Err(Problem::Ended(SessionError::SinkPermanent(_))) if self.record.may_give_up() => {
                Ok(())
            }
            result => result.map_err(|problem| self.blamed(problem)),
        }
    }

    /// Returns `problem`, or `Unusable` if the target, the configuration or the scenario is to
    /// blame.
    fn blamed(&self, problem: Problem) -> Problem {
        let error = match problem {
            Problem::Unusable(_) => return problem,
            Problem::Ended(error) => error,
            other => return self.unusable(None).unwrap_or(other),
        };
        if let Some(reason) = self.unusable(Some(&error.to_string())) {
            return reason;
        }
        // After a fault, the sink is to blame, because the scenario has already passed without one.
        if self.has_no_faults && is_of_scenario(&error) && !self.record.log().has_other_checkpoint {
            let name = &self.scenario.name;
            return Problem::Unusable(format!("the scenario {name} cannot be run: {error}").into());
        }
        match crash(&error) {
            Some(failure) => self.crashed(failure.clone()),
            None => Problem::Ended(error),
        }
    }

    /// A crash, with the last lines of the sink's log.
    pub(super) fn crashed(&self, failure: Failure) -> Problem {
        Problem::Crashed {
            failure,
            said: self.record.log().said.clone().into(),
        }
    }

    /// Returns `Unusable` if a missing grant or an unreachable target has stopped the sink. `error`
    /// is the sink's own message.
    pub(super) fn unusable(&self, error: Option<&str>) -> Option<Problem> {
        let is_told = |denial: &Message| {
            let beginning: String = denial.to_string().chars().take(BEGINNING).collect();
            error.is_some_and(|error| error.contains(&beginning))
        };
        let denial = self.record.log().denial.clone();
        if let Some(denial) = denial.filter(is_told) {
            let mut message = denial.after("the sink needs a permission that it was not granted: ");
            if self.target.is_new(&self.place) {
                message = message.advise("Without `--target`, also add it to [test.emulate]");
            }
            return Some(Problem::Unusable(message));
        }
        let outage = self.record.outage()?;
        Some(Problem::Unusable(
            Message::new(format!("the target cannot be reached: {outage}")).advise(
                "Start it, or correct its address in the configuration; `--target` replaces it \
                 with an in-memory emulator",
            ),
        ))
    }
}

/// The failure of the sink, if it is a crash.
fn crash(error: &SessionError) -> Option<&Failure> {
    match error {
        SessionError::RetriesSpent { last, .. } => crash(last),
        SessionError::SinkTrapped(call) | SessionError::SinkLimit(call) => Some(&call.failure),
        SessionError::SinkPermanent(FailedCall { failure, .. })
        | SessionError::SinkRetryable(FailedCall { failure, .. })
        | SessionError::SinkUnknown(FailedCall { failure, .. }) => {
            Some(failure).filter(|failure| CRASHES.contains(&failure.code.as_str()))
        }
        _ => None,
    }
}
