//! Deliberate bugs, which show that the simulator finds real ones.

#[cfg(feature = "planted-bugs")]
use mz_sink_core::planted::{LedgerBug, Planted};

/// A bug in a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ModelBug {
    /// The checkpoint is changed before the data of the batch is written.
    CheckpointBeforeData,
    /// A delete removes the document and leaves no tombstone.
    TombstoneAsDelete,
    /// A write without rows stores its checkpoint without a comparison.
    ClaimWithoutCompare,
    /// A snapshot is written into the namespace that readers use.
    SnapshotInPlace,
    /// A row is left out, but not rejected.
    SilentReject,
    /// The rows of a snapshot get the idempotency keys of changes at the same timestamp.
    SnapshotKeysAsChanges,
    /// A lost response is treated as a success.
    UnknownIsDone,
    /// An event sink checks the store only before a write, and its successor does not wait.
    EventsWithoutLease,
    /// A row that an earlier snapshot has rejected is left out of a later one, but not rejected again.
    RejectsOnce,
    /// A leased sink's target is cleared as soon as a checkpoint announces a snapshot.
    ClearAtAnnouncement,
}

/// The code that contains the bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Model(ModelBug),
    #[cfg(feature = "planted-bugs")]
    Core(Planted),
    #[cfg(feature = "planted-bugs")]
    Ledger(LedgerBug),
}

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Its name on the command line.
    pub name: &'static str,
    place: Place,
}

const fn model(name: &'static str, bug: ModelBug) -> Bug {
    let place = Place::Model(bug);
    Bug { name, place }
}

const SINK_BUGS: [Bug; 10] = [
    model("checkpoint-before-data", ModelBug::CheckpointBeforeData),
    model("tombstone-as-delete", ModelBug::TombstoneAsDelete),
    model("claim-without-compare", ModelBug::ClaimWithoutCompare),
    model("snapshot-in-place", ModelBug::SnapshotInPlace),
    model("silent-reject", ModelBug::SilentReject),
    model("snapshot-keys-as-changes", ModelBug::SnapshotKeysAsChanges),
    model("unknown-is-done", ModelBug::UnknownIsDone),
    model("events-without-lease", ModelBug::EventsWithoutLease),
    model("rejects-once", ModelBug::RejectsOnce),
    model("clear-at-announcement", ModelBug::ClearAtAnnouncement),
];

#[cfg(not(feature = "planted-bugs"))]
const CORE_BUGS: [Bug; 0] = [];

#[cfg(feature = "planted-bugs")]
const fn core(name: &'static str, bug: Planted) -> Bug {
    let place = Place::Core(bug);
    Bug { name, place }
}

#[cfg(feature = "planted-bugs")]
const fn ledger(name: &'static str, bug: LedgerBug) -> Bug {
    let place = Place::Ledger(bug);
    Bug { name, place }
}

#[cfg(feature = "planted-bugs")]
const CORE_BUGS: [Bug; 27] = [
    ledger("no-mark", LedgerBug::NoMark),
    ledger("mark-cleared-early", LedgerBug::MarkClearedEarly),
    ledger("no-ledger-fence", LedgerBug::NoFence),
    ledger("rebuilt-too-early", LedgerBug::RebuiltTooEarly),
    ledger("no-second-read", LedgerBug::NoSecondRead),
    ledger("resync-not-recorded", LedgerBug::ResyncNotRecorded),
    core("commit-at-first-progress", Planted::CommitAtFirstProgress),
    core("resume-at-frontier", Planted::ResumeAtFrontier),
    core("resume-too-early", Planted::ResumeTooEarly),
    core("netting-keeps-first", Planted::NettingKeepsFirst),
    core("no-nonce", Planted::NoNonce),
    core("epoch-of-another", Planted::EpochOfAnother),
    core("no-read-back", Planted::NoReadBack),
    core("unknown-is-committed", Planted::UnknownIsCommitted),
    core("generation-not-raised", Planted::GenerationNotRaised),
    core(
        "generation-not-raised-again",
        Planted::GenerationNotRaisedAgain,
    ),
    core("largest-frontier", Planted::LargestFrontier),
    core("split-timestamp", Planted::SplitTimestamp),
    core("frontier-of-held", Planted::FrontierOfHeld),
    core("identity-ignored", Planted::IdentityIgnored),
    core("former-forgotten", Planted::FormerForgotten),
    core("key-violation-ignored", Planted::KeyViolationIgnored),
    core("handed-over-forgotten", Planted::HandedOverForgotten),
    core("unclosed-kept", Planted::UnclosedKept),
    core("empty-fetch-is-end", Planted::EmptyFetchIsEnd),
    core("ordinal-goes-on", Planted::OrdinalGoesOn),
    core("snapshots-apart", Planted::SnapshotsApart),
];

impl Bug {
    /// All deliberate bugs. Those inside the core exist only with the feature `planted-bugs`.
    pub fn all() -> impl Iterator<Item = Self> {
        SINK_BUGS.into_iter().chain(CORE_BUGS)
    }

    /// The bug called `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|bug| bug.name == name)
    }

    /// The bug in the sink, if it is one.
    pub(crate) fn model(self) -> Option<ModelBug> {
        match self.place {
            Place::Model(bug) => Some(bug),
            #[cfg(feature = "planted-bugs")]
            Place::Core(_) | Place::Ledger(_) => None,
        }
    }
}

/// Adds the bug to the core on this thread, if it belongs there. Otherwise removes any earlier one.
#[cfg(feature = "planted-bugs")]
pub(crate) fn plant(bug: Option<Bug>) {
    mz_sink_core::planted::plant(match bug.map(|bug| bug.place) {
        Some(Place::Core(bug)) => Some(bug),
        _ => None,
    });
    mz_sink_core::planted::plant_in_ledger(match bug.map(|bug| bug.place) {
        Some(Place::Ledger(bug)) => Some(bug),
        _ => None,
    });
}

#[cfg(not(feature = "planted-bugs"))]
pub(crate) fn plant(_: Option<Bug>) {}
