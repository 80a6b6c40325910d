//! Decides what happens next: changes of tables, outages and crashes. At the end comes a calm phase
//! without faults, in which a worker must catch up.

use std::time::Duration;

use crate::ending::explain;
use crate::ids::WorkerId;
use crate::launch;
use crate::profile::{Blow, Fault, Kind};
use crate::proof;
use crate::state::Shared;
use crate::takeover;
use crate::trouble;
use crate::worker::Worker;
use crate::world::{Traffic, view_name};
use mz_sink_core::session::Outcome;
use mz_sink_core::types::Envelope;

/// In the calm phase, a worker must catch up within this time, in seconds.
const CALM: u64 = 900;

/// A deployment with one or several workers.
struct Director {
    sim: Shared,
    /// Slots for workers. Each has the worker that runs there, if any.
    places: Vec<Option<WorkerId>>,
    /// The number of workers whose end was checked.
    reaped: usize,
    seen: Vec<bool>,
    /// Whether the tables change no more.
    quiet: bool,
}

/// Runs a whole simulation.
pub(crate) async fn direct(sim: Shared) {
    let places = {
        let mut state = sim.state();
        let rivals = state.profile.faults.has(Fault::Rivals);
        let places = if rivals { state.dice.within(2..=3) } else { 1 };
        let strikes = state.profile.strike.map(|strike| strike.blow);
        let places = if strikes == Some(Blow::Pause) {
            2
        } else {
            places
        };
        vec![None; places as usize]
    };
    let mut director = Director {
        sim,
        places,
        reaped: 0,
        seen: Vec::new(),
        quiet: false,
    };
    director.chaos().await;
    director.calm().await;
}

impl Director {
    fn is_broken(&self) -> bool {
        self.sim.state().violation.is_some()
    }

    async fn chaos(&mut self) {
        let steps = self.sim.state().profile.steps;
        self.place(0);
        for step in 0..steps {
            let wait = {
                let dice = &mut self.sim.state().dice;
                match dice.below(40) {
                    0 => dice.within(1_000..=12_000),
                    _ => dice.within(1..=400),
                }
            };
            tokio::time::sleep(Duration::from_millis(wait)).await;
            self.tick();
            self.reap().await;
            if self.is_broken() {
                return;
            }
            for index in 0..self.places.len() {
                let starts = self.starts(index);
                if self.places[index].is_none() && starts {
                    self.place(index);
                }
            }
            trouble::cause(&self.sim);
            if self.sim.state().profile.swaps.contains(&step) {
                self.swap();
            }
        }
    }

    /// Swaps the first view. The server restarts too, so that workers notice at once.
    fn swap(&self) {
        let view = view_name(0);
        let now = self.sim.millis();
        self.sim.note(format_args!("{view} is another object now"));
        let state = &mut *self.sim.state();
        state
            .world
            .swap(&view, state.profile.swaps_columns, &mut state.dice);
        state.world.restart(now);
    }

    /// Whether a worker is started in an empty slot now.
    fn starts(&self, index: usize) -> bool {
        let state = &mut *self.sim.state();
        match state.profile.strike {
            // During an outage, workers are rarely started.
            None if state.world.is_out(self.sim.millis()) => state.dice.chance(20),
            // A successor needs time to rebuild its ledger before the next one arrives.
            None if state.profile.reverts => match self.places.iter().flatten().count() {
                0 => true,
                1 => state.dice.chance(80),
                _ => false,
            },
            None if self.places.iter().all(Option::is_none) => state.dice.chance(250),
            None => state.dice.chance(state.profile.rival_rate),
            // The second worker takes over from one that is paused.
            Some(_) => index == 0 || state.workers.iter().any(Worker::is_paused),
        }
    }

