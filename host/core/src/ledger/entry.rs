//! What the ledger knows about a key, and how several entries of one key combine.

use serde::{Deserialize, Serialize};

use crate::planted::{LedgerBug, has_ledger_bug};
use crate::types::{Frontier, Timestamp};

/// What happened to a key at one time. The order of the variants is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum State {
    /// The target has the row with this digest.
    Present([u8; 8]),
    /// The target has no row.
    Deleted,
    /// A change may or may not have reached the target.
    InFlight,
    /// The change became a dead letter, so the target may have any earlier row.
    Rejected,
    /// The diff envelope, where the key is the whole row: a change of its multiplicity.
    Counted {
        /// The signed change.
        diff: i64,
        /// The row's position within its timestamp, from which its idempotency key is derived.
        ordinal: u32,
    },
}

/// One entry of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Version {
    /// When.
    pub time: Timestamp,
    /// What.
    pub state: State,
}

impl Version {
    /// Creates an entry.
    pub fn new(time: Timestamp, state: State) -> Self {
        Self { time, state }
    }

    /// The entry as it counts in a run whose batch is not known to be committed.
    #[must_use]
    pub fn unconfirmed(self) -> Self {
        match self.state {
            State::Present(_) | State::Deleted => Self::new(self.time, State::InFlight),
            _ => self,
        }
    }

    /// The newest entry wins, so a commit clears only the doubts below its frontier.
    fn precedence(&self) -> (Timestamp, u8) {
        match self.state {
            State::InFlight if has_ledger_bug(LedgerBug::MarkClearedEarly) => (0, 0),
            State::InFlight => (self.time, 0),
            State::Present(_) | State::Deleted | State::Counted { .. } => (self.time, 1),
            State::Rejected => (self.time, 2),
        }
    }
}

/// Combines entries of one key, in any order. `committed` is the committed frontier if these are all
/// of its entries; only then can deletes be dropped and multiplicities be summed.
pub fn reduce(versions: &mut Vec<Version>, committed: Option<Frontier>) {
    let Some(newest) = versions.iter().copied().max_by_key(Version::precedence) else {
        return;
    };
    if !matches!(newest.state, State::Counted { .. }) {
        versions.clear();
        if newest.state != State::Deleted || committed.is_none() {
            versions.push(newest);
        }
        return;
    }
    let counted = |version: &Version| match version.state {
        State::Counted { diff, ordinal } => (version.time, ordinal, diff),
        _ => (version.time, 0, 0),
    };
    // A change that was in flight is recorded again by the worker that repeats it.
    versions.sort_unstable_by_key(counted);
    versions.dedup();
    let settled = versions.partition_point(|version| Some(version.time) < committed);
    let changes = versions.drain(..settled).map(|version| counted(&version));
    let (time, diff) = changes.fold((0, 0_i64), |(_, sum), (time, _, diff)| {
        (time, sum.saturating_add(diff))
    });
    if diff != 0 {
        versions.insert(0, Version::new(time, State::Counted { diff, ordinal: 0 }));
    }
}

/// The last state in which the target may have a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Presence {
    /// Since when.
    pub time: Timestamp,
    /// Its highest multiplicity since the last commit.
    pub count: i64,
    /// Whether a change that is in flight removes it.
    pub is_retracted: bool,
}

/// Whether the target may have the row with these [reduced](reduce) entries.
pub fn last_presence(versions: &[Version]) -> Option<Presence> {
    let (mut last, mut count, mut highest) = (None, 0_i64, 0);
    for version in versions {
        count = match version.state {
            State::Counted { diff, .. } => count.saturating_add(diff),
            State::Deleted => 0,
            State::Present(_) | State::InFlight | State::Rejected => 1,
        };
        highest = highest.max(count);
        last = (count > 0).then_some(version.time).or(last);
    }
    last.map(|time| Presence {
        time,
        count: highest,
        is_retracted: count <= 0,
    })
}
