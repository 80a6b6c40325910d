//! The parameters of runs with a ledger. History is short, so that most faults lead to a resync.

use std::time::Duration;

use mz_sink_core::admission::bind_component;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::other_rows::OtherRows;

use mz_sink_core::session::{KeyCheck, OnFailure, OnHistoryLoss, OnViewError};
use mz_sink_core::types::{Envelope, Guarantee};

use super::{Fault, Faults, Kind, Ledgers, Profile};
use crate::dice::Dice;

/// The faults at the end of [`Fault::ALL`], which need a ledger.
const TAMPERING: [Fault; 4] = [
    Fault::LostLedger,
    Fault::OldLedger,
    Fault::ForeignLedger,
    Fault::RestoredTarget,
];

/// The faults that the ledger's rules are about. Some runs have only these, so that they meet often.
pub(super) const FOCUSED: [Fault; 7] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Rivals,
    Fault::Restart,
    Fault::Leap,
    Fault::Swap,
    Fault::LateWrite,
];

impl Fault {
    pub(super) const WITHOUT_LEDGER: &[Fault] =
        Self::ALL.split_at(Self::ALL.len() - TAMPERING.len()).0;
}

/// Chooses each of the `candidates` with a probability of `per_mille` in a thousand.
fn random_subset(candidates: &[Fault], per_mille: u64, dice: &mut Dice) -> Faults {
    let mut faults = Faults::default();
    for &fault in candidates {
        if dice.chance(per_mille) {
            faults = faults.with(fault);
        }
    }
    faults
}

impl Profile {
    /// The faults from which each step picks one.
    pub(crate) fn possible_faults(&self) -> &'static [Fault] {
        let is_focused = |fault: &Fault| !self.faults.has(*fault) || FOCUSED.contains(fault);
        match self.ledgers {
            Some(_) if self.reverts => Fault::ALL,
            Some(_) if Fault::ALL.iter().all(is_focused) => &FOCUSED,
            Some(_) => Fault::ALL,
            None => Fault::WITHOUT_LEDGER,
        }
    }

    /// Whether a worker may find no valid ledger after the first commit.
    pub(crate) fn may_lose_ledger(&self) -> bool {
        // Under the diff envelope, a snapshot is recorded only after its commit.
        self.ledgers == Some(Ledgers::PerMachine)
            || self.envelope == Envelope::Diff
            || TAMPERING.iter().any(|fault| self.faults.has(*fault))
    }

    pub(super) fn enable_ledger(&mut self, ledgers: Ledgers) {
        self.ledgers = Some(ledgers);
        self.spec.on_history_loss = match self.kind {
            Kind::Transactional => Some(OnHistoryLoss::Resync),
            _ => None,
        };
        self.spec.schema = SchemaPolicy::following();
        self.identity.refollow = false;
        self.keeps_holds = false;
        // Little enough for several passes over a ledger.
        self.memory_bytes = self.memory_bytes.max(100);
    }

    /// Gives an event sink previous rows. The judge still expects the states of the upsert envelope.
    pub(super) fn pair_rows(&mut self) {
        self.pairs_rows = true;
        self.netted = false;
        // Dead letters count as delivered, and a duplicated key is no violation.
        self.on_failure = OnFailure::Stall;
        self.faults = self
            .faults
            .without(Fault::Rejects)
            .without(Fault::KeyViolation);
    }

    /// Makes a convergent sink leased, and sometimes lets it share its target.
    pub(super) fn lease(&mut self, dice: &mut Dice) {
        self.stored = true;
        self.netted = dice.chance(700);
        let schema = &mut self.spec.schema;
        bind_component(schema, "model", Guarantee::Convergent, true);
        schema.settings.bind_to_target(Default::default());
        // A lease does not protect against late requests, and its checkpoint is not in the target.
        // The judge does not know which row of a duplicated key a resync keeps.
        let mut excluded = vec![Fault::LateWrite, Fault::RestoredTarget, Fault::KeyViolation];
        schema.other_rows = Some(OtherRows::Replace);
        if dice.chance(700) {
            schema.other_rows = dice.chance(500).then_some(OtherRows::Keep);
            // Without its ledger, the sink would leave deleted rows in the target.
            self.ledgers = Some(Ledgers::Shared);
            excluded.extend(TAMPERING);
        }
        self.faults = excluded.into_iter().fold(self.faults, Faults::without);
        self.reloads = false;
    }

    /// A run in which workers often die with rows in flight, and those rows change back during the
    /// gap. Only the doubts in the ledger can then make a resync send them.
    pub(super) fn reverting(seed: u64, dice: &mut Dice) -> Self {
        let mut run = Self::without_ledger(seed);
        run.kind = dice.pick(&[Kind::Convergent, Kind::Convergent, Kind::AtLeastOnce]);
        run.stored = run.kind == Kind::AtLeastOnce;
        run.envelope = Envelope::Upsert;
        run.netted = !run.stored;
        run.spec = super::plain_spec();
        run.shares_catalog = false;
        run.result_limit = None;
        // An event sink would mostly stop on the other machine.
        run.enable_ledger(match run.stored {
            true => Ledgers::Shared,
            false => Ledgers::PerMachine,
        });
        run.views = 1;
        run.constant = 0;
        run.swaps_columns = false;
        run.keys = dice.pick(&[4, 12]);
        run.fat_value = 0;
        run.reverts = true;
        run.steps = 250;
        run.deadly = dice.pick(&[2, 10]);
        run.history = 10_000;
        run.on_failure = OnFailure::Stall;
        let optional = random_subset(&[Fault::Kill, Fault::Pause], 300, dice);
        run.faults = optional.with(Fault::Leap).with(Fault::Rivals);
        run
    }

    pub(super) fn with_ledger(mut self, dice: &mut Dice) -> Self {
        let sends_events = self.kind == Kind::AtLeastOnce;
        if sends_events && dice.chance(600) {
            self.envelope = Envelope::Upsert;
        }
        self.enable_ledger(dice.pick(&[Ledgers::Shared, Ledgers::PerMachine]));
        let by_key = self.envelope == Envelope::Upsert;
        // Under the diff envelope, the old rows cannot be retracted in new columns.
        self.swaps_columns = (by_key || !sends_events) && dice.chance(200);
        self.constant = 0;
        if self.result_limit.is_none() && dice.chance(700) {
            self.history = dice.pick(&[1_000, 3_000]);
            self.spec.hold_limit = dice.pick(&[None, Some(Duration::from_secs(60))]);
        }
        self.spec.on_view_error = OnViewError::Wait;
        if dice.chance(400) {
            self.faults = random_subset(&FOCUSED, 850, dice);
            self.deadly = dice.pick(&[5, 20, 40]);
        } else if dice.chance(600) {
            // One kind at most: backups of both the target and the ledger can hide each other.
            let tampering = &TAMPERING[..TAMPERING.len() - usize::from(!by_key)];
            self.faults = self.faults.with(dice.pick(tampering));
        }
        if self.faults.has(Fault::KeyViolation) {
            // Unwatched duplicates make the target differ from the view, which a rebuild cannot know.
            self.spec.key_check = KeyCheck::Watch;
        }
        if !by_key {
            // Dead letters count as delivered, and the judge would expect their rows.
            self.on_failure = OnFailure::Stall;
        }
        if sends_events && self.may_lose_ledger() {
            // A requested snapshot sends deletes only for what the ledger has.
            self.faults = self.faults.without(Fault::Command);
        }
        self
    }
}
