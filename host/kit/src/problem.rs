//! What can be wrong after a run, and which line of the contract it breaks.

use mz_sink_core::batch::Failure;
use mz_sink_core::session::SessionError;
use mz_sink_message::Message;

use crate::fault::{Fault, Point};
use crate::rules::*;
use crate::scenario::{Scenario, Step};

/// When the target was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum When {
    /// The next worker had not started yet.
    AfterCrash,
    /// A batch was committed, and the worker has nothing to do.
    AfterBatch,
    /// Everything was committed.
    AtEnd,
}

/// What a run has found. It ends with the first one.
#[derive(Debug)]
pub(crate) enum Problem {
    /// The kit cannot test this. The text says what to do.
    Unusable(Message),
    /// The worker ended with an error.
    Ended(SessionError),
    /// The sink crashed, or did not return in time.
    Crashed {
        failure: Failure,
        /// The last lines of its log.
        said: Vec<String>,
    },
    /// The worker committed nothing more.
    Stuck,
    /// The target does not have the rows of the view.
    Rows {
        when: When,
        missing: u64,
        extra: u64,
        different: u64,
        /// Whether the sink changed the target while it was opened only for verification.
        is_changed_in_look: bool,
        /// Whether a checkpoint was stored although its `write` has failed.
        is_early: bool,
        /// Descriptions of some of the differing rows.
        lines: Vec<String>,
    },
    /// A rule is broken, and which one depends on neither the scenario nor the faults.
    Broken(Diagnosis),
    /// The stored checkpoint is not the one that the host wrote last.
    Checkpoint(String),
    /// An event did not arrive.
    NotSent(Vec<String>),
    /// An event does not have a value of its row.
    Altered(Vec<String>),
    /// An event came after a later one of its key.
    Disordered(Vec<String>),
}

impl Problem {
    pub(crate) fn breaks(rule: &'static Rule, what: &str) -> Self {
        Self::Broken(Diagnosis::new(rule, what, Vec::new()))
    }
}

/// A problem, worded for the sink's author.
#[derive(Debug)]
pub(crate) struct Diagnosis {
    pub(crate) rule: &'static Rule,
    pub(crate) what: String,
    pub(crate) details: Vec<String>,
}

impl Diagnosis {
    pub(crate) fn new(rule: &'static Rule, what: &str, details: Vec<String>) -> Self {
        Self {
            rule,
            what: what.into(),
            details,
        }
    }
}

