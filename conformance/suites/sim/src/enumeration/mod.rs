//! Runs every small history through the real worker and commands, because the rules of delivery fail
//! in combinations that random seeds rarely meet.
//!
//! ```text
//!  scenario ──> walk ──> case ──> deployment ──> driver and core ──> process ──> api
//!  (target,     (every   (steps,                                     (sink)      (target)
//!   history)     stop)    operator) ──> promises ──> known (failures)
//! ```
//!
//! A history has up to three keys, two views and three transactions. `known-failures.txt` explains the
//! names of the cases. The sandbox and the health verdict are outside the driver, and so not covered.

mod api;
mod case;
mod deployment;
mod known;
mod letters;
mod process;
mod promises;
mod scenario;
mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::ops::Bound::{Included, Unbounded};
use std::sync::{Arc, Mutex, PoisonError};

use known::KnownFailures;
use scenario::Scenario;
use walk::Walk;

const KNOWN_FAILURES: &str = include_str!("../../known-failures.txt");

/// The changes in the longest history that the quick slice samples.
const QUICK_CHANGES: usize = 3;

/// The quick slice has one in this many scenarios.
const QUICK_SCENARIOS: u64 = 400;

/// The quick slice has one in this many of the stops and quotas of its scenarios.
const QUICK_BRANCHES: u64 = 8;

/// How many times more often a scenario is sampled if its target merges records, because few do.
const MERGING_WEIGHT: u64 = 20;

/// The cases to run.
#[derive(Clone, Debug)]
pub enum Enumeration {
    /// A fixed sample of the cases, and those that are listed as known failures.
    Quick,
    /// The listed cases, and all cases of some scenarios.
    Bounded {
        /// The most changes in a history. None has more than nine.
        changes: usize,
        /// Takes one in this many scenarios.
        step: NonZero<usize>,
        /// Takes only the scenarios whose names contain this text.
        matching: String,
    },
    /// The case with this name, whose requests are traced.
    Case(String),
}

/// The result of an enumeration.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of combinations of a target, a sink and a history.
    pub scenarios: u64,
    /// The number of checked sequences of steps.
    pub cases: u64,
    /// The number of workers and commands that were run.
    pub processes: u64,
    /// The name of each failing case, with the promise that it breaks.
    pub failures: BTreeSet<String>,
    /// The number of failures by their known cause.
    pub causes: BTreeMap<String, u64>,
    /// The differences from the known failures. The enumeration has passed if there are none.
    pub differences: Vec<String>,
    /// The requests of [`Enumeration::Case`].
    pub trace: Vec<String>,
}

/// Decides which cases run. A sample depends only on their names, so it outlasts changes of the product.
struct Selection<'a> {
    /// The most changes in a sampled scenario.
    changes: usize,
    /// The sampling interval for scenarios.
    scenarios: u64,
    /// The sampling interval for the stops and quotas of a sampled scenario.
    branches: u64,
    /// The text in the name of every sampled scenario.
    matching: &'a str,
    /// Cases that run in any event, each followed by a space and any text.
    named: BTreeSet<&'a str>,
    is_traced: bool,
}

impl Selection<'_> {
    /// Whether a named case begins with `prefix`.
    fn names(&self, prefix: &str) -> bool {
        let mut later = self.named.range::<str, _>((Included(prefix), Unbounded));
        later.next().is_some_and(|named| named.starts_with(prefix))
    }

    /// Returns the scenarios to walk, each with whether it is sampled.
    fn scenarios(&self) -> impl Iterator<Item = (Scenario, bool)> {
        let is_chosen = |scenario: &Scenario| {
            let name = scenario.to_string();
            let weight = if scenario.shape.merges_records() {
                MERGING_WEIGHT
            } else {
                1
            };
            name.contains(self.matching) && is_sampled(&name, self.scenarios.div_ceil(weight))
        };
        let sampled = Scenario::all(self.changes).filter(is_chosen);
        let mut named = Vec::from_iter(self.named.iter().filter_map(|name| Scenario::parse(name)));
        named.dedup();
        // The sampled scenarios include their named cases.
        named.retain(|scenario| scenario.changes() > self.changes || !is_chosen(scenario));
        let named = named.into_iter().map(|scenario| (scenario, false));
        sampled.map(|scenario| (scenario, true)).chain(named)
    }
}

fn is_sampled(name: &str, step: u64) -> bool {
    seahash::hash(name.as_bytes()).is_multiple_of(step)
}

impl Enumeration {
    /// Runs the cases, and compares their failures with the known ones.
    ///
    /// # Errors
    /// When the list of known failures is malformed, or no case has the given name.
    pub fn run(&self, threads: usize) -> Result<Summary, String> {
        let known = KnownFailures::parse(KNOWN_FAILURES)?;
        let (changes, scenarios, branches, matching) = match self {
            Self::Quick => (QUICK_CHANGES, QUICK_SCENARIOS, QUICK_BRANCHES, ""),
            Self::Bounded {
                changes,
                step,
                matching,
            } => (*changes, step.get() as u64, 1, &**matching),
            Self::Case(name) => return trace(name),
        };
        let selection = Selection {
            changes,
            scenarios,
            branches,
            matching,
            named: known.listed().collect(),
            is_traced: false,
        };
        let mut summary = walk(&selection, threads);
        summary.causes = known.count(&summary.failures);
        summary.differences = known.compare(&summary.failures, matches!(self, Self::Quick));
        // The limits describe the mix of all targets.
        if matching.is_empty() {
            let excesses = known.excesses(&summary.causes, summary.cases);
            summary.differences.extend(excesses);
        }
        Ok(summary)
    }
}

fn trace(name: &str) -> Result<Summary, String> {
    let line = format!("{name} ");
    let selection = Selection {
        changes: 0,
        scenarios: 1,
        branches: 1,
        matching: "",
        named: [line.as_str()].into(),
        is_traced: true,
    };
    let summary = walk(&selection, 1);
    if summary.trace.iter().any(|line| line == name) {
        Ok(summary)
    } else {
        Err(format!("there is no case {name:?}"))
    }
}

fn walk(selection: &Selection<'_>, threads: usize) -> Summary {
    let scenarios = Mutex::new(selection.scenarios());
    let total = Mutex::new(Summary::default());
    let next = || {
        scenarios
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .next()
    };
    let work = || {
        let mut summary = Summary::default();
        while let Some((scenario, is_sampled)) = next() {
            let mut walk = Walk {
                scenario: Arc::new(scenario),
                selection,
                summary: &mut summary,
            };
            walk.run(is_sampled);
        }
        let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
        total.scenarios += summary.scenarios;
        total.cases += summary.cases;
        total.processes += summary.processes;
        total.failures.extend(summary.failures);
        total.trace.extend(summary.trace);
    };
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(work);
        }
    });
    total.into_inner().unwrap_or_else(PoisonError::into_inner)
}
