//! The single function that chooses how a view recovers, and the types of its inputs.

use super::spec::SinkSpec;
use crate::catalog::Change;
use crate::session::config::{OnHistoryLoss, OnViewError};

/// How a view continues after a restart or a gap, in order of increasing severity.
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
    /// The view needs a snapshot, because it is new to the target, or because an operator command
    /// or `source.refollow` requests a snapshot.
    Requested,
    HistoryLost,
    ViewError,
    /// A different object has taken the view's name, with the same columns and stored settings.
    Swapped,
    /// A different object has taken the view's name, and the columns or stored settings differ.
    Reshaped,
    /// The object is the same, but its columns have changed.
    Altered,
    /// A resync of the view began but did not commit.
    Interrupted,
    /// The committed frontier, which all views of the sink share, moves back so that another view
    /// can be read in full.
    Rewound,
}

/// Whether the ledger is an accurate record of the target's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerState {
    Valid,
    /// The ledger is accurate, but its key columns cannot identify the view's current rows.
    Incomparable,
    Invalid,
}

/// Whether the committed frontier is in the past or the future. It is in the future for a view that
/// has a refresh schedule or can no longer change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    Past,
    Future,
}

/// Chooses how a view recovers. Schema changes that the schema policy refuses cause an error before
/// this function is called.
pub fn decide(spec: &SinkSpec, cause: Cause, ledger: LedgerState, timing: Timing) -> Recovery {
    use Recovery::{Resume, Resync, Skip, Snapshot, Stop};
    let events = spec.sends_events();
    let resyncs = spec.resyncs();
    let configured = match spec.on_history_loss {
        None | Some(OnHistoryLoss::Resync | OnHistoryLoss::Stop) => Stop,
        Some(OnHistoryLoss::Resnapshot) => Snapshot,
        Some(OnHistoryLoss::SkipToNow) => Skip,
    };
    let resync = match ledger {
        // A keyed target cannot resync while the committed frontier is in the future: its existing
        // rows have later timestamps and would win over the resynced rows. Event sinks can, because
        // events never get future timestamps.
        LedgerState::Valid if resyncs && (events || timing == Timing::Past) => Resync,
        // In a shared target, a snapshot without the ledger would leave deleted rows behind.
        LedgerState::Invalid if spec.schema.shares_target() => configured,
        _ if !events => Snapshot,
        LedgerState::Incomparable if resyncs => Stop,
        // For an event sink, a snapshot repeats every row and loses the deletes, so it is never
        // automatic. Follow the operator's `on_history_loss` setting.
        _ => configured,
    };
    match cause {
        Cause::Nothing => Resume,
        Cause::HistoryLost if spec.snapshots_by_default() => Snapshot,
        Cause::HistoryLost => match spec.on_history_loss {
            None | Some(OnHistoryLoss::Resync) => resync,
            Some(_) => configured,
        },
        Cause::ViewError if spec.on_view_error == OnViewError::Stall => Stop,
        // A view error must not lead to `Skip`: `skip-to-now` only permits losing changes that have
        // expired or never existed.
        Cause::ViewError if resyncs && resync != Skip => resync,
        // A keyed target can change its columns or stored settings only through a snapshot.
        Cause::Reshaped | Cause::Altered if !events => Snapshot,
        Cause::Altered if !spec.stores_state => Resume,
        Cause::Swapped | Cause::Reshaped | Cause::Altered if events && !resyncs => Resume,
        Cause::Swapped | Cause::Reshaped | Cause::Altered | Cause::Interrupted => resync,
        Cause::Rewound if events && resync == Resync => Resync,
        Cause::Requested | Cause::ViewError | Cause::Rewound => Snapshot,
    }
}

impl SinkSpec {
    /// Returns the recovery for `cause`, assuming a valid ledger and a committed frontier in the
    /// past. If the result is `Resync`, the final decision may differ once the actual ledger and
    /// frontier are known. Any other result is final.
    pub fn preferred(&self, cause: Cause) -> Recovery {
        decide(self, cause, LedgerState::Valid, Timing::Past)
    }
}

impl Recovery {
    /// Like [`Self::effect`], for a view that has these `changes`.
    pub fn effect_after(self, changes: &[Change]) -> &'static str {
        let specific = changes.iter().find_map(|change| match change {
            Change::Swapped { effect, .. } if self == Self::Resync => Some(*effect),
            Change::AddedWithoutSnapshot { has_history: true } => {
                Some("omits its snapshot, and sends its changes since the last commit")
            }
            Change::AddedWithoutSnapshot { has_history: false } => {
                Some("omits its snapshot, and sends the changes that follow it")
            }
            _ => None,
        });
        specific.unwrap_or(self.effect())
    }

    /// Describes the recovery as a verb phrase, for messages such as "a run resumes after the last
    /// commit".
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
