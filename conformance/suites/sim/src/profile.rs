//! The parameters of a run. They are drawn from its seed, and are reduced when the run fails.

use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::IdentityPolicy;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::recovery::SinkSpec;

use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::{KeyCheck, OnFailure, OnHistoryLoss, OnKeyViolation, OnViewError};
use mz_sink_core::types::Envelope;

use crate::dice::Dice;

mod faults;
mod keys;
mod ledger;
mod pacing;

pub(crate) use faults::{Blow, Fault, Faults, Strike};
pub(crate) use keys::Duplicates;

/// The age at which a hold is released although the profile has `keeps_holds`.
pub(crate) const KEPT_HOLD_LIMIT: Duration = Duration::from_secs(150);

/// The kind of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Data and compare-and-set in one transaction.
    Transactional,
    /// Separate requests that are idempotent by key and timestamp, and the compare-and-set last.
    Convergent,
    /// Effects that cannot be undone, then the compare-and-set.
    AtLeastOnce,
}

/// Where the workers of a run keep their ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ledgers {
    /// In one store.
    Shared,
    /// In a file on one of two machines.
    PerMachine,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    pub(crate) seed: u64,
    /// How many of the last events are kept to be shown.
    pub(crate) kept: usize,
    /// The number of steps before the calm phase.
    pub(crate) steps: u64,
    pub(crate) views: usize,
    pub(crate) kind: Kind,
    pub(crate) envelope: Envelope,
    pub(crate) netted: bool,
    /// Whether the host keeps the checkpoint. Only sinks for events and leased sinks need this.
    pub(crate) stored: bool,
    pub(crate) faults: Faults,
    /// The probability that a step injects the fault that it has picked, in thousandths.
    pub(crate) fault_rate: u64,
    /// The probability that a step starts a worker beside another one, in thousandths.
    pub(crate) rival_rate: u64,
    /// The probability that the server chooses a past time for a subscription, in thousandths.
    pub(crate) past_read_rate: u64,
    /// The probability that a command gets a fault, in thousandths.
    pub(crate) trouble: u64,
    /// The probability that a worker crashes at a point in a command, in thousandths.
    pub(crate) deadly: u64,
    /// The length of occasional large values, which make batches consist of several segments.
    pub(crate) fat_value: usize,
    pub(crate) keys: u64,
    /// Whether rows return to earlier values, which hides a change from a comparison of states.
    pub(crate) reverts: bool,
    /// The probability that a worker dies just before it commits a snapshot or resync, in thousandths.
    pub(crate) interruption_rate: Option<u64>,
    /// The number of views that never change. These are the first ones.
    pub(crate) constant: usize,
    /// The steps at which the first view is swapped with another object, or back.
    pub(crate) swaps: &'static [u64],
    /// Whether swaps change the columns.
    pub(crate) swaps_columns: bool,
    pub(crate) ledgers: Option<Ledgers>,
    /// A single fault at a chosen point.
    pub(crate) strike: Option<Strike>,
    /// How much history every object retains, in milliseconds.
    pub(crate) history: u64,
    pub(crate) commit_interval: Duration,
    pub(crate) idle_commit_interval: Duration,
    pub(crate) max_commit_bytes: usize,
    pub(crate) memory_bytes: usize,
    pub(crate) retry: RetryPolicy,
    pub(crate) identity: IdentityPolicy,
    pub(crate) on_key_violation: OnKeyViolation,
    pub(crate) on_failure: OnFailure,
    pub(crate) spec: SinkSpec,
    pub(crate) shares_catalog: bool,
    /// Whether workers have a name watch, with which they resume after a command without a lookup.
    pub(crate) watches_names: bool,
    pub(crate) pairs_rows: bool,
    /// Whether no fault can cost the first worker its holds, so that it must always resume.
    pub(crate) keeps_holds: bool,
    /// Whether transactions sometimes duplicate all keys, or remove all duplicates.
    pub(crate) reloads: bool,
    /// Whether some queries for the rows of duplicated keys take more than a minute.
    pub(crate) has_slow_lookups: bool,
    /// Whether objects gain a column.
    pub(crate) adds_columns: bool,
    /// The most rows that the server sends between two progress rows.
    pub(crate) result_limit: Option<u64>,
}

/// The number of combinations of target, envelope, checkpoint store and ledger in short runs.
pub(crate) const KINDS: u64 = 7;

/// The maximum number of views in a run.
pub(crate) const MAX_VIEWS: u64 = 3;

/// A spec without settings. [`crate::options::spec`] adds the mode and the objects.
fn plain_spec() -> SinkSpec {
    SinkSpec::new(DeliveryMode::Convergent)
}

