//! Times the faults of a run, so that they hit workers that have made progress.

use mz_sink_core::types::Envelope;

use super::ledger::FOCUSED;
use super::{Fault, Faults, Kind, Profile};
use crate::dice::Dice;

impl Profile {
    /// Aims crashes at snapshots and resyncs, because random ones rarely leave their rows in a target.
    pub(super) fn draw_interruptions(&mut self, dice: &mut Dice) {
        let is_eligible = self.kind != Kind::Transactional && !self.keeps_holds && !self.reverts;
        if !is_eligible || !dice.chance(400) {
            return;
        }
        self.interruption_rate = Some(700);
        // Lost history would cause another snapshot, which hides what the interrupted one has left.
        self.history = 3_600_000;
        self.spec.hold_limit = None;
        match (self.ledgers, self.envelope) {
            (None, Envelope::Diff) => self.repeat_first_snapshot(),
            (Some(_), envelope) if envelope == Envelope::Upsert || !self.adds_columns => {
                let kept = FOCUSED.into_iter().filter(|fault| self.faults.has(*fault));
                self.faults = kept.fold(Faults::default().with(Fault::Swap), Faults::with);
            }
            _ => {}
        }
        self.faults = self.faults.with(Fault::Kill);
    }

    /// Makes an event sink deliver snapshots at many times, and then the changes of those times.
    fn repeat_first_snapshot(&mut self) {
        self.interruption_rate = Some(900);
        self.faults = Faults::default();
        // A successor reads at an earlier time only if the server chooses the time, which it does for a
        // single view without slices.
        self.views = 1;
        self.constant = 0;
        self.past_read_rate = 900;
        self.result_limit = None;
        self.spec.memory_budget = None;
        // With few keys, a change often has the same key and position as a snapshot's row.
        self.keys = 2;
    }

    /// Slows down most runs that have only the ledger's faults. Almost every pick is a fault there, so
    /// at the full rate no worker commits before the calm phase, and nothing is left to resync.
    pub(super) fn draw_fault_rate(&mut self, dice: &mut Dice) {
        if self.possible_faults() == FOCUSED && dice.chance(850) {
            self.fault_rate = 150;
            self.rival_rate = 40;
            self.deadly = self.deadly.div_ceil(10);
        }
    }
}
