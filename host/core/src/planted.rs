//! Deliberate bugs that the simulator can enable in this crate, to show that its checks detect
//! them.
//!
//! Each bug is guarded by `planted::is(..)`, which is a compile-time `false` without the
//! `planted-bugs` feature. Only the simulator may enable that feature: `cargo xtask checks`
//! enforces this, and a release build with the feature does not compile.

#[cfg(all(feature = "planted-bugs", not(debug_assertions)))]
compile_error!("planted-bugs is for the simulator only: this would be a broken product");

/// A deliberate protocol bug that the simulator must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Treats the first progress row, which only repeats AS OF, as the end of the snapshot.
    CommitAtFirstProgress,
    /// Resumes at the frontier instead of one millisecond earlier, which loses the changes at the
    /// frontier.
    ResumeAtFrontier,
    /// Resumes two milliseconds before the frontier, and accepts the changes that are delivered
    /// twice.
    ResumeTooEarly,
    /// Keeps the first change of a key in a batch instead of the last.
    NettingKeepsFirst,
    /// Omits the nonce, so that the checkpoints of different write attempts are identical.
    NoNonce,
    /// Makes a worker mistake another worker's checkpoint for its own if their epochs are equal.
    EpochOfAnother,
    /// Retries a write with an unknown outcome without first reading the checkpoint back.
    NoReadBack,
    /// Treats a write with an unknown outcome as committed.
    UnknownIsCommitted,
    /// Does not increment the generation before the first snapshot.
    GenerationNotRaised,
    /// Does not increment the generation before a snapshot that replaces an earlier snapshot.
    GenerationNotRaisedAgain,
    /// Releases changes up to the largest frontier of several views instead of the smallest.
    LargestFrontier,
    /// Ends a batch after its first segment, which can split a timestamp.
    SplitTimestamp,
    /// Commits the frontier of all buffered changes instead of the frontier of the batch.
    FrontierOfHeld,
    /// Does not detect that an object differs from the object in the checkpoint.
    IdentityIgnored,
    /// Records a view's new identity in the checkpoint before its snapshot has committed.
    FormerForgotten,
    /// Leaves the old row in the target after a key violation.
    KeyViolationIgnored,
    /// Resumes from the committed frontier after a reconnect, although later changes were already
    /// handed to the writer.
    HandedOverForgotten,
    /// Keeps buffered changes at unclosed timestamps across a reconnect.
    UnclosedKept,
    /// Mistakes a FETCH that timed out without rows for the end of the stream.
    EmptyFetchIsEnd,
    /// Does not reset row ordinals at each new timestamp.
    OrdinalGoesOn,
    /// Takes the snapshots of several views at different timestamps.
    SnapshotsApart,
}

/// A deliberate ledger bug that the simulator must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LedgerBug {
    /// The keys of an uncommitted batch are not marked as in doubt.
    NoMark,
    /// A commit clears the in-doubt marks of changes that lie beyond the committed frontier.
    MarkClearedEarly,
    /// A replaced worker can still add to the ledger and send its batch.
    NoFence,
    /// The ledger is rebuilt too early: a previous worker may have sent changes that lie beyond the
    /// committed frontier.
    RebuiltTooEarly,
    /// The checkpoint is not read again between recording a batch in the ledger and writing it to
    /// the target.
    NoSecondRead,
    /// A pending resync is not recorded in the checkpoint.
    ResyncNotRecorded,
}

/// Returns whether the simulator has planted this bug on this thread.
#[inline]
pub fn has_ledger_bug(bug: LedgerBug) -> bool {
    #[cfg(feature = "planted-bugs")]
    let planted = switch::LEDGER.get();
    #[cfg(not(feature = "planted-bugs"))]
    let planted = None;
    planted == Some(bug)
}

#[cfg(feature = "planted-bugs")]
mod switch {
    use std::cell::Cell;

    use super::{LedgerBug, Planted};

    thread_local! {
        static PROTOCOL: Cell<Option<Planted>> = const { Cell::new(None) };
        pub(super) static LEDGER: Cell<Option<LedgerBug>> = const { Cell::new(None) };
    }

    /// Enables a ledger bug on the current thread. `None` disables it.
    pub fn plant_in_ledger(bug: Option<LedgerBug>) {
        LEDGER.set(bug);
    }

    /// Enables a protocol bug on the current thread. `None` disables it.
    pub fn plant(bug: Option<Planted>) {
        PROTOCOL.set(bug);
    }

    /// Returns whether `bug` is enabled on the current thread.
    pub(crate) fn is(bug: Planted) -> bool {
        PROTOCOL.get() == Some(bug)
    }
}

#[cfg(feature = "planted-bugs")]
pub(crate) use switch::is;
#[cfg(feature = "planted-bugs")]
pub use switch::{plant, plant_in_ledger};

/// Returns false, because no bug can be enabled without the `planted-bugs` feature.
#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn is(_: Planted) -> bool {
    false
}