/// Says which rule is broken.
pub(crate) fn diagnose(scenario: &Scenario, points: &[Point], problem: Problem) -> Diagnosis {
    let fault = points.first().map(|point| point.fault);
    // Whether a request of an earlier worker can have replaced what a later one has stored.
    let is_late = |point: &Point| matches!(point.fault, Fault::Stale | Fault::Late);
    let is_overtaken = points.iter().any(is_late);
    let plain = |rule, what: &str| Diagnosis::new(rule, what, Vec::new());
    match problem {
        Problem::Unusable(message) => plain(&FREE_CHOICE, &message.to_string()),
        Problem::Broken(diagnosis) => diagnosis,
        // The same stream worked without the fault, so the host must have resumed from a wrong
        // position.
        Problem::Ended(error) if !points.is_empty() && is_of_scenario(&error) => {
            let rule = if is_overtaken {
                &COMPARE
            } else {
                &KEEPS_CHECKPOINT
            };
            let what = format!("the target reverted to an older checkpoint: {error}");
            plain(rule, &what)
        }
        Problem::Ended(error) => {
            let rule = match (of_error(&error, fault), &error) {
                // The scenario lets the sink reject single rows, but not fail the whole write.
                (rule, SessionError::SinkPermanent(error))
                    if *rule == ACCEPTS && scenario.may_reject && error.call == "write" =>
                {
                    &REJECTS
                }
                (rule, _) if *rule == ACCEPTS && *scenario.rule == FULL_CALL => &FULL_CALL,
                (rule, _) => rule,
            };
            plain(rule, &error.to_string())
        }
        Problem::Crashed { failure, said } => {
            let is_late = failure.message.to_string().contains("_timeout");
            let rule = match fault {
                _ if is_late => &IN_TIME,
                None if *scenario.rule == FULL_CALL => &FULL_CALL,
                _ => &NO_CRASH,
            };
            let said = said
                .into_iter()
                .map(|line| format!("the sink logs: {line}"));
            let what = format!("{} ({})", failure.message, failure.code);
            Diagnosis::new(rule, &what, said.collect())
        }
        Problem::Stuck => plain(&IN_TIME, "the worker has stopped making progress"),
        Problem::Rows {
            when,
            missing,
            extra,
            different,
            is_changed_in_look,
            is_early,
            lines,
        } => {
            let counts = [
                (missing, "missing in the target"),
                (extra, "unexpectedly in the target"),
                (different, "present with different values"),
            ];
            let counts = counts.iter().filter(|(count, _)| *count > 0);
            let counts = counts.map(|(count, what)| match count {
                1 => format!("1 row is {what}"),
                _ => format!("{count} rows are {what}"),
            });
            let rule = match fault {
                _ if is_changed_in_look => &OPEN_KEEPS,
                None if *scenario.rule == ALL_ROWS && missing + extra == 0 => &EXACT_VALUES,
                None => scenario.rule,
                Some(_) if is_early && missing + different > 0 => &CHECKPOINT_LAST,
                Some(fault) => of_rows(fault, extra > 0 && missing + different == 0),
            };
            let what = counts.collect::<Vec<_>>().join(", ");
            let what = match when {
                When::AtEnd | When::AfterBatch => what,
                When::AfterCrash => format!("after the crash, {what}"),
            };
            Diagnosis::new(rule, &what, lines)
        }
        Problem::Checkpoint(what) if is_overtaken => plain(&COMPARE, &what),
        Problem::Checkpoint(what) => plain(&KEEPS_CHECKPOINT, &what),
        Problem::NotSent(events) => {
            let rule = match fault.map(|fault| of_rows(fault, false)) {
                Some(rule) if [&CHECK_ANSWERS, &ITEM_ERRORS, &DOUBT].contains(&rule) => rule,
                None if *scenario.rule == FULL_CALL => &FULL_CALL,
                _ => &EVENTS,
            };
            Diagnosis::new(rule, "the receiver did not receive every change", events)
        }
        Problem::Altered(events) => {
            let what = "some events have a missing value, or one that differs from their row";
            Diagnosis::new(&EXACT_VALUES, what, events)
        }
        Problem::Disordered(events) => {
            let what = "the last event of a key does not reflect its last change";
            Diagnosis::new(&EVENTS_IN_ORDER, what, events)
        }
    }
}

/// The rule that a worker's error breaks, regardless of the scenario.
fn of_error(error: &SessionError, fault: Option<Fault>) -> &'static Rule {
    match error.code() {
        "checkpoint-lost" | "checkpoint-unusable" | "checkpoint-went-back" | "checkpoint-store" => {
            &KEEPS_CHECKPOINT
        }
        "fenced" => &KEEPS_CHECKPOINT,
        "sink-contract" => &COMPARE,
        _ if fault.is_some() => &RETRYABLE,
        _ => &ACCEPTS,
    }
}

/// The rule that is broken if rows are wrong after `fault`.
fn of_rows(fault: Fault, only_extra: bool) -> &'static Rule {
    match fault {
        Fault::CrashBefore | Fault::CrashAfter | Fault::Stopped if only_extra => &SAME_AGAIN,
        Fault::CrashBefore | Fault::CrashAfter | Fault::Stopped => &CHECKPOINT_LAST,
        Fault::Throttled | Fault::Unavailable | Fault::BadGateway if !only_extra => &CHECK_ANSWERS,
        Fault::Unauthorized => &CHECK_ANSWERS,
        Fault::ItemError => &ITEM_ERRORS,
        Fault::Lost | Fault::AnswerLost | Fault::Refused if !only_extra => &DOUBT,
        Fault::Late | Fault::Stale => &LATE_WRITES,
        _ => &SAME_AGAIN,
    }
}

impl Scenario {
    /// Whether a step needs a target that keeps the checkpoint itself.
    pub(crate) fn is_for_states(&self) -> bool {
        let is = |step: &Step| matches!(step, Step::Bystander | Step::Intrude | Step::Replay);
        self.steps.iter().any(is) || self.changes_schema()
    }
}

/// Whether an error is about Materialize's data, which in a test comes from the scenario.
pub(crate) fn is_of_scenario(error: &SessionError) -> bool {
    match error {
        SessionError::RetriesSpent { last, .. } => is_of_scenario(last),
        SessionError::Catalog(_)
        | SessionError::Server { .. }
        | SessionError::Spill(_)
        | SessionError::Stream { .. }
        | SessionError::TimestampTooLarge { .. } => true,
        _ => false,
    }
}
