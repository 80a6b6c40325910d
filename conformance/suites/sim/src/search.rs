//! Runs many seeds, finds the first one that fails, and reduces its profile.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::bug::Bug;
use crate::profile::{Fault, Profile, Strike};
use crate::run::{Report, run};

/// A seed that violated a rule.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The violated rule.
    pub broken: String,
    /// A description of the smallest profile that still violates a rule.
    pub profile: String,
    /// The command-line arguments that repeat it.
    pub repeat: String,
    /// The last events of that run.
    pub last: Vec<String>,
}

/// The totals of all runs.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The number of seeds. Each was run twice.
    pub seeds: u64,
    /// Events in all.
    pub events: u64,
    /// The number of workers that were started.
    pub workers: u64,
    /// The number of checkpoint changes.
    pub commits: u64,
    /// The simulated time, in seconds.
    pub simulated_seconds: u64,
    /// How often each fault, response and end happened.
    pub counts: BTreeMap<&'static str, u64>,
}

/// The seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The first seed.
    pub first: u64,
    /// How many.
    pub seeds: u64,
    /// A deliberate bug to add.
    pub bug: Option<Bug>,
    /// Threads to use.
    pub threads: usize,
}

/// How the profile of a seed is reduced.
#[derive(Clone, Debug, Default)]
pub struct Cut {
    /// The run ends after this many steps.
    pub steps: Option<u64>,
    /// The names of kinds of faults that are disabled.
    pub without: Vec<String>,
    /// Instead, run without faults except this one, such as `kill@17`.
    pub strike: Option<String>,
    /// Whether to show every event, not only the last ones.
    pub all: bool,
}

/// The changes that are made to a profile before it is run.
#[derive(Clone, Copy, Debug, Default)]
struct Smaller<'a> {
    steps: Option<u64>,
    without: &'a [Fault],
}

fn profile(seed: u64, smaller: Smaller<'_>) -> Profile {
    let mut profile = Profile::draw(seed);
    profile.steps = smaller.steps.unwrap_or(profile.steps);
    for fault in smaller.without {
        profile.faults = profile.faults.without(*fault);
    }
    profile
}

/// Runs one seed twice. Returns a description of its profile, and the result.
///
/// # Errors
/// When `cut` contains an unknown name.
pub fn run_seed(seed: u64, cut: &Cut, bug: Option<Bug>) -> Result<(String, Report), String> {
    if let Some(text) = &cut.strike {
        let strike = Strike::parse(text).ok_or_else(|| format!("there is no strike {text:?}"))?;
        let mut profile = Profile::quiet(seed, Some(strike));
        if cut.all {
            profile.kept = usize::MAX;
        }
        return Ok((profile.describe(), twice(&profile, bug)));
    }
    let without = cut
        .without
        .iter()
        .map(|name| {
            let fault = Fault::ALL.iter().find(|fault| fault.name() == name);
            fault
                .copied()
                .ok_or_else(|| format!("there is no fault {name:?}"))
        })
        .collect::<Result<Vec<_>, _>>()?;
    let smaller = Smaller {
        steps: cut.steps,
        without: &without,
    };
    let mut profile = profile(seed, smaller);
    if cut.all {
        profile.kept = usize::MAX;
    }
    Ok((profile.describe(), twice(&profile, bug)))
}

/// Runs a profile twice. A difference between the two runs is a violation, too.
pub(crate) fn twice(profile: &Profile, bug: Option<Bug>) -> Report {
    let mut first = run(profile, bug);
    if first.broken.is_none() {
        let second = run(profile, bug);
        if second != first {
            first.broken = Some(format!(
                "two runs differ: {} events with hash {:016x}, {} events with hash {:016x}",
                first.events, first.hash, second.events, second.hash
            ));
        }
    }
    first
}

impl Search {
    /// Runs the seeds. `progress` is called after each seed, from any thread.
    ///
    /// # Errors
    /// The failure with the lowest seed. Its profile is reduced.
    pub fn run(self, progress: impl Fn(u64) + Sync) -> Result<Tally, Box<Failure>> {
        let (tally, failed) = self.find(progress);
        match failed {
            Some(seed) => Err(Box::new(shrink(seed, self.bug))),
            None => Ok(tally),
        }
    }

    /// Runs the seeds up to the first one that fails, and returns that one.
    pub fn find(self, progress: impl Fn(u64) + Sync) -> (Tally, Option<u64>) {
        let next = AtomicU64::new(0);
        let done = AtomicU64::new(0);
        let stop = AtomicBool::new(false);
        let found: Mutex<(Tally, Option<u64>)> = Mutex::default();
        let work = || {
            while !stop.load(Relaxed) {
                let index = next.fetch_add(1, Relaxed);
                if index >= self.seeds {
                    break;
                }
                let seed = self.first + index;
                let report = twice(&Profile::draw(seed), self.bug);
                let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                if report.broken.is_some() {
                    stop.store(true, Relaxed);
                    found.1 = Some(found.1.map_or(seed, |other| other.min(seed)));
                }
                found.0.add(&report);
                drop(found);
                progress(done.fetch_add(1, Relaxed) + 1);
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(work);
            }
        });
        found.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.events += report.events;
        self.workers += report.workers;
        self.commits += report.commits;
        self.simulated_seconds += report.simulated.as_secs();
        for (what, count) in &report.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }
}

/// Reduces the profile of a failing seed: first the kinds of faults, then the number of steps.
fn shrink(seed: u64, bug: Option<Bug>) -> Failure {
    let mut without = Vec::new();
    let mut report = twice(&profile(seed, Smaller::default()), bug);
    let fails = |steps, without: &[Fault]| {
        let report = twice(&profile(seed, Smaller { steps, without }), bug);
        report.broken.is_some().then_some(report)
    };
    for fault in Fault::ALL {
        if !Profile::draw(seed).faults.has(*fault) {
            continue;
        }
        without.push(*fault);
        match fails(None, &without) {
            Some(smaller) => report = smaller,
            None => {
                without.pop();
            }
        }
    }
    // A run with fewer steps is not the beginning of the longer one, because its calm phase comes
    // earlier. So this first halves the number of steps as long as that works, and then reduces it
    // in small steps.
    let mut steps = Profile::draw(seed).steps;
    let mut cut = steps / 2;
    while cut > 0 {
        match fails(Some(steps - cut), &without) {
            Some(smaller) => {
                report = smaller;
                steps -= cut;
                cut = cut.min(steps / 2);
            }
            None => cut /= 2,
        }
    }
    let names: Vec<_> = without.iter().map(|fault| fault.name()).collect();
    let mut repeat = format!("--seed {seed} --steps {steps}");
    if !names.is_empty() {
        repeat.push_str(&format!(" --without {}", names.join(",")));
    }
    if let Some(bug) = bug {
        repeat.push_str(&format!(" --bug {}", bug.name));
    }
    let smaller = Smaller {
        steps: Some(steps),
        without: &without,
    };
    Failure {
        seed,
        broken: report.broken.unwrap_or_default(),
        profile: profile(seed, smaller).describe(),
        repeat,
        last: report.last,
    }
}