    async fn calm(&mut self) {
        if self.is_broken() {
            return;
        }
        // The goal must lie after a leap of the last step.
        self.tick();
        let mut goal = self.be_calm();
        let mut has_tried_takeover = false;
        loop {
            if !self.reaches(goal).await {
                return;
            }
            if !std::mem::replace(&mut has_tried_takeover, true)
                && let Some(successor) = takeover::check(&self.sim).await
            {
                self.places.push(Some(successor));
                goal = self.sim.state().world.clock;
                continue;
            }
            if !self.quiet {
                self.verify([0; 3]).await;
                // Nothing changes any more, so that the last comparison is exact.
                self.quiet = true;
                goal = self.sim.state().world.clock;
                continue;
            }
            self.stop().await;
            let mut state = self.sim.state();
            if !state.workers.iter_mut().any(Worker::take_not_awaited) {
                break;
            }
            // The worker gave up a write that was half done, as in a crash. The next worker must
            // complete it.
            goal = state.world.clock;
        }
        let verdict = {
            let state = self.sim.state();
            let target = &state.targets[state.deployment()];
            target.check_at_rest(&state.world)
        };
        if let Err(broken) = verdict {
            self.sim.broken(broken);
            return;
        }
        let edited = {
            let mut dice = self.sim.state().dice.fork();
            let target = self.sim.state().deployment();
            proof::edit(&self.sim, target, &mut dice)
        };
        self.verify(edited).await;
    }