impl Profile {
    /// Draws the parameters for `seed`.
    pub(crate) fn draw(seed: u64) -> Self {
        let mut dice = Dice::new(seed ^ 0x6c_65_64_67);
        let profile = Self::without_ledger(seed);
        let mut profile = match dice.below(20) {
            0..5 => profile.with_ledger(&mut dice),
            5..8 => Self::reverting(seed, &mut dice),
            _ => profile,
        };
        if profile.kind == Kind::AtLeastOnce
            && profile.envelope == Envelope::Upsert
            && dice.chance(400)
        {
            profile.pair_rows();
        }
        if profile.ledgers.is_some() && dice.chance(400) {
            // Only a streamed resync compares buckets.
            profile.spec.stream_above = Some(0);
        }
        if profile.result_limit.is_some() && profile.fat_value == 0 && dice.chance(300) {
            // Ranges need several slices of several rows each.
            profile.keys = 100;
            profile.result_limit = Some(32);
        }
        profile.draw_duplicates(&mut dice);
        profile.draw_added_columns(&mut dice);
        // With a name watch, a worker whose views have ended would wait for a replacement.
        profile.watches_names = profile.constant == 0 && dice.chance(400);
        if profile.kind == Kind::Convergent && profile.ledgers.is_some() && dice.chance(400) {
            profile.lease(&mut dice);
        }
        profile.draw_interruptions(&mut dice);
        profile.draw_fault_rate(&mut dice);
        profile
    }

    /// Whether the sink has no compare-and-set, so that the host fences it with a lease.
    pub(crate) fn is_leased(&self) -> bool {
        self.kind == Kind::Convergent && self.stored
    }

    /// Whether some writes take a minute.
    pub(crate) fn has_slow_writes(&self) -> bool {
        self.stored && self.strike.is_none() && self.seed % 3 == 2
    }

    fn without_ledger(seed: u64) -> Self {
        let mut dice = Dice::new(seed ^ 0x70_72_6f_66);
        let kind = dice.pick(&[
            Kind::Transactional,
            Kind::Transactional,
            Kind::Transactional,
            Kind::Convergent,
            Kind::Convergent,
            Kind::Convergent,
            Kind::AtLeastOnce,
            Kind::AtLeastOnce,
        ]);
        let upsert = match kind {
            Kind::Transactional => !dice.chance(250),
            Kind::Convergent => true,
            Kind::AtLeastOnce => false,
        };
        // Some runs have few kinds of faults, and some have all of them, because one fault can hide
        // another.
        let share = dice.pick(&[0, 150, 400, 700, 1000]);
        let mut faults = Faults::default();
        for fault in Fault::WITHOUT_LEDGER {
            if dice.chance(share) {
                faults = faults.with(*fault);
            }
        }
        let views = dice.within(1..=MAX_VIEWS) as usize;
        let fat = dice.chance(25);
        let history = if faults.has(Fault::ShortHistory) {
            dice.within(1_000..=20_000)
        } else {
            3_600_000
        };
        Self {
            seed,
            kept: 80,
            steps: dice.within(40..=400),
            views,
            constant: if dice.chance(60) {
                dice.within(1..=views as u64) as usize
            } else {
                0
            },
            strike: None,
            swaps: &[],
            swaps_columns: false,
            ledgers: None,
            kind,
            envelope: if upsert {
                Envelope::Upsert
            } else {
                Envelope::Diff
            },
            netted: upsert && (kind == Kind::Convergent || dice.chance(500)),
            faults,
            fault_rate: 600,
            rival_rate: 250,
            past_read_rate: 300,
            trouble: dice.pick(&[20, 60, 150]),
            deadly: dice.pick(&[1, 5, 20]),
            fat_value: if fat { 60_000 } else { 0 },
            keys: if fat { 30 } else { dice.pick(&[2, 4, 12]) },
            reverts: false,
            interruption_rate: None,
            history,
            commit_interval: Duration::from_millis(dice.pick(&[0, 0, 300, 2_000])),
            idle_commit_interval: Duration::from_millis(dice.pick(&[200, 1_000, 5_000])),
            max_commit_bytes: if fat { 1 << 20 } else { 64 << 20 },
            memory_bytes: match fat {
                // Writing large values to disk is slow in a build without optimisation.
                true => dice.pick(&[2_000, 64 << 20, 64 << 20, 64 << 20]),
                false => dice.pick(&[0, 2_000, 64 << 20]),
            },
            retry: RetryPolicy {
                attempts: dice.pick(&[3, 6, 10]) as u32,
                min_backoff: Duration::from_millis(100),
                max_backoff: Duration::from_millis(3_000),
                reset_after: Duration::from_secs(30),
            },
            identity: IdentityPolicy {
                refollow: dice.chance(500),
                ..IdentityPolicy::default()
            },
            spec: SinkSpec {
                on_history_loss: Some(if dice.chance(500) {
                    OnHistoryLoss::Resnapshot
                } else {
                    OnHistoryLoss::Stop
                }),
                ..plain_spec()
            },
            on_key_violation: if dice.chance(100) {
                OnKeyViolation::Stall
            } else {
                OnKeyViolation::Reject
            },
            // Without transactions, a part of a skipped batch may already be in the target.
            on_failure: if kind == Kind::Transactional && dice.chance(400) {
                OnFailure::Skip
            } else {
                OnFailure::Stall
            },
            stored: kind == Kind::AtLeastOnce && dice.chance(600),
            shares_catalog: false,
            watches_names: false,
            pairs_rows: false,
            keeps_holds: false,
            reloads: false,
            has_slow_lookups: false,
            adds_columns: false,
            result_limit: None,
        }
        .with_settings(&mut dice)
    }

