//! The parameters of a run. They are drawn from its seed, and are reduced when the run fails.

use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_core::catalog::IdentityPolicy;
use mz_sink_core::evolution::SchemaPolicy;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::{
    KeyCheck, OnFailure, OnHistoryLoss, OnKeyViolation, OnViewError, SourcePolicy,
};
use mz_sink_core::types::Envelope;

use crate::dice::Dice;

mod ledger;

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

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A kind of fault. Each can be disabled.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Fault { $($(#[$doc])* $name,)* }

        impl Fault {
            pub(crate) const ALL: &[Fault] = &[$(Fault::$name,)*];

            pub(crate) fn name(self) -> &'static str {
                match self { $(Fault::$name => $text,)* }
            }
        }
    };
}

faults! {
    /// A worker crashes before or after any command. Its requests may still be applied.
    Kill = "kill",
    /// A worker is paused at any point and continues later.
    Pause = "pause",
    /// There is more than one worker at the same time.
    Rivals = "rivals",
    /// An operator stops a worker normally.
    Shutdown = "shutdown",
    /// A request never reaches the target.
    LostRequest = "lost-request",
    /// A request is applied, but its response is lost.
    LostResponse = "lost-response",
    /// The sink gives up a request, and the target applies it much later.
    LateWrite = "late-write",
    /// The sink returns a retryable error.
    Retryable = "retryable",
    /// The sink returns an unknown error, before or after it wrote.
    Unknown = "unknown",
    /// The component traps, before or after it wrote.
    Trap = "trap",
    /// The sink returns a permanent error.
    Permanent = "permanent",
    /// The component exceeds a limit.
    Limit = "limit",
    /// The sink returns a conflict without having tried to write.
    Conflict = "conflict",
    /// The sink rejects rows.
    Rejects = "rejects",
    /// The dead-letter log cannot be written for a while.
    LettersFull = "letters-full",
    /// A connection closes, possibly in the middle of rows.
    Disconnect = "disconnect",
    /// New connections fail for a while.
    Refused = "refused",
    /// All connections close, and the server restarts after a while.
    Restart = "restart",
    /// For a while, the server accepts only new credentials.
    Expired = "expired",
    /// The server does not answer for a while.
    Hang = "hang",
    /// The server disconnects a slow reader.
    FellBehind = "fell-behind",
    /// Somebody cancels the session, or the dataflow fails.
    Poisoned = "poisoned",
    /// The server's clock jumps ahead, and old history is deleted accordingly.
    Leap = "leap",
    /// Objects retain only little history.
    ShortHistory = "short-history",
    /// The name moves to another object.
    Swap = "swap",
    /// The object gets a new id on the same shard, and other contents.
    Replacement = "replacement",
    /// The object gets an index in the session's cluster.
    Index = "index",
    /// The object is dropped.
    Drop = "drop",
    /// Several rows have the same key.
    KeyViolation = "key-violation",
    /// An operator's command takes the sink from its worker.
    Command = "command",
    /// The connection of a hold closes, and the subscriptions continue.
    LostHold = "lost-hold",
    /// An object computes an error for a while. No subscription can cross that time.
    ViewError = "view-error",
    /// The ledger is deleted.
    LostLedger = "lost-ledger",
    /// The ledger is restored from a backup.
    OldLedger = "old-ledger",
    /// The ledger is replaced by that of another checkpoint.
    ForeignLedger = "foreign-ledger",
    /// The target is restored from a backup, together with its checkpoint.
    RestoredTarget = "restored-target",
}

/// A fault that is injected once, at a chosen point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blow {
    /// The worker crashes at this point.
    Kill,
    /// The worker is paused at this point. Another one takes over, and then the first one
    /// continues.
    Pause,
    /// This request is lost.
    LoseRequest,
    /// This request is applied, but its response is lost.
    LoseResponse,
    /// The sink gives up this request, and the target applies it much later.
    Delay,
}

/// A single fault, and when it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Strike {
    pub(crate) blow: Blow,
    /// The number of the point in a command, or of the request, counted over the whole run.
    pub(crate) at: u64,
}

impl Blow {
    pub(crate) const ALL: &[Blow] = &[
        Blow::Kill,
        Blow::Pause,
        Blow::LoseRequest,
        Blow::LoseResponse,
        Blow::Delay,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Blow::Kill => "kill",
            Blow::Pause => "pause",
            Blow::LoseRequest => "lose-request",
            Blow::LoseResponse => "lose-response",
            Blow::Delay => "delay",
        }
    }

    /// Whether it is injected at a point in a command, and not into a request.
    pub(crate) fn is_at_point(self) -> bool {
        matches!(self, Blow::Kill | Blow::Pause)
    }
}

impl Strike {
    /// Parses the form `kill@17`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, at) = text.split_once('@')?;
        let blow = Blow::ALL.iter().find(|blow| blow.name() == name)?;
        Some(Self {
            blow: *blow,
            at: at.parse().ok()?,
        })
    }
}

/// A set of faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults(u64);

