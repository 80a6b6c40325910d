//! Runs every scenario, and repeats those marked `faults` with a fault at each call.

mod shrink;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use futures::StreamExt as _;
use mz_sink_core::other_rows::OtherRows;
use mz_sink_core::session::FailedCall;
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_message::Message;

use crate::declared;
use crate::error::Unusable;
use crate::events::DeliveryCheck;
use crate::fault::{Fault, Point};
use crate::finding::{Finding, Leftover, Test};
use crate::problem::Problem;
use crate::random;
use crate::rules::IN_TIME;
use crate::run::{Played, play};
use crate::scenario::Scenario;
use crate::select::{self, Chosen, Selection};
use crate::target::Target;
use shrink::shrink;

/// The basic scenarios. If a sink fails one of them, the other tests are skipped.
const SIMPLEST: [&str; 3] = ["snapshot", "empty-batches", "inserts"];

/// The scenario that a sink must pass before faults are injected, since most faults cause a
/// conflict.
const CONFLICT: &str = "conflict";

/// The error with which the SDKs stop a sink that only puts and deletes, instead of keeping stale rows.
const NEEDS_CLEAR: &str = "snapshot-needs-clear";
const LACKS_CLEAR: &str = "the sink has no `clear`, so it stops when a snapshot is repeated, for \
                           example after a crash during the first one; those runs ended there";

const REPEATS_BATCH: &str = "the sink never finishes a batch that is larger than a quota's window, \
    because each retry starts over; acknowledge the events that were accepted. That run ended there";

/// What is run, and how much of it.
#[derive(Clone, Debug)]
pub struct Options {
    /// The scenarios.
    pub scenarios: Vec<Scenario>,
    /// Only the tests that these select. If there are none, all.
    pub only: Vec<Selection>,
    /// Faults are injected at no more than this many of a scenario's first calls.
    pub calls: u64,
    /// The number of random scenarios with random faults.
    pub random: u64,
    /// The seed of the first random scenario. The others use consecutive seeds.
    pub seed: u64,
    /// The number of concurrent runs.
    pub jobs: usize,
    /// Whether to end with the first finding.
    pub fail_fast: bool,
}

/// The progress of an attack, which can be read while it runs.
#[derive(Debug, Default)]
pub struct Progress {
    /// Runs so far.
    pub runs: AtomicU64,
    leftovers: Mutex<Vec<Leftover>>,
    skipped: Mutex<Vec<(String, String)>>,
}

