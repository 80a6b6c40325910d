//! The parameters of runs with duplicated keys or added columns.

use mz_sink_core::session::{KeyCheck, OnKeyViolation};
use mz_sink_core::types::Envelope;

use super::{Fault, Kind, Profile};
use crate::dice::Dice;

/// What a target must have for a duplicated key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duplicates {
    /// Whatever the envelope reports.
    Unwatched,
    Deleted,
    /// Its former row when a second one is added, and its first row after any other change.
    Replaced,
    /// Its first row.
    First,
}

impl Profile {
    pub(crate) fn duplicates(&self) -> Duplicates {
        match (self.spec.key_check, self.spec.keeps_duplicated_keys) {
            (KeyCheck::Watch, true) if self.pairs_rows => Duplicates::First,
            (KeyCheck::Watch, true) => Duplicates::Replaced,
            (KeyCheck::Watch, false) => Duplicates::Deleted,
            _ => Duplicates::Unwatched,
        }
    }

    pub(super) fn draw_duplicates(&mut self, dice: &mut Dice) {
        if self.envelope != Envelope::Upsert || self.reverts || !dice.chance(300) {
            return;
        }
        self.faults = self.faults.with(Fault::KeyViolation);
        self.spec.key_check = KeyCheck::Watch;
        self.on_key_violation = OnKeyViolation::Reject;
        // The judge does not know which events a receiver has got before they were withheld.
        let has_rows = self.kind != Kind::AtLeastOnce && dice.chance(800);
        self.spec.keeps_duplicated_keys = has_rows || self.pairs_rows;
        self.has_slow_lookups = !self.keeps_holds && dice.chance(300);
        self.reloads = self.fat_value == 0 && dice.chance(500);
        if self.reloads && self.result_limit.is_none() && dice.chance(400) {
            // Only more than 100 keys are looked up by their buckets.
            self.keys = 120;
            self.steps = self.steps.min(60);
        }
    }

    pub(super) fn draw_added_columns(&mut self, dice: &mut Dice) {
        self.adds_columns = self.spec.schema.follows() && dice.chance(400);
        if self.adds_columns && self.kind == Kind::AtLeastOnce && self.envelope == Envelope::Diff {
            // Another object would lack the column, and its rows could not be retracted.
            self.faults = self.faults.without(Fault::Swap).without(Fault::Drop);
        }
    }
}
