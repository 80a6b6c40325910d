//! Starts workers: the real driver and core, with the models of the source and the sink.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Refused;
use mz_sink_core::delivery::POSSIBLE_LEFTOVER;
use mz_sink_core::ledger::GapCause;
use mz_sink_core::release::SegmentId;
use mz_sink_core::session::{Notice, OnKeyViolation, Outcome, ReadPlan, SessionConfig};
use mz_sink_core::steer::{Operator, SteerError, ask_for_snapshot};
use mz_sink_driver::budget::BudgetPools;
use mz_sink_driver::{
    Checkpointed, DeadLetters, HistoryHolds, Keeper, LeaseTerms, NameWatch, Services,
    SharedCatalog, SpillStore, replay, steer,
};
use tokio::sync::watch;

use crate::bug::ModelBug;
use crate::dice::Dice;
use crate::ids::{TargetId, WorkerId};
use crate::livelock::livelock;
use crate::names::NameSource;
use crate::profile::Kind;
use crate::sink::{ModelSink, ModelStore, decoded};
use crate::sink_state::ModelState;
use crate::source::ModelSource;
use crate::state::Shared;
use crate::target::Letter;
use crate::worker::{Mark, Worker};
use crate::{budget, ledger, options};

/// A worker or a command that is about to start.
pub(crate) struct Starting {
    id: WorkerId,
    dice: Dice,
    pub(crate) config: SessionConfig,
    pub(crate) sink: Checkpointed<ModelSink, ModelStore>,
    /// Becomes true when it is asked to stop.
    asked: watch::Receiver<bool>,
}

impl Starting {
    fn new(sim: &Shared, target: TargetId) -> Self {
        let (id, mut dice, config) = {
            let mut state = sim.state();
            let mut dice = state.dice.fork();
            let mut config = options::session(&state.profile, &state.targets[target].sink_id);
            if state.profile.reverts {
                // A successor can then rebuild its ledger before the worker that it has replaced writes.
                config.commit_interval = Duration::from_secs(dice.pick(&[1, 8]));
            }
            if state.calm {
                // An operator would choose this setting so that the sink continues.
                config.on_key_violation = OnKeyViolation::Reject;
            }
            (state.workers.len(), dice, config)
        };
        let (shutdown, asked) = watch::channel(false);
        let worker = Worker::new(target, shutdown, dice.fork());
        sim.state().workers.push(worker);
        let sink = ModelSink::new(sim.clone(), id, target, dice.fork());
        let (kind, stored) = {
            let state = sim.state();
            (state.profile.kind, state.profile.stored)
        };
        let mut store = || ModelStore::new(sim.clone(), id, target, dice.fork());
        let sink = match (kind, stored) {
            (Kind::AtLeastOnce, true) if sim.has_bug(ModelBug::EventsWithoutLease) => {
                Checkpointed::new(sink, Keeper::Host(store())).with_terms(LeaseTerms {
                    duration: Duration::ZERO,
                    validity: Duration::from_hours(2),
                    renewal_interval: Duration::from_hours(1),
                })
            }
            (Kind::AtLeastOnce, true) => Checkpointed::new(sink, Keeper::Host(store())),
            (Kind::AtLeastOnce, false) => Checkpointed::new(sink, Keeper::SinkToBeSeen),
            (_, true) => Checkpointed::leased(sink, store(), LeaseTerms::default()),
            (_, false) => Checkpointed::new(sink, Keeper::Sink),
        };
        Self {
            id,
            dice,
            sink: sink.renew_every(config.idle_interval()),
            config,
            asked,
        }
    }

    /// A command, which gets the sink's ledger and settings from its state.
    pub(crate) fn command(sim: &Shared, target: TargetId) -> Self {
        let mut starting = Self::new(sim, target);
        let spec = options::spec(&sim.state().profile, &starting.config);
        let sim = sim.clone();
        let id = starting.id;
        let dice = starting.dice.clone().fork();
        starting.sink.state = Some(Arc::new(ModelState {
            sink_id: starting.config.sink_id.clone(),
            spec,
            open_ledger: Box::new(move || ledger::options(&sim, id, target, dice.clone())),
        }));
        starting
    }