    fn with_settings(mut self, dice: &mut Dice) -> Self {
        self.shares_catalog = dice.chance(300);
        if dice.chance(300) {
            self.spec.key_check = KeyCheck::Watch;
        }
        if dice.chance(600) {
            self.spec.on_view_error = OnViewError::Wait;
        }
        // A server without RETAIN HISTORY.
        if dice.chance(300) {
            self.history = 1_000;
            self.spec.hold_limit = Some(Duration::from_secs(dice.pick(&[5, 60])));
            match self.kind {
                Kind::Transactional => self.spec.on_history_loss = None,
                Kind::Convergent => self.spec.on_history_loss = Some(OnHistoryLoss::Resnapshot),
                Kind::AtLeastOnce => {}
            }
            // With the default budget, outages are retried for as long as history is held.
            if dice.chance(300) {
                self.retry.attempts = RetryPolicy::default().attempts;
            }
            self.keeps_holds = dice.chance(150);
        }
        if self.keeps_holds {
            self.spec.hold_limit = Some(KEPT_HOLD_LIMIT);
            let faults = [Fault::FellBehind, Fault::Retryable, Fault::KeyViolation];
            self.faults = faults.into_iter().fold(Faults::default(), Faults::with);
        }
        if dice.chance(350) {
            // Pieces need history that outlasts a reconnect.
            let has_history = self.history > 20_000
                || matches!(self.spec.hold_limit, Some(limit) if limit.as_secs() > 5);
            let result_limit = dice.pick(&[None, Some(3), Some(8)]);
            self.result_limit = if has_history { result_limit } else { None };
            if self.result_limit.is_some() {
                // Each refused timestamp costs a dozen subscriptions.
                self.steps = self.steps.min(80);
            }
            self.spec.stream_above = dice.pick(&[None, Some(0), Some(0), Some(1 << 20)]);
            if has_history && self.seed.is_multiple_of(2) {
                self.spec.memory_budget = Some(MemoryBudget::new(1024));
            }
        }
        // The judge expects a snapshot of each new object, which event sinks get only with `refollow`.
        if dice.chance(350) && (self.kind != Kind::AtLeastOnce || self.identity.refollow) {
            self.spec.schema = SchemaPolicy::following();
            self.swaps_columns = true;
        }
        self
    }

    /// A short run without faults except `strike`. The seed selects the kind of target.
    pub(crate) fn quiet(seed: u64, strike: Option<Strike>) -> Self {
        let mut quiet = Self::without_ledger(seed);
        quiet.kind = match seed % KINDS {
            0 | 1 => Kind::Transactional,
            2 | 5 => Kind::Convergent,
            _ => Kind::AtLeastOnce,
        };
        quiet.stored = matches!(seed % KINDS, 4 | 6);
        let upsert = matches!(seed % KINDS, 0 | 2 | 5 | 6);
        quiet.envelope = if upsert {
            Envelope::Upsert
        } else {
            Envelope::Diff
        };
        quiet.netted = upsert;
        if seed % KINDS >= 5 {
            quiet.enable_ledger(Ledgers::Shared);
            quiet.result_limit = None;
        }
        // Each sliced snapshot would add thousands of points to the sweep.
        if upsert && quiet.result_limit.is_none() {
            quiet.spec.schema = SchemaPolicy::following();
            // A deployment, its rollback, and another deployment right after that.
            quiet.swaps = &[5, 11, 12];
            quiet.swaps_columns = quiet.ledgers.is_none();
        }
        quiet.spec.memory_budget = None;
        quiet.steps = 16;
        quiet.constant = 0;
        quiet.fat_value = 0;
        quiet.keeps_holds = false;
        if quiet.ledgers.is_none() {
            quiet.spec.on_history_loss = Some(OnHistoryLoss::Resnapshot);
            if quiet.spec.hold_limit.is_none() || quiet.kind == Kind::AtLeastOnce {
                quiet.history = 3_600_000;
            }
        }
        quiet.faults = Faults::default().with(Fault::Rejects);
        quiet.strike = strike;
        quiet
    }

    /// Describes the parameters in one line.
    pub(crate) fn describe(&self) -> String {
        format!(
            "{:?} target{}, ledgers: {:?}, {:?} envelope{}, {} view(s), {} steps, faults: {}",
            self.kind,
            if self.stored { " with a store" } else { "" },
            self.ledgers,
            self.envelope,
            match (self.pairs_rows, self.netted) {
                (true, _) => " paired",
                (_, true) => " netted",
                _ => "",
            },
            self.views,
            self.steps,
            self.faults.names().join(" ")
        )
    }
}