impl Progress {
    /// The scenarios that do not apply to the sink, each with the reason.
    pub fn skipped(&self) -> Vec<(String, String)> {
        let skipped = self.skipped.lock();
        skipped.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn skip(&self, scenario: &str, reason: &str) {
        let mut skipped = self.skipped.lock().unwrap_or_else(PoisonError::into_inner);
        skipped.push((scenario.into(), reason.into()));
    }

    /// What the runs so far could not remove from the target.
    pub fn leftovers(&self) -> Vec<Leftover> {
        let leftovers = self.leftovers.lock();
        leftovers.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Everything that the runs of one attack have in common.
pub(crate) struct Arena<T> {
    pub(crate) target: T,
    /// Prefixes the names of runs. Unique per attack, because earlier attacks may have left data.
    token: String,
    progress: Arc<Progress>,
}

impl<T: Target> Arena<T> {
    /// Plays a scenario in a new place.
    pub(crate) async fn play(&self, scenario: &Scenario, points: &[Point]) -> Played {
        let mut played = self.play_once(scenario, points).await;
        if played
            .refusal()
            .is_some_and(|refusal| refusal.failure.code == NEEDS_CLEAR)
        {
            played.problem = None;
            played.caveats.push(LACKS_CLEAR);
            played.was_stopped = true;
        }
        let sends_events = self.target.facts().guarantee == Guarantee::AtLeastOnce;
        if sends_events
            && scenario.quota.is_some()
            && matches!(played.problem, Some(Problem::Ended(_)))
            && played.refusal().is_none()
        {
            played.problem = None;
            played.caveats.push(REPEATS_BATCH);
            played.was_stopped = true;
        }
        let refusal = if scenario.may_reject && points.is_empty() {
            played.refusal()
        } else {
            None
        };
        let Some(FailedCall { call, failure }) = refusal else {
            return played;
        };
        // A sink may stop at what its target cannot hold, if it takes the rest.
        let (what, rest) = match *call {
            "open" if self.target.declared_tables().is_empty() => {
                ("does not accept these views", Scenario::plain())
            }
            _ => (
                "fails on a row instead of rejecting it",
                scenario.with_first_row(),
            ),
        };
        let note = format!(
            "{}: the sink {what}: {}; that run ended there",
            scenario.name, failure.message
        );
        if self.play_once(&rest, &[]).await.problem.is_none() {
            played.problem = None;
            played.calls = 0;
            played.notes = vec![note];
            played.was_stopped = true;
        }
        played
    }

    async fn play_once(&self, scenario: &Scenario, points: &[Point]) -> Played {
        let run = self.progress.runs.fetch_add(1, Relaxed);
        let run = format!("{}{run}", self.token);
        // In a debug build, every caller's stack frame would hold several copies of this large future.
        let mut played = Box::pin(play(&self.target, &run, scenario, points)).await;
        let leftovers = self.progress.leftovers.lock();
        let mut leftovers = leftovers.unwrap_or_else(PoisonError::into_inner);
        leftovers.extend(played.leftover.take());
        played
    }
}

/// Why an attack ends early.
enum End {
    /// A finding has made further tests unnecessary.
    Enough,
    Unusable(Unusable),
}

impl From<Unusable> for End {
    fn from(reason: Unusable) -> Self {
        Self::Unusable(reason)
    }
}

/// The reason to skip all remaining tests after `finding`, if there is one.
fn ends_all(finding: &Finding) -> Option<&'static str> {
    if SIMPLEST.contains(&finding.id.as_str()) {
        Some("this is one of the basic scenarios that the others depend on, so they were skipped")
    } else if *finding.rule == IN_TIME {
        Some("an unresponsive sink would make every further test slow, so they were skipped")
    } else {
        None
    }
}

/// Attacks a sink. `token` must differ between attacks on the same target. `tell` gets each result
/// as soon as it is available.
///
/// # Errors
/// [`Unusable`] when nothing can be proven.
pub async fn attack<T: Target>(
    target: T,
    token: &str,
    options: Options,
    progress: Arc<Progress>,
    mut tell: impl FnMut(&Test),
) -> Result<Vec<Test>, Unusable> {
    let arena = Arena {
        target,
        token: format!("{token}x"),
        progress,
    };
    let mut tests: Vec<Test> = Vec::new();
    let add = |mut test: Test| {
        let ends = test.finding.as_ref().and_then(ends_all);
        let note = ends.map(|reason| format!("{}: {reason}", test.id));
        test.notes.extend(note);
        if test.finding.is_some() && test.id == CONFLICT {
            let note = "conflict: most faults lead to a conflict, so none was injected";
            test.notes.push(note.into());
        }
        tell(&test);
        let is_enough = ends.is_some() || options.fail_fast && test.finding.is_some();
        tests.push(test);
        if is_enough { Err(End::Enough) } else { Ok(()) }
    };
    match arena.all(&options, add).await {
        Ok(()) | Err(End::Enough) => Ok(tests),
        Err(End::Unusable(reason)) => {
            // Earlier findings remain valid, and may be what has made the target unusable.
            let found = tests.iter_mut().rfind(|test| test.finding.is_some());
            let Some(found) = found else {
                return Err(reason);
            };
            found.notes.push(format!("the test ended early: {reason}"));
            Ok(tests)
        }
    }
}

impl<T: Target> Arena<T> {
    async fn all(
        &self,
        options: &Options,
        mut add: impl FnMut(Test) -> Result<(), End>,
    ) -> Result<(), End> {
        let is_for_events = self.target.facts().guarantee == Guarantee::AtLeastOnce;
        select::check(&options.only, &options.scenarios, is_for_events)?;
        let is_right = Cell::new(true);
        let knows_conflicts = Cell::new(true);
        let mut add = |test: Test| {
            let has_passed = test.finding.is_none();
            is_right.set(is_right.get() && has_passed);
            knows_conflicts.set(knows_conflicts.get() && (has_passed || test.id != CONFLICT));
            add(test)
        };
        let adapted = declared::adapt(self.target.declared_tables(), &options.scenarios)?;
        for (Scenario { name, .. }, adapted) in options.scenarios.iter().zip(adapted) {
            let chosen = Chosen::of(&options.only, name);
            let mut scenario = match adapted {
                Ok(scenario) => scenario,
                Err(reason) if options.only.is_empty() => {
                    self.progress.skip(name, reason);
                    continue;
                }
                Err(reason) if chosen.is_any() => {
                    let reason = format!("{name} does not apply: {reason}");
                    return Err(Unusable::Selection(reason.into()).into());
                }
                Err(_) => continue,
            };
            scenario.has_faults &= knows_conflicts.get() || !options.only.is_empty();
            let scenario = &scenario;
            if let Some(sinks) = self.unmet_requirement(scenario) {
                if options.only.is_empty() {
                    self.progress.skip(name, &format!("only for {sinks}"));
                } else if chosen.is_any() {
                    let reason = format!("{} is for {sinks}", scenario.name);
                    return Err(Unusable::Selection(reason.into()).into());
                }
                continue;
            }
            // Sinks that get values as text were not written for nested types, so this is opt-in
            // for them.
            let is_typed = self.target.schema_policy().value_form().is_typed();
            if scenario.name == "nested-types" && !is_typed && options.only.is_empty() {
                self.progress.skip(name, "only for sinks with typed values");
                continue;
            }
            if is_for_events && scenario.is_for_states() {
                if options.only.is_empty() {
                    self.progress.skip(name, "only for sinks that store rows");
                }
            } else if chosen.is_any() {
                self.chosen(scenario, &chosen, options, &mut add).await?;
            }
        }
        let seeds = options.seed..options.seed.saturating_add(options.random);
        // After a failure, random scenarios would only report the same bug under other ids.
        let is_worth = is_right.get() || !options.only.is_empty();
        if !is_worth && !seeds.is_empty() {
            self.progress.skip(random::ALL, "another test has failed");
        }
        if is_worth && !seeds.is_empty() && Chosen::of(&options.only, random::ALL).is_any() {
            let about = format!("Random changes and faults, from seed {}.", seeds.start);
            let runs = seeds.map(|seed| self.random_scenario(seed, is_for_events));
            let test = self.many("random".into(), about, runs, options.jobs);
            add(test.await?)?;
        }
        for seed in select::seeds(&options.only) {
            let (scenario, points) = self.random_scenario(seed, is_for_events);
            let mut chosen = Chosen::of(&options.only, &scenario.name);
            if chosen.is_whole && !points.is_empty() {
                chosen.points.push(points);
            }
            self.chosen(&scenario, &chosen, options, &mut add).await?;
        }
        Ok(())
    }

    /// The kind of sink that a scenario needs, if the sink under test is of another kind.
    fn unmet_requirement(&self, scenario: &Scenario) -> Option<&'static str> {
        if scenario.changes_schema() && !self.target.schema_policy().sink_follows {
            return Some("sinks with \"mz:schema-changes\": true in their configuration schema");
        }
        // Any other sink repeats its whole batch, which may never fit into a window.
        let resumes =
            self.target.is_leased() || self.target.facts().guarantee == Guarantee::AtLeastOnce;
        if scenario.quota.is_some() && !resumes {
            return Some("leased sinks and sinks that send events");
        }
        if scenario.changes_schema() && self.target.facts().seeds {
            return Some("configurations without `test.seed`");
        }
        // The host removes the row of a duplicated key until the key is unique again.
        if scenario.name == "key-violation" && self.target.facts().never_deletes {
            return Some("sinks that delete");
        }
        let other_rows = self.target.schema_policy().other_rows;
        if scenario.is_shared && other_rows.is_some_and(|choice| choice != OtherRows::Keep) {
            return Some("configurations whose `target.other_rows` is \"keep\" or unset");
        }
        let can_share = self.target.is_leased() && self.target.facts().envelope == Envelope::Upsert;
        (scenario.is_shared && !can_share).then_some("leased sinks with a key")
    }

    /// Runs the selected tests of a scenario: first without faults, and then with them.
    async fn chosen(
        &self,
        scenario: &Scenario,
        chosen: &Chosen,
        options: &Options,
        add: &mut impl FnMut(Test) -> Result<(), End>,
    ) -> Result<(), End> {
        let (test, played) = self.once(scenario, &[]).await?;
        let is_right = test.finding.is_none();
        add(test)?;
        for points in &chosen.points {
            if is_right && played.calls == 0 {
                return Err(End::Unusable(no_call(&id(scenario, points), points[0], 0)));
            }
            let (test, played) = self.once(scenario, points).await?;
            // Random faults are chosen before the calls are known, so they may miss.
            let missed = if random::seed(&scenario.name).is_none() {
                played.missed
            } else {
                None
            };
            if let Some(point) = missed
                && test.finding.is_none()
            {
                return Err(End::Unusable(no_call(&test.id, point, played.calls)));
            }
            add(test)?;
        }
        let has_faults = scenario.has_faults || !chosen.faults.is_empty();
        if !is_right || !has_faults {
            return Ok(());
        }
        for fault in Fault::every() {
            let is_asked_for = chosen.faults.contains(&fault);
            if !chosen.is_whole && !is_asked_for {
                continue;
            }
            let name = format!("{}/{}", scenario.name, fault.name());
            let calls = 1..=played.calls.min(options.calls);
            let mut points = Vec::from_iter(calls.map(|call| Point { call, fault }));
            points.retain(|point| !played.impossible.contains(point));
            if !points.is_empty() {
                let about = format!("At each call: {}.", fault.told());
                let run = |point: Point| (scenario.clone(), vec![point]);
                let runs = points.into_iter().map(run);
                add(self.many(name, about, runs, options.jobs).await?)?;
            } else if is_asked_for {
                let text = format!("{name}: the sink makes no call to which this fault applies");
                return Err(End::Unusable(Unusable::Selection(text.into())));
            }
        }
        Ok(())
    }
}

/// The error for a selected fault that could not be injected.
fn no_call(id: &str, Point { call, fault }: Point, calls: u64) -> Unusable {
    Unusable::Selection(match call {
        _ if calls == 0 => format!("{id}: in this scenario, the sink makes no call").into(),
        call if (1..=calls).contains(&call) => {
            let name = fault.name();
            Message::new(format!("{id}: {name} does not apply to call {call}"))
                .advise("choose another call or fault")
        }
        _ => {
            format!("{id}: there is no call {call}; in this run, the sink makes calls 1 to {calls}")
                .into()
        }
    })
}

/// The id of a run.
fn id(scenario: &Scenario, points: &[Point]) -> String {
    let points: Vec<_> = points.iter().map(Point::to_string).collect();
    match points.is_empty() {
        true => scenario.name.clone(),
        false => format!("{}/{}", scenario.name, points.join("+")),
    }
}

impl<T: Target> Arena<T> {
    /// One run.
    async fn once(
        &self,
        scenario: &Scenario,
        points: &[Point],
    ) -> Result<(Test, Played), Unusable> {
        let mut played = self.play(scenario, points).await;
        let mut took = played.took;
        let started = Instant::now();
        let finding = self.finding(scenario, points, &mut played).await?;
        took += started.elapsed();
        let mut notes = std::mem::take(&mut played.notes);
        notes.extend(played.caveats.iter().map(ToString::to_string));
        let test = Test {
            id: id(scenario, points),
            about: match points.first() {
                Some(point) => point.fault.told().into(),
                None => scenario.about.clone(),
            },
            runs: 1,
            took,
            was_stopped: played.was_stopped,
            delivery_check: played.delivery_check,
            notes,
            finding,
        };
        Ok((test, played))
    }

