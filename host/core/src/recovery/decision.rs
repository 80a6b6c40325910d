//! The one function that chooses how a view continues.

use super::spec::{Keyword, SinkSpec, Strategy};
use crate::session::config::{OnHistoryLoss, OnViewError};

/// How a view continues, in order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recovery {
    Resume,
    Resync,
    Snapshot,
    Skip,
    Stop,
}

/// What has happened to a view since the last commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Nothing,
    /// It is new to the target, or a command or `source.refollow` asks for all of its rows.
    Requested,
    HistoryLost(History),
    ViewError,
    /// Another object has its name.
    Swapped,
    /// The same, with other columns or stored settings.
    Reshaped,
    /// The same object has other columns.
    Altered,
    /// Its resync began and did not commit.
    Interrupted,
    /// The frontier moves back for another view.
    Rewound,
}

/// What keeps an object's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    Retained,
    Held,
}

/// Whether a ledger describes the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerState {
    Valid,
    /// It does, but in columns that do not identify the view's present rows.
    Incomparable,
    Invalid,
}

/// Where the committed frontier lies. That of a scheduled or finished view is in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Past,
    Future,
}

/// The facts that are only known at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Situation {
    pub cause: Cause,
    pub ledger: LedgerState,
    pub timing: Timing,
}

/// Chooses how a view continues. Changes that the schema policy refuses never get here.
pub fn decide(spec: &SinkSpec, situation: Situation) -> Recovery {
    use Recovery::{Resume, Resync, Skip, Snapshot, Stop};
    let (events, keeps_ledger) = (spec.sends_events(), spec.keeps_ledger());
    let configured = match spec.settings.on_history_loss {
        OnHistoryLoss::Stall => Stop,
        OnHistoryLoss::Resnapshot => Snapshot,
        OnHistoryLoss::SkipToNow => Skip,
    };
    let resync = match situation.ledger {
        // Stored rows with future timestamps would win over a resync. Events are never dated forward.
        LedgerState::Valid if keeps_ledger && (events || situation.timing == Timing::Past) => {
            Resync
        }
        // In a shared target, a snapshot without the ledger would leave deleted rows behind.
        LedgerState::Invalid if spec.settings.schema.shares_target() => configured,
        _ if !events => Snapshot,
        LedgerState::Incomparable if keeps_ledger => Stop,
        // A snapshot repeats every event and loses the deletes, so the operator has to choose it.
        _ => configured,
    };
    match situation.cause {
        Cause::Nothing => Resume,
        Cause::HistoryLost(history) => match (spec.strategy, history) {
            (Strategy::Resync, _) => resync,
            (Strategy::Snapshot, _) | (Strategy::SnapshotIfHeld, History::Held) => Snapshot,
            _ => configured,
        },
        Cause::ViewError if spec.settings.on_view_error == OnViewError::Stall => Stop,
        // `skip-to-now` permits only the loss of changes that have expired or never existed.
        Cause::ViewError if keeps_ledger && resync != Skip => resync,
        // A keyed target changes its shape only in a snapshot.
        Cause::Reshaped | Cause::Altered if !events => Snapshot,
        Cause::Altered if !spec.declares(Keyword::StoresState) => Resume,
        Cause::Swapped | Cause::Reshaped | Cause::Altered if events && !keeps_ledger => Resume,
        Cause::Swapped | Cause::Reshaped | Cause::Altered | Cause::Interrupted => resync,
        Cause::Rewound if events && resync == Resync => Resync,
        Cause::Requested | Cause::ViewError | Cause::Rewound => Snapshot,
    }
}

impl SinkSpec {
    /// The decision if nothing prevents a resync. Any other result than `Resync` is final.
    pub fn preferred(&self, cause: Cause) -> Recovery {
        let (ledger, timing) = (LedgerState::Valid, Timing::Past);
        decide(
            self,
            Situation {
                cause,
                ledger,
                timing,
            },
        )
    }
}

impl Recovery {
    /// What a run does, for messages about one object.
    pub fn effect(self) -> &'static str {
        match self {
            Self::Resume => "resumes after the last commit",
            Self::Resync => "sends only the difference",
            Self::Snapshot => "takes a new snapshot of it",
            Self::Skip => "continues from now, and the changes in between never reach the target",
            Self::Stop => "stops until you run `mz-wasm-sink resnapshot`",
        }
    }
}
