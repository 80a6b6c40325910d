//! What an instance of the sink needs to reach its target.

use std::time::Duration;

use mz_sink_core::batch::{Failure, SinkError};
use mz_sink_core::types::CLOSED;

use crate::bug::ModelBug;
use crate::dice::Dice;
use crate::ids::{TargetId, WorkerId};
use crate::state::Shared;
use crate::target::{Commit, Store};
use crate::wire;
use crate::worker::Mark;

/// The result of a call to the sink. `T` is the value without an error.
pub(super) type Answer<T> = Result<T, SinkError>;

/// The link of one instance to its target.
pub(super) struct Link {
    pub(super) sim: Shared,
    pub(super) worker: WorkerId,
    pub(super) target: TargetId,
    pub(super) dice: Dice,
    /// The control document as last read: its checkpoint, and the namespaces that readers use.
    pub(super) known: Option<(Option<String>, Vec<Option<String>>)>,
}

impl Link {
    pub(super) fn new(sim: Shared, worker: WorkerId, target: TargetId, dice: Dice) -> Self {
        Self {
            sim,
            worker,
            target,
            dice,
            known: None,
        }
    }

    /// Reads the checkpoint. It sees the latest change.
    pub(super) async fn read(&mut self) -> Answer<Option<String>> {
        let target = self.target;
        let worker = self.worker;
        let found = wire::send(&self.sim, target, &mut self.dice, move |sim| {
            note_end(sim, target, worker);
            let state = sim.state();
            let target = &state.targets[target];
            let active = match &target.store {
                Store::Documents(documents) => documents.active.clone(),
                _ => Vec::new(),
            };
            (target.checkpoint.clone(), active)
        });
        let Ok(found) = found.await else {
            return Err(SinkError::Retryable(failure("timeout")));
        };
        self.known = Some(found.clone());
        Ok(found.0)
    }

    /// In some runs, makes a write outlast every timeout of a claim.
    pub(super) async fn linger(&mut self) {
        if !self.sim.state().profile.has_slow_writes() || !self.dice.chance(100) {
            return;
        }
        self.sim.state().count("a slow write");
        for _ in 0..self.dice.within(1..=70) {
            if self.sim.state().calm {
                return;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Checks that a request does not follow one of a successor, in a target that cannot refuse it.
    pub(super) fn check_turn(&self) {
        let successor = {
            let mut state = self.sim.state();
            let is_unfenced = state.profile.stored;
            let target = &mut state.targets[self.target];
            let last = target.sender.replace(self.worker);
            last.filter(|last| is_unfenced && *last != self.worker && target.writer == Some(*last))
        };
        if let Some(successor) = successor {
            let worker = self.worker;
            self.sim.broken(format!(
                "worker {worker} sends a request after its successor {successor}"
            ));
        }
    }

    /// Records the result for the worker, and in the trace.
    pub(super) fn answered<T: std::fmt::Debug>(&self, call: &str, answer: Answer<T>) -> Answer<T> {
        match &answer {
            Ok(_) => self
                .sim
                .note(format_args!("worker {} {call}: done", self.worker)),
            Err(error) => {
                self.sim
                    .note(format_args!("worker {} {call}: {error:?}", self.worker));
                let mut state = self.sim.state();
                let worker = &mut state.workers[self.worker];
                worker.sink_failures += 1;
                let answer = match error {
                    SinkError::Permanent(_) => {
                        worker.mark(Mark::Permanent);
                        "sink: permanent"
                    }
                    SinkError::Limit(_) => {
                        worker.mark(Mark::Limit);
                        "sink: limit"
                    }
                    SinkError::Conflict(_) => "sink: conflict",
                    SinkError::Trapped(_) => "sink: trap",
                    SinkError::Unknown(_) => "sink: unknown",
                    _ => "sink: retryable",
                };
                state.count(answer);
            }
        }
        answer
    }

    /// Converts the response to the last request of a write.
    pub(super) fn concluded(
        &self,
        sent: Result<Result<(), Option<String>>, wire::Unanswered>,
    ) -> Answer<()> {
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(found)) => Err(SinkError::Conflict(found)),
            Err(wire::Unanswered) if self.sim.has_bug(ModelBug::UnknownIsDone) => Ok(()),
            Err(wire::Unanswered) => Err(SinkError::Unknown(failure("timeout"))),
        }
    }
}

pub(super) fn failure(code: &str) -> Failure {
    Failure {
        code: code.into(),
        message: "as drawn".into(),
        retry_after_ms: None,
    }
}

/// Records that `worker` reads or stores the final frontier. A rival can move the frontier back before
/// the worker ends, if a view has been replaced.
fn note_end(sim: &Shared, target: TargetId, worker: WorkerId) {
    let mut state = sim.state();
    if state.targets[target].frontier == Some(CLOSED) {
        state.workers[worker].mark(Mark::SawEnd);
    }
}

/// Changes the checkpoint. This is the last step of a write.
pub(super) fn replace(sim: &Shared, target: TargetId, worker: WorkerId, commit: &Commit) {
    let verdict = {
        let mut state = sim.state();
        let state = &mut *state;
        let target = &mut state.targets[target];
        let clears = state.profile.is_leased() && !state.profile.spec.schema.shares_target();
        if clears && sim.has_bug(ModelBug::ClearAtAnnouncement) {
            target.clear_announced(&commit.next);
        }
        target.checkpoint = Some(commit.next.clone());
        target.committed(&state.world, worker, commit)
    };
    note_end(sim, target, worker);
    sim.note(format_args!(
        "target {target}: worker {worker} has committed up to {}",
        commit.info.upper
    ));
    if let Err(broken) = verdict {
        sim.broken(broken);
    }
}