    fn random_scenario(&self, seed: u64, is_for_events: bool) -> (Scenario, Vec<Point>) {
        let (scenario, points) = random::scenario(seed, is_for_events);
        let tables = self.target.declared_tables();
        (declared::adapt_random(tables, scenario), points)
    }

    /// One test of several runs. It ends with the first finding.
    async fn many(
        &self,
        name: String,
        about: String,
        runs: impl Iterator<Item = (Scenario, Vec<Point>)>,
        jobs: usize,
    ) -> Result<Test, Unusable> {
        let started = Instant::now();
        // Runs that have started must finish, or they would not clean up.
        let has_problem = AtomicBool::new(false);
        let runs = runs.take_while(|_| !has_problem.load(Relaxed));
        let runs = runs.map(|(scenario, points)| async {
            let played = self.play(&scenario, &points).await;
            (scenario, points, played)
        });
        let mut played = futures::stream::iter(runs).buffered(jobs.max(1));
        let mut count = 0;
        let mut was_stopped = false;
        let mut delivery_check = DeliveryCheck::default();
        let mut found = None;
        let mut notes = BTreeSet::<&str>::new();
        while let Some(run) = played.next().await {
            if found.is_some() {
                continue;
            }
            count += 1;
            notes.extend(&run.2.caveats);
            was_stopped |= run.2.was_stopped;
            delivery_check = delivery_check.max(run.2.delivery_check);
            if run.2.problem.is_some() {
                has_problem.store(true, Relaxed);
                found = Some(run);
            }
        }
        let finding = match found {
            Some((scenario, points, mut played)) => {
                self.finding(&scenario, &points, &mut played).await?
            }
            None => None,
        };
        Ok(Test {
            id: name,
            about,
            runs: count,
            was_stopped,
            delivery_check,
            took: started.elapsed(),
            notes: notes.into_iter().map(Into::into).collect(),
            finding,
        })
    }

    /// What a run has found, in the smallest scenario that shows it.
    async fn finding(
        &self,
        scenario: &Scenario,
        points: &[Point],
        played: &mut Played,
    ) -> Result<Option<Finding>, Unusable> {
        if let Some(Problem::Unusable(reason)) = &played.problem {
            return Err(Unusable::Target(reason.clone()));
        }
        let Some(first) = played.diagnose(scenario, points) else {
            return Ok(None);
        };
        let trace = std::mem::take(&mut played.trace);
        let (small, diagnosis, trace) = shrink(self, scenario, points, (first, trace)).await;
        Ok(Some(Finding {
            id: id(scenario, points),
            rule: diagnosis.rule,
            what: diagnosis.what,
            details: diagnosis.details,
            scenario: small.to_string(),
            trace,
        }))
    }
}
