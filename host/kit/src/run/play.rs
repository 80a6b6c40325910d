//! One run from start to end, and what it has shown.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use mz_sink_core::session::{FailedCall, SessionError};
use mz_sink_core::types::Guarantee;
use mz_sink_sandbox::Hazard;

use super::Run;
use crate::events::DeliveryCheck;
use crate::fault::{Fault, Point};
use crate::finding::Leftover;
use crate::problem::{Diagnosis, Problem, diagnose};
use crate::record::Record;
use crate::scenario::Scenario;
use crate::target::Target;

const IGNORES_FAILURE: &str = "the sink returned success although a request got a 429, a 5xx or no \
    response, and was not retried. No row was lost, but `run` reports this as `request-failed`: check \
    the result of every request, and rethrow what you catch";

/// What a run has shown.
#[derive(Debug)]
pub(crate) struct Played {
    pub(crate) problem: Option<Problem>,
    /// Notes about behaviour of the sink that may be intended.
    pub(crate) notes: Vec<String>,
    /// The calls that reached the target, or should have.
    pub(crate) calls: u64,
    /// The first planned fault that was not injected.
    pub(crate) missed: Option<Point>,
    /// Points whose fault does not apply to their call.
    pub(crate) impossible: HashSet<Point>,
    pub(crate) trace: Vec<String>,
    pub(crate) took: Duration,
    pub(crate) leftover: Option<Leftover>,
    /// Notes that are also reported from a run with faults.
    pub(crate) caveats: Vec<&'static str>,
    /// Whether the sink has stopped the run for an acceptable reason.
    pub(crate) was_stopped: bool,
    pub(crate) delivery_check: DeliveryCheck,
    /// The response and the exception that ended the run. Empty for recorded scenarios, whose rows are
    /// real.
    failure_details: Vec<String>,
}

impl Played {
    /// Takes the problem, and says which rule it breaks.
    pub(crate) fn diagnose(&mut self, scenario: &Scenario, points: &[Point]) -> Option<Diagnosis> {
        let mut diagnosis = diagnose(scenario, points, self.problem.take()?);
        diagnosis.details.append(&mut self.failure_details);
        Some(diagnosis)
    }

    /// The permanent error with which the sink has stopped, if it has.
    pub(crate) fn refusal(&self) -> Option<&FailedCall> {
        match &self.problem {
            Some(Problem::Ended(SessionError::SinkPermanent(error))) => Some(error),
            _ => None,
        }
    }
}

/// Plays a scenario with faults at some points, in a new place of the target.
pub(crate) async fn play<T: Target>(
    target: &T,
    run: &str,
    scenario: &Scenario,
    points: &[Point],
) -> Played {
    let started = Instant::now();
    let is_for_events = target.facts().guarantee == Guarantee::AtLeastOnce;
    let (mut record, strikes) = Record::new(scenario, points, is_for_events);
    if target.is_leased() {
        record.exempt = &[Fault::Late, Fault::Stale];
    }
    let mut notes = Vec::new();
    let mut failure_details = Vec::new();
    let mut delivery_check = DeliveryCheck::default();
    let mut leftover = None;
    let problem = match target.place(run).await {
        Err(reason) => Err(Problem::Unusable(reason.into())),
        Ok(place) => {
            let mut run = Run::new(target, place, scenario, record.clone(), strikes);
            let result = run.whole().await;
            let problem = run.verdict(result);
            failure_details = record.log().take_failure_details();
            delivery_check = run.delivery_check;
            leftover = run.clean_up(problem.is_err()).await;
            notes = std::mem::take(&mut run.notes);
            problem
        }
    };
    let has_failed = matches!(
        problem,
        Err(Problem::Ended(_) | Problem::Crashed { .. } | Problem::Stuck)
    );
    if !has_failed || scenario.is_recorded {
        failure_details.clear();
    }
    let ignores_failure = problem.is_ok() && record.warning(Hazard::RequestFailed).is_some();
    let caveats = Vec::from_iter(ignores_failure.then_some(IGNORES_FAILURE));
    let missed = record.missed();
    let log = record.log();
    Played {
        problem: problem.err(),
        notes,
        calls: log.calls,
        missed,
        impossible: log.impossible.clone(),
        trace: log.lines.clone(),
        took: started.elapsed(),
        leftover,
        caveats,
        was_stopped: false,
        delivery_check,
        failure_details,
    }
}