impl Faults {
    pub(crate) fn has(self, fault: Fault) -> bool {
        self.0 & (1 << fault as u64) != 0
    }

    pub(crate) fn with(self, fault: Fault) -> Self {
        Self(self.0 | 1 << fault as u64)
    }

    pub(crate) fn without(self, fault: Fault) -> Self {
        Self(self.0 & !(1 << fault as u64))
    }

    pub(crate) fn names(self) -> Vec<&'static str> {
        let on = Fault::ALL.iter().filter(|fault| self.has(**fault));
        on.map(|fault| fault.name()).collect()
    }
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
    /// Whether the host keeps the checkpoint. Only sinks for events need this.
    pub(crate) stored: bool,
    pub(crate) faults: Faults,
    /// The probability that a command gets a fault, in thousandths.
    pub(crate) trouble: u64,
    /// The probability that a worker crashes at a point in a command, in thousandths.
    pub(crate) deadly: u64,
    /// The length of occasional large values, which make batches consist of several segments.
    pub(crate) fat_value: usize,
    pub(crate) keys: u64,
    /// Whether rows return to earlier values, which hides a change from a comparison of states.
    pub(crate) reverts: bool,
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
    pub(crate) on_history_loss: OnHistoryLoss,
    pub(crate) on_key_violation: OnKeyViolation,
    pub(crate) on_failure: OnFailure,
    pub(crate) policy: SourcePolicy,
    /// Whether no fault can cost the first worker its holds, so that it must always resume.
    pub(crate) keeps_holds: bool,
    /// The most rows that the server sends between two progress rows.
    pub(crate) result_limit: Option<u64>,
}

/// The number of combinations of target, envelope, checkpoint store and ledger in short runs.
pub(crate) const KINDS: u64 = 7;

/// The maximum number of views in a run.
pub(crate) const MAX_VIEWS: u64 = 3;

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
        profile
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
            trouble: dice.pick(&[20, 60, 150]),
            deadly: dice.pick(&[1, 5, 20]),
            fat_value: if fat { 60_000 } else { 0 },
            keys: if fat { 30 } else { dice.pick(&[2, 4, 12]) },
            reverts: false,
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
            on_history_loss: if dice.chance(500) {
                OnHistoryLoss::Resnapshot
            } else {
                OnHistoryLoss::Stall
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
            policy: SourcePolicy::default(),
            keeps_holds: false,
            result_limit: None,
        }
        .with_source_policy(&mut dice)
    }

    fn with_source_policy(mut self, dice: &mut Dice) -> Self {
        self.policy.shares_catalog = dice.chance(300);
        if dice.chance(300) {
            self.policy.key_check = KeyCheck::Watch;
        }
        if dice.chance(600) {
            self.policy.on_view_error = OnViewError::Wait;
        }
        // A server without RETAIN HISTORY.
        if dice.chance(300) {
            self.history = 1_000;
            self.policy.hold_limit = Some(Duration::from_secs(dice.pick(&[5, 60])));
            self.policy.resnapshots_held = self.kind != Kind::AtLeastOnce;
            self.policy.retries_while_held = dice.chance(500);
            self.keeps_holds = dice.chance(150);
        }
        if self.keeps_holds {
            self.policy.hold_limit = Some(Duration::from_secs(150));
            let faults = [Fault::FellBehind, Fault::Retryable, Fault::KeyViolation];
            self.faults = faults.into_iter().fold(Faults::default(), Faults::with);
        }
        if dice.chance(350) {
            // Pieces need history that outlasts a reconnect.
            let has_history =
                self.history > 20_000 || self.policy.hold_limit > Some(Duration::from_secs(5));
            self.result_limit = dice.pick(&[None, Some(3), Some(8)]).filter(|_| has_history);
            if self.result_limit.is_some() {
                // Each refused timestamp costs a dozen subscriptions.
                self.steps = self.steps.min(80);
            }
            self.policy.stream_above = dice.pick(&[None, Some(0), Some(0), Some(1 << 20)]);
            if has_history && self.seed.is_multiple_of(2) {
                self.policy.memory_budget = Some(MemoryBudget::new(1024));
            }
        }
        // The judge expects a snapshot of each new object, which event sinks get only with `refollow`.
        if dice.chance(350) && (self.kind != Kind::AtLeastOnce || self.identity.refollow) {
            self.policy.schema = SchemaPolicy::following();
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
            quiet.policy.schema = SchemaPolicy::following();
            // A deployment, its rollback, and another deployment right after that.
            quiet.swaps = &[5, 11, 12];
            quiet.swaps_columns = quiet.ledgers.is_none();
        }
        quiet.policy.memory_budget = None;
        quiet.steps = 16;
        quiet.constant = 0;
        quiet.fat_value = 0;
        quiet.keeps_holds = false;
        if !quiet.policy.resnapshots_held && quiet.ledgers.is_none() {
            quiet.history = 3_600_000;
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
            match (self.policy.pairs_rows, self.netted) {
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
