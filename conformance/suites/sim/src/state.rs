//! The state that all parts of a run share. A single thread runs everything, so nobody ever waits
//! for the lock.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mz_sink_core::batch::BatchInfo;
use tokio::time::Instant;

use crate::bug::ModelBug;
use crate::dice::Dice;
use crate::ids::TargetId;
use crate::profile::{Blow, Fault, Profile};
use crate::target::Target;
use crate::trace::Trace;
use crate::worker::Worker;
use crate::world::World;

/// A run.
pub(crate) struct Sim {
    state: Mutex<State>,
    start: Instant,
    /// A deliberate bug in the model of the sinks.
    pub(crate) bug: Option<ModelBug>,
}

/// A run, shared by its tasks.
pub(crate) type Shared = Arc<Sim>;

/// How often each thing happened.
pub(crate) type Counts = BTreeMap<&'static str, u64>;

/// The mutable state.
pub(crate) struct State {
    pub(crate) profile: Profile,
    pub(crate) trace: Trace,
    pub(crate) world: World,
    pub(crate) dice: Dice,
    pub(crate) targets: Vec<Target>,
    pub(crate) workers: Vec<Worker>,
    /// Every checkpoint text that a worker gave to a sink, with its batch and the views that it resyncs.
    pub(crate) texts: BTreeMap<String, (BatchInfo, Vec<u32>)>,
    /// The number of points in commands and of requests before the calm phase.
    pub(crate) points: u64,
    pub(crate) requests: u64,
    /// How often each thing happened, to show that the simulation covers it.
    pub(crate) counts: Counts,
    /// Whether the calm phase has begun, in which there are no faults.
    pub(crate) calm: bool,
    /// Whether no request is unusually slow, so that a time limit can apply.
    pub(crate) is_network_steady: bool,
    /// Before this time, in milliseconds since the start, no dead letter can be stored.
    pub(crate) letters_full_until: u64,
    /// The first violated rule.
    pub(crate) violation: Option<String>,
}

impl Sim {
    pub(crate) fn new(profile: Profile, bug: Option<ModelBug>) -> Shared {
        let mut dice = Dice::new(profile.seed);
        let world = World::new(&profile, &mut dice);
        Arc::new(Self {
            state: Mutex::new(State {
                dice: dice.fork(),
                trace: Trace::new(profile.kept),
                targets: vec![Target::new(0, &profile)],
                workers: Vec::new(),
                texts: BTreeMap::new(),
                counts: Counts::new(),
                points: 0,
                requests: 0,
                calm: false,
                is_network_steady: false,
                letters_full_until: 0,
                violation: None,
                world,
                profile,
            }),
            start: Instant::now(),
            bug,
        })
    }

    /// The shared state.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        // A panic in a task is a violation by itself, but the state is still useful to show.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Milliseconds since the start.
    pub(crate) fn millis(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    pub(crate) fn note(&self, what: Arguments<'_>) {
        let at = self.start.elapsed();
        self.state().trace.note(at, what);
    }

    /// Records a violated rule. Only the first one is kept.
    pub(crate) fn broken(&self, promise: String) {
        self.note(format_args!("BROKEN: {promise}"));
        self.state().violation.get_or_insert(promise);
    }

    pub(crate) fn has_bug(&self, bug: ModelBug) -> bool {
        self.bug == Some(bug)
    }
}

impl State {
    /// Returns the fault for the next point in a command or the next request, if the run has one
    /// there.
    pub(crate) fn strikes(&mut self, at_point: bool) -> Option<Blow> {
        if self.calm {
            return None;
        }
        let count = if at_point {
            &mut self.points
        } else {
            &mut self.requests
        };
        let now = *count;
        *count += 1;
        let strike = self.profile.strike?;
        (strike.blow.is_at_point() == at_point && strike.at == now).then_some(strike.blow)
    }

    pub(crate) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// The current deployment.
    pub(crate) fn deployment(&self) -> TargetId {
        self.targets.len() - 1
    }

    /// Whether this kind of fault may happen now.
    pub(crate) fn may(&self, fault: Fault) -> bool {
        !self.calm && self.profile.faults.has(fault)
    }
}
