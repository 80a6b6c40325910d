//! Where a subscription starts.

use crate::planted::{self, Planted};
use crate::types::{Frontier, Timestamp};

/// Where a stream starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With the snapshot, at an AS OF that the server chooses.
    Snapshot,
    /// With the snapshot at this AS OF.
    SnapshotAt(Timestamp),
    /// After everything below this frontier.
    Resume(Frontier),
}

impl Start {
    /// Whether the stream begins with the snapshot.
    pub fn is_snapshot(self) -> bool {
        !matches!(self, Self::Resume(_))
    }

    /// The stream's AS OF; `None` if the server chooses it.
    pub fn as_of(self) -> Option<Timestamp> {
        match self {
            Self::Snapshot => None,
            Self::SnapshotAt(as_of) => Some(as_of),
            Self::Resume(frontier) => Some(resume_as_of(frontier)),
        }
    }
}

/// The AS OF with which a consumer resumes without a snapshot if it holds everything below
/// `frontier`. It is one less, because without a snapshot the server sends changes strictly after
/// AS OF. Only this function may subtract this 1.
pub fn resume_as_of(frontier: Frontier) -> Timestamp {
    if planted::is(Planted::ResumeAtFrontier) {
        return frontier;
    }
    if planted::is(Planted::ResumeTooEarly) {
        return frontier.saturating_sub(2);
    }
    frontier.saturating_sub(1)
}
