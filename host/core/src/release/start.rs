//! Where a subscription starts.

use crate::planted::{self, Planted};
use crate::types::{Frontier, Timestamp};

/// The starting point of a subscription: a snapshot, or a frontier to resume from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Start with a snapshot, at an AS OF that the server chooses.
    Snapshot,
    /// Start with a snapshot at this AS OF.
    SnapshotAt(Timestamp),
    /// Resume without a snapshot. The consumer already has every change below this frontier.
    Resume(Frontier),
}

impl Start {
    /// Returns whether the stream begins with a snapshot.
    pub fn is_snapshot(self) -> bool {
        !matches!(self, Self::Resume(_))
    }

    /// Returns the stream's AS OF, or `None` if the server chooses it.
    pub fn as_of(self) -> Option<Timestamp> {
        match self {
            Self::Snapshot => None,
            Self::SnapshotAt(as_of) => Some(as_of),
            Self::Resume(frontier) => Some(resume_as_of(frontier)),
        }
    }
}

/// Returns the AS OF for resuming a consumer that has every change below `frontier`.
///
/// The result is `frontier - 1`, because without a snapshot the server sends only the changes
/// strictly after AS OF. No other function may do this subtraction.
pub fn resume_as_of(frontier: Frontier) -> Timestamp {
    if planted::is(Planted::ResumeAtFrontier) {
        return frontier;
    }
    if planted::is(Planted::ResumeTooEarly) {
        return frontier.saturating_sub(2);
    }
    frontier.saturating_sub(1)
}
