//! Times the faults of a run, so that they hit workers that have made progress.

use mz_sink_protocol::recovery::Holds;
use mz_sink_protocol::types::Envelope;

use super::ledger::FOCUSED;
use super::{Fault, Faults, Kind, Profile};
use crate::dice::Dice;

impl Profile {
    /// Aims crashes at snapshots and resyncs, because random ones rarely leave their rows in a target.
    pub(super) fn draw_interruptions(&mut self, dice: &mut Dice) {
        let is_eligible = self.kind != Kind::Transactional && !self.keeps_holds && !self.reverts;
        self.interrupts_snapshots = is_eligible && dice.chance(400);
        if !self.interrupts_snapshots {
            return;
        }
        // Lost history would cause another snapshot, which hides what the interrupted one has left.
        (self.history, self.settings.holds) = (3_600_000, Holds::Never);
        self.past_read_rate = 900;
        if self.ledgers.is_some() && (self.envelope == Envelope::Upsert || !self.adds_columns) {
            let kept = FOCUSED.into_iter().filter(|fault| self.faults.has(*fault));
            self.faults = kept.fold(Faults::default().with(Fault::Swap), Faults::with);
        }
        self.faults = self.faults.with(Fault::Kill);
        if self.envelope == Envelope::Diff && self.result_limit.is_none() {
            // With few keys, a change often has the same key and position as a snapshot's row.
            self.keys = 2;
        }
    }

    /// Slows down most runs that have only the ledger's faults. Almost every pick is a fault there, so
    /// at the full rate no worker commits before the calm phase, and nothing is left to resync.
    pub(super) fn draw_fault_rate(&mut self, dice: &mut Dice) {
        if self.possible_faults() == FOCUSED && dice.chance(850) {
            (self.fault_rate, self.rival_rate) = (150, 40);
            self.deadly = self.deadly.div_ceil(10);
        }
    }
}
