//! One path through a scenario: its steps, and what an operator does between them.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::deployment::{Deployment, End};
use super::process::{Log, Request, Stop};
use super::promises::{Oracle, Replay, Violation};
use super::scenario::{KEYS, Key, Rows, Scenario, Value};

/// How often an operator starts a process that keeps failing. Each key can have had its turn by then.
const ATTEMPTS: usize = KEYS + 2;

/// The runs within which a sink must finish under a quota. At one row a night, that is enough for a
/// `clear`, nine changes and an edit.
const NIGHTS: u8 = 12;

// The processes that a violation can be blamed on.
const WORKER: &str = "worker";
const REPLAY: &str = "replay";
const REPAIR: &str = "repair";

/// An event in the life of a simulated sink, such as a run or a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The sink runs as `run --once` does.
    Run,
    /// Runs with this many requests each until the sink finishes, while this key changes after each.
    Nights(u64, Option<Key>),
    /// Runs without a limit until the sink finishes, and completes an interrupted repair.
    Rest,
    /// Like `Rest`, but the history is lost from now on.
    Resync,
    Replay,
    /// Makes the target accept bad rows, and replays.
    FixAndReplay,
    /// Removes the committed rows from the target, and repairs it.
    Repair,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run => write!(f, "run"),
            Self::Nights(quota, None) => write!(f, "nights={quota}"),
            Self::Nights(quota, Some(key)) => write!(f, "nights={quota},changing={key}"),
            Self::Rest => write!(f, "rest"),
            Self::Resync => write!(f, "lose-history"),
            Self::Replay => write!(f, "replay"),
            Self::FixAndReplay => write!(f, "fix-and-replay"),
            Self::Repair => write!(f, "repair"),
        }
    }
}

/// The state after some steps. A clone continues independently.
#[derive(Clone)]
pub(super) struct Case {
    deployment: Deployment,
    oracle: Oracle,
    /// The keys whose records were removed from the target, and have not been written or rejected since.
    lost: Vec<Key>,
    /// Whether the last worker has not caught up.
    pub(super) is_behind: bool,
    /// Whether a replay has left work for the next worker.
    awaits_worker: bool,
    /// The number of requests in the last process.
    pub(super) requests: u64,
    /// The promises that were broken so far, each with the kind of process that broke it.
    pub(super) violations: BTreeSet<(Violation, &'static str)>,
    /// The number of workers and commands so far.
    pub(super) processes: u64,
    /// A line for each process, if they are wanted.
    pub(super) trace: Option<Vec<String>>,
}

impl Case {
    pub(super) fn new(scenario: &Arc<Scenario>, is_traced: bool) -> Self {
        Self {
            deployment: Deployment::new(scenario.clone()),
            oracle: Oracle::new(scenario.clone()),
            lost: Vec::new(),
            is_behind: true,
            awaits_worker: false,
            requests: 0,
            violations: BTreeSet::new(),
            processes: 0,
            trace: is_traced.then(Vec::new),
        }
    }

    pub(super) fn commit(&mut self, rows: Rows) {
        let time = self.deployment.commit(&self.oracle.view(), &rows);
        self.oracle.committed(time, rows);
    }

    /// Whether a sink that has resumed so far has rows that a resync could send: those of an
    /// unfinished batch, or rejected ones.
    pub(super) fn has_unfinished_rows(&self) -> bool {
        self.deployment.retains_history && (self.is_behind || !self.deployment.letters().is_empty())
    }

    /// Returns the commands that would have something to write.
    pub(super) fn commands(&self) -> Vec<Step> {
        let scenario = &self.deployment.scenario;
        let frontier = self.deployment.frontier();
        // A command reads the committed frontier, so without history a worker must catch up first.
        if self.is_behind && !self.deployment.retains_history {
            return Vec::new();
        }
        let mut letters = self.deployment.letters();
        letters.retain(|letter| Some(letter.time) < frontier);
        let has_bad = letters
            .iter()
            .any(|letter| letter.value == Some(Value::Bad));
        let can_verify = !scenario.shape.sends_events();
        let commands = [
            (Step::Replay, !letters.is_empty()),
            (Step::FixAndReplay, has_bad),
            (
                Step::Repair,
                can_verify && !self.committed_records().is_empty(),
            ),
        ];
        let useful = commands.into_iter().filter(|(_, is_useful)| *is_useful);
        useful.map(|(step, _)| step).collect()
    }