    /// Holds and a catalog connection that end with the worker, as with its process.
    fn services(&mut self, sim: &Shared) -> Services {
        let mut options = Services::default();
        if sim.state().profile.shares_catalog {
            options.catalog = Some(SharedCatalog::spawn(
                self.source(sim),
                None,
                self.dice.next(),
            ));
        }
        if sim.state().profile.watches_names {
            let source = NameSource::new(sim.clone(), self.dice.clone().fork());
            options.names = Some(NameWatch::spawn(source));
        }
        let sim = sim.clone();
        let id = self.id;
        let mut dice = self.dice.fork();
        let new_source = move || ModelSource::new(sim.clone(), id, dice.fork());
        options.lease = Some(HistoryHolds::spawn(new_source, None).lease());
        options
    }

    pub(crate) fn source(&mut self, sim: &Shared) -> ModelSource {
        ModelSource::new(sim.clone(), self.id, self.dice.fork())
    }
}

impl Starting {
    /// A command without a task of its own has ended.
    pub(crate) fn ended(&self, sim: &Shared) {
        let worker = &mut sim.state().workers[self.id];
        worker.mark(Mark::ShutDown);
        worker.outcome = Some(Outcome::ShutDown);
    }
}

/// Starts a worker of the deployment `target`.
pub(crate) fn start(sim: &Shared, target: TargetId) -> WorkerId {
    let mut starting = Starting::new(sim, target);
    let id = starting.id;
    sim.note(format_args!("worker {id} starts for target {target}"));
    let mut upstream = starting.services(sim);
    let dice = Dice::new((sim.state().profile.seed << 16) ^ id as u64);
    let pools = BudgetPools::default();
    upstream.budget = pools.share();
    let spec = options::spec(&sim.state().profile, &starting.config);
    let memory = spec.memory_budget;
    let competitor = budget::compete(sim.clone(), pools.share(), memory, dice.clone().fork());
    upstream.ledger = ledger::options(sim, id, target, dice);
    let connections = spec.peak_connections(&starting.config);
    let sources: Vec<_> = (0..connections).map(|_| starting.source(sim)).collect();
    let told = sim.clone();
    let letters = Arc::new(Letters {
        sim: sim.clone(),
        worker: id,
        target,
    });
    let tell = Box::new(move |notice: &Notice| hear(&told, id, target, notice));
    let seed = starting.dice.next();
    let mut options = options::options(starting.config, seed, letters, tell, starting.asked);
    options.spill = Arc::new(Spill {
        sim: sim.clone(),
        worker: id,
        files: options.spill,
    });
    let ended = sim.clone();
    let task = tokio::spawn(async move {
        let outcome = tokio::select! {
            biased;
            () = livelock() => {
                ended.broken(format!("worker {id} is in a busy loop"));
                Outcome::ShutDown
            }
            never = competitor => match never {},
            outcome = mz_sink_driver::run(sources, starting.sink, options, spec, upstream) => outcome,
        };
        match &outcome {
            Outcome::Failed(error) => {
                ended.note(format_args!("worker {id} ends: {} ({error})", error.code()))
            }
            other => ended.note(format_args!("worker {id} ends: {other:?}")),
        }
        ended.state().workers[id].outcome = Some(outcome);
    });
    sim.state().workers[id].task = Some(task);
    id
}

/// Starts a command of an operator, which asks for a snapshot, or only takes the sink and gives it
/// back.
pub(crate) fn command(sim: &Shared, dice: &mut Dice) {
    let target = sim.state().deployment();
    let mut starting = Starting::command(sim, target);
    let id = starting.id;
    let asks = dice.chance(500);
    sim.note(format_args!(
        "worker {id} is a command for target {target}, asks: {asks}"
    ));
    let mut source = starting.source(sim);
    let seed = starting.dice.next();
    let ended = sim.clone();
    let task = tokio::spawn(async move {
        let Starting {
            config,
            mut sink,
            mut asked,
            ..
        } = starting;
        let work = async {
            if !asks {
                let nothing = Vec::new();
                let replayed = replay(&mut source, &mut sink, &config, seed, nothing, false);
                return replayed.await.map(drop).map_err(|error| error.to_string());
            }
            let mut operator = Operator {
                command: seed,
                beyond: 1 << 40,
            };
            let steered = steer(&mut source, &mut sink, &config, false, |stored, _| {
                operator.command = operator.command.wrapping_add(1);
                let found = stored.ok_or(SteerError::NothingCommitted)?;
                let found = Checkpoint::parse(found, &config.sink_id)?;
                ask_for_snapshot(&found, &[], operator)
            });
            steered.await.map(drop).map_err(|error| error.to_string())
        };
        let done = tokio::select! {
            // The same seed must give the same run.
            biased;
            done = work => done,
            _ = asked.wait_for(|asked| *asked) => Err("interrupted".into()),
        };
        ended.note(format_args!("command {id} ends: {done:?}"));
        let mut state = ended.state();
        state.count(if done.is_ok() {
            "command"
        } else {
            "a failed command"
        });
        state.workers[id].mark(Mark::ShutDown);
        state.workers[id].outcome = Some(Outcome::ShutDown);
    });
    sim.state().workers[id].task = Some(task);
}