    /// `verify` must find so many missing, extra and different rows. The first time, tables change
    /// and a worker commits meanwhile.
    async fn verify(&self, expected: [u64; 3]) {
        let (target, can_compare) = {
            let state = self.sim.state();
            // When one of several rows with a key goes, Materialize reports that the key has gone.
            let is_unique = !state.profile.faults.has(Fault::KeyViolation);
            // Without a key, dead letters are told apart by values that the model does not keep.
            let is_table = state.profile.kind != Kind::AtLeastOnce
                && state.profile.envelope == Envelope::Upsert;
            (state.deployment(), is_unique && is_table)
        };
        if !can_compare || self.is_broken() {
            return;
        }
        let mut verified = tokio::spawn(proof::verify(self.sim.clone(), target));
        // With a tiny result limit, the worker needs very long for the backlog of a slow `verify`.
        let mut changes = 0..200;
        let verified = loop {
            if changes.next().is_some() {
                self.tick();
            } else {
                let elapsed = self.sim.millis();
                self.sim.state().world.advance(elapsed);
            }
            tokio::select! {
                biased;
                verified = &mut verified => break verified,
                () = tokio::time::sleep(Duration::from_millis(50)) => {}
            }
        };
        // The model's name watch reports no columns, so a worker that reads in slices can miss an
        // added one.
        if self.sim.state().profile.adds_columns
            && matches!(&verified, Ok(Err(error)) if proof::awaits_schema_change(error))
        {
            self.sim.state().count("not verified");
            return;
        }
        let found = match verified {
            Ok(Ok(counts)) => Ok([counts.missing, counts.extra, counts.different]),
            Ok(Err(error)) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        // A sink whose object was replaced cannot be opened.
        let faults = self.sim.state().profile.faults;
        let replaces = faults.has(Fault::Swap) || faults.has(Fault::Replacement);
        // One that was dropped is created again, as another object.
        let is_other = |error: &String| error.contains("is not the object that");
        if found.is_err() && (replaces || found.as_ref().is_err_and(is_other)) {
            self.sim.state().count("not verified");
            return;
        }
        if found != Ok(expected) {
            let text = format!("verify has found {found:?} instead of {expected:?}");
            self.sim.broken(text);
        }
    }

    /// Waits until everything below `goal` is committed. Returns `false` when a rule was violated.
    async fn reaches(&mut self, mut goal: u64) -> bool {
        for _ in 0..CALM {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.tick();
            self.reap().await;
            if self.is_broken() {
                return false;
            }
            if self.places.iter().all(Option::is_none) {
                self.place(0);
            }
            let state = self.sim.state();
            // A worker that is fenced, but has not noticed it yet, may still be ahead.
            if state.workers.iter().filter(|w| w.is_alive()).count() > 1 {
                goal = state.world.clock;
            }
            let target = &state.targets[state.deployment()];
            if target.frontier > Some(goal) && target.in_flight == 0 && !target.will_rewind() {
                return true;
            }
        }
        self.sim.broken(format!(
            "nothing has gone wrong for {CALM} s, and no worker has reached {goal}"
        ));
        false
    }

    /// Begins the calm phase. Returns the time that must be committed.
    fn be_calm(&mut self) -> u64 {
        self.sim.note(format_args!("all is well from here on"));
        let mut state = self.sim.state();
        state.calm = true;
        let state = &mut *state;
        trouble::repair(state);
        for worker in &mut state.workers {
            worker.pause(false);
        }
        state.world.clock
    }

    /// Stops every worker normally.
    async fn stop(&mut self) {
        for worker in &mut self.sim.state().workers {
            if worker.is_alive() {
                worker.ask_to_stop();
            }
        }
        for _ in 0..200 {
            let alive = self.sim.state().workers.iter().any(Worker::is_alive);
            if !alive {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.reap().await;
        let alive = self.sim.state().workers.iter().position(Worker::is_alive);
        if let Some(id) = alive {
            self.sim
                .broken(format!("worker {id} did not stop when it was asked to"));
        }
    }

    /// Advances the server's clock.
    fn tick(&self) {
        let elapsed = self.sim.millis();
        let mut state = self.sim.state();
        let state = &mut *state;
        let before = state.world.clock;
        state.world.advance(elapsed);
        if !self.quiet {
            let traffic = Traffic::of(&state.profile);
            state.world.transact(before, traffic, &mut state.dice);
        }
    }

    fn place(&mut self, index: usize) {
        let target = self.sim.state().deployment();
        self.places[index] = Some(launch::start(&self.sim, target));
    }

    /// Checks the workers that have ended, and then acts like an operator.
    async fn reap(&mut self) {
        let count = self.sim.state().workers.len();
        self.seen.resize(count, false);
        for id in self.reaped..count {
            let (alive, task) = {
                let mut state = self.sim.state();
                let worker = &mut state.workers[id];
                (worker.is_alive(), worker.take_finished())
            };
            if let Some(task) = task
                && let Err(error) = task.await
                && error.is_panic()
            {
                self.sim.broken(format!("worker {id} panicked"));
            }
            if alive || self.seen[id] {
                continue;
            }
            self.seen[id] = true;
            for place in &mut self.places {
                place.take_if(|there| *there == id);
            }
            self.ended(id);
        }
        while self.seen.get(self.reaped) == Some(&true) {
            self.reaped += 1;
        }
    }

    fn ended(&self, id: WorkerId) {
        let explained = explain(&self.sim.state(), id);
        if let Err(broken) = explained {
            self.sim.broken(broken);
        } else if self.needs_new_target(id) {
            trouble::start_again(&self.sim);
        } else {
            trouble::after_end(&self.sim, id);
        }
    }

    /// Whether the error that ended this worker will also end all others of its deployment.
    fn needs_new_target(&self, id: WorkerId) -> bool {
        let mut state = self.sim.state();
        let state = &mut *state;
        let error = match &state.workers[id].outcome {
            Some(Outcome::Failed(error)) => error,
            Some(Outcome::Finished) => {
                state.count("end: finished");
                return false;
            }
            Some(Outcome::ShutDown) => {
                state.count("end: shut down");
                return false;
            }
            None => return false,
        };
        let gone = match error.code() {
            "history-lost" => true,
            "object-replaced" | "object-dropped" | "unknown-object" | "stream-poisoned" => {
                state.calm || state.dice.chance(300)
            }
            _ => false,
        };
        let code = error.code();
        state.count(code);
        gone && state.workers[id].target == state.deployment()
    }
}