    fn committed_rows(&self) -> Rows {
        self.oracle
            .rows_below(self.deployment.frontier().unwrap_or(0))
    }

    /// Returns the keys whose records equal their committed rows.
    fn committed_records(&self) -> Vec<Key> {
        let rows = self.committed_rows();
        let api = &self.deployment.environment.api;
        let is_stored = |key: &Key| rows[*key].is_some() && api.is_right(&rows, *key);
        (0..KEYS).filter(is_stored).collect()
    }

    /// Takes one step. Returns false if the sink can never get beyond it.
    pub(super) fn take(&mut self, step: Step, stop: Option<Stop>) -> bool {
        match step {
            Step::Run => drop(self.run(stop)),
            Step::Nights(quota, changing) => return self.run_nightly(quota, changing),
            Step::Rest => return self.rest(),
            Step::Resync => {
                self.deployment.retains_history = false;
                return self.rest();
            }
            Step::Replay | Step::FixAndReplay => {
                self.deployment.environment.api.accepts_bad |= step == Step::FixAndReplay;
                let replay = if self.is_behind {
                    Replay::DuringBatch
                } else {
                    Replay::AtRest
                };
                self.oracle.begin_replay(&self.deployment.letters(), replay);
                let (end, log) = self.deployment.replay(stop);
                // A replay has only its own rows, so a worker repeats the puts that its deletes overtake.
                let is_late_delete = |request: &Request| {
                    request.change.value.is_none() && self.oracle.awaits_delete(request.change.key)
                };
                self.awaits_worker |= log.requests.iter().any(is_late_delete);
                self.judge(REPLAY, &end, &log, self.committed_rows());
                if end == End::Stopped {
                    self.oracle.excuse_conflicts(&log.requests);
                }
            }
            Step::Repair => {
                let lost = self.committed_records();
                let shape = self.deployment.scenario.shape;
                for key in &lost {
                    self.deployment.environment.api.records[shape.record_of(*key)] = None;
                }
                self.oracle.forget(|key| lost.contains(&key));
                self.lost = lost;
                self.repair(stop);
            }
        }
        true
    }

    /// Catches up, and completes an interrupted repair.
    fn rest(&mut self) -> bool {
        let catch_up = |case: &mut Self| case.persist(WORKER, |case| case.run(None));
        catch_up(self)
            && (self.lost.is_empty()
                || (self.persist(REPAIR, |case| case.repair(None)) && catch_up(self)))
    }

    /// Starts a process until it finishes, and returns whether it has.
    fn persist(&mut self, name: &'static str, start: impl Fn(&mut Self) -> Attempt) -> bool {
        let mut last_error = String::new();
        for _ in 0..ATTEMPTS {
            match start(self) {
                Attempt::Finished => return true,
                Attempt::Stopped { .. } => {}
                Attempt::Refused => self.start_rejecting(),
                Attempt::Failed(error) => last_error = error,
            }
        }
        self.blame(name, [Violation::Stuck(last_error)]);
        false
    }

    fn run_nightly(&mut self, quota: u64, changing: Option<Key>) -> bool {
        let mut last_error = None;
        let mut has_refusals = false;
        for night in 0..NIGHTS {
            last_error = None;
            match self.run(Some(Stop::Quota(quota))) {
                Attempt::Finished => return true,
                // The first nights can have refusals that have nothing to do with the end.
                Attempt::Stopped { was_refused } => {
                    has_refusals |= was_refused && night > NIGHTS / 2
                }
                Attempt::Refused => self.start_rejecting(),
                Attempt::Failed(error) => last_error = Some(error),
            }
            if let Some(key) = changing {
                let mut rows = self.oracle.view();
                // No history has these values.
                rows[key] = Some(Value::Valid(KEYS as u8 + night));
                self.commit(rows);
            }
        }
        let starved = Violation::Starved { has_refusals };
        self.blame(WORKER, [last_error.map_or(starved, Violation::Stuck)]);
        false
    }

    fn blame(&mut self, process: &'static str, violations: impl IntoIterator<Item = Violation>) {
        let blamed = violations.into_iter().map(|violation| (violation, process));
        self.violations.extend(blamed);
    }