/// Processes a notice of a worker.
fn hear(sim: &Shared, id: WorkerId, target: TargetId, notice: &Notice) {
    sim.note(format_args!("worker {id} tells {notice:?}"));
    let broken = {
        let mut state = sim.state();
        match notice {
            Notice::ClaimLost { .. } => state.workers[id].claims_lost += 1,
            Notice::ViewFailed { .. } => state.count("waiting for a healthy view"),
            Notice::HoldingHistory { .. } => state.count("holding history"),
            Notice::GapClosed(gap) if gap.resync && gap.cause == GapCause::Swap.name() => {
                state.count("a resync after a swap");
            }
            Notice::GapClosed(gap) if gap.resync => state.count("a resync"),
            Notice::SnapshotInstead { .. } => state.count("a snapshot instead of a resync"),
            Notice::ReadPlanned { plan, .. } => state.count(match plan {
                ReadPlan::Buckets { .. } => "a resync of some buckets",
                ReadPlan::Whole(_) => "a resync of all buckets",
                ReadPlan::Ranges(_) => "slices by range",
                ReadPlan::Hash(_) => "slices by hash instead of range",
            }),
            Notice::LedgerRebuilt => state.count("a ledger rebuilt"),
            Notice::NotAwaited => {
                state.workers[id].mark(Mark::NotAwaited);
                state.count("a last write not awaited");
            }
            _ => {}
        }
        let target = &mut state.targets[target];
        match notice {
            Notice::Claimed { epoch, .. } => match target.epochs.get(epoch) {
                Some(owner) if *owner == id => None,
                owner => Some(format!(
                    "worker {id} says that epoch {epoch} is its own; it is of {owner:?}"
                )),
            },
            Notice::Committed { frontier, .. } if target.frontier < Some(*frontier) => {
                Some(format!(
                    "worker {id} says that {frontier} is committed; the target has {:?}",
                    target.frontier
                ))
            }
            Notice::Skipped { lower, upper, .. } => {
                target.given_up.insert((id, *lower, *upper));
                None
            }
            _ => None,
        }
    };
    if let Some(broken) = broken {
        sim.broken(broken);
    }
}

/// The dead-letter log of a deployment.
struct Letters {
    sim: Shared,
    worker: WorkerId,
    target: TargetId,
}

impl DeadLetters for Letters {
    fn keep(&self, refused: &Refused<'_>) -> io::Result<u64> {
        let full = self.sim.state().letters_full_until > self.sim.millis();
        let mut state = self.sim.state();
        if full {
            state.workers[self.worker].mark(Mark::LettersFull);
            return Err(io::Error::other("no space left on device"));
        }
        let view = refused.chunk.view as usize;
        let letter = Letter {
            view,
            time: refused.chunk.timestamps[refused.row],
            key: decoded(refused.view, refused.chunk, refused.row).key,
        };
        let target = &mut state.targets[self.target];
        if refused.category == POSSIBLE_LEFTOVER {
            target.leftovers.insert((view, letter.key.clone()));
        }
        target.letters.insert(letter);
        target.letter_file += &String::from_utf8_lossy(&refused.line(&target.sink_id));
        Ok(1)
    }
}

/// Spill files on the same disk as the dead-letter log.
struct Spill {
    sim: Shared,
    worker: WorkerId,
    files: Arc<dyn SpillStore>,
}

impl SpillStore for Spill {
    fn write(&self, id: SegmentId, rows: &Chunk) -> io::Result<()> {
        if self.sim.state().letters_full_until > self.sim.millis() {
            self.sim.state().workers[self.worker].mark(Mark::LettersFull);
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.files.write(id, rows)
    }

    fn read(&self, id: SegmentId) -> io::Result<Chunk> {
        self.files.read(id)
    }

    fn forget(&self, ids: &[SegmentId]) {
        self.files.forget(ids);
    }

    /// Every other worker has to make progress without reading ahead.
    fn is_scarce(&self) -> bool {
        self.worker % 2 == 1
    }
}