    /// Follows the advice of an error: sets the webhook's `statuses`, or updates the component.
    fn start_rejecting(&mut self) {
        self.deployment.environment.rejects = true;
        // The host cannot know whether a new component writes the same records.
        let has_new_component = !self.deployment.scenario.shape.sends_events();
        self.oracle.forget(|_| has_new_component);
    }

    fn run(&mut self, stop: Option<Stop>) -> Attempt {
        let letters = matches!(stop, Some(Stop::Quota(_))).then(|| self.deployment.letters());
        let (end, log) = self.deployment.run(stop);
        self.is_behind = end != End::Finished;
        self.awaits_worker = false;
        let attempt = self.judge(WORKER, &end, &log, self.oracle.view());
        if let Some(letters) = letters
            && end == End::Stopped
        {
            let api = &self.deployment.environment.api;
            self.blame(
                WORKER,
                self.oracle.check_priority(&log.requests, api, &letters),
            );
        }
        attempt
    }

    fn repair(&mut self, stop: Option<Stop>) -> Attempt {
        let (end, log) = self.deployment.repair(&self.lost, stop);
        if end == End::Finished {
            self.lost.clear();
            self.compare();
        }
        self.judge(REPAIR, &end, &log, self.committed_rows())
    }

    /// Closes the dead letters of the keys that are right, as the comparison after a repair does.
    fn compare(&mut self) {
        let rows = self.committed_rows();
        let frontier = self.deployment.frontier().unwrap_or(0);
        let environment = &mut self.deployment.environment;
        for key in (0..KEYS).filter(|key| environment.api.is_right(&rows, *key)) {
            environment.deliveries.close(key, frontier);
        }
        environment.deliveries.store(false);
    }

    /// Checks a process that was to bring the target to the rows `goal`.
    fn judge(&mut self, name: &'static str, end: &End, log: &Log, goal: Rows) -> Attempt {
        self.requests = log.traffic.mutations;
        self.processes += 1;
        let letters = self.deployment.letters();
        if let Some(trace) = &mut self.trace {
            let requests: Vec<_> = log.requests.iter().map(ToString::to_string).collect();
            let requests = requests.join(", ");
            let letters = letters.len();
            trace.push(format!(
                "{name}: {requests} -> {end:?}, {letters} dead letters"
            ));
        }
        let mut violations = self.oracle.observe(&log.requests);
        // The next comparison finds a row that was written, and excuses one with a dead letter.
        self.lost.retain(|key| {
            let is_written =
                |request: &Request| request.change.key == *key && request.refusal.is_none();
            !log.requests.iter().any(is_written) && self.oracle.open_letters(&letters, *key) == 0
        });
        let api = &self.deployment.environment.api;
        let attempt = match end {
            End::Finished if self.is_behind || self.awaits_worker => Attempt::Finished,
            End::Finished => {
                // A wrong state outlasts the process that has caused it.
                let is_new =
                    |found: &Violation| self.violations.iter().all(|(old, _)| old != found);
                let found =
                    self.oracle
                        .check_at_rest(api, &self.deployment.open_letters(), &self.lost);
                violations.extend(found.into_iter().filter(is_new));
                Attempt::Finished
            }
            End::Stopped => Attempt::Stopped {
                was_refused: log.requests.iter().any(|request| request.refusal.is_some()),
            },
            End::Failed(error)
                if error.starts_with("status-")
                    && Oracle::explains_failure(&log.requests, api, &goal) =>
            {
                Attempt::Refused
            }
            End::Failed(error) => {
                let error = match log.requests.last().filter(|last| last.refusal.is_some()) {
                    Some(last) if last.change.value.is_some() => format!("{error}:put"),
                    Some(_) => format!("{error}:delete"),
                    None => error.clone(),
                };
                violations.push(Violation::NeedlessFailure(error.clone()));
                Attempt::Failed(error)
            }
        };
        self.blame(name, violations);
        attempt
    }
}

/// How a process has ended, as an operator sees it.
enum Attempt {
    Finished,
    Stopped {
        /// Whether the target has refused a row before the stop.
        was_refused: bool,
    },
    /// The sink has failed on a row that the target would refuse in any order.
    Refused,
    Failed(String),
}
