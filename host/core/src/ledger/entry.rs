//! Ledger entries, and the rules for combining several entries of one key.

use serde::{Deserialize, Serialize};

use crate::planted::{LedgerBug, has_ledger_bug};
use crate::types::{Frontier, Timestamp};

/// The state of a key in the target as of one timestamp. The order of the variants is part of the
/// stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum State {
    /// The target has the row with this digest.
    Present([u8; 8]),
    /// The target has no row with this key.
    Deleted,
    /// A change may or may not have reached the target.
    InFlight,
    /// The change became a dead letter, so the target may still have any earlier version of the
    /// row.
    Rejected,
    /// A change of a row's multiplicity under the diff envelope, where the whole row is the key.
    Counted {
        /// The signed change of the multiplicity.
        diff: i64,
        /// The row's position within its timestamp, from which its idempotency key is derived.
        ordinal: u32,
    },
}

/// A ledger entry: the state of a key at one timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Version {
    /// The timestamp of the change.
    pub time: Timestamp,
    /// The state of the key after the change.
    pub state: State,
}

impl Version {
    /// Creates an entry.
    pub fn new(time: Timestamp, state: State) -> Self {
        Self { time, state }
    }

    /// Returns this entry as it must be interpreted if its batch may not have committed: a put or
    /// delete becomes [`State::InFlight`].
    #[must_use]
    pub fn unconfirmed(self) -> Self {
        match self.state {
            State::Present(_) | State::Deleted => Self::new(self.time, State::InFlight),
            _ => self,
        }
    }

    /// Returns this entry's rank among the entries of its key. The highest rank wins. Entries are
    /// ranked by timestamp first, so a committed change never overrides a later `InFlight` entry.
    fn precedence(&self) -> (Timestamp, u8) {
        match self.state {
            State::InFlight if has_ledger_bug(LedgerBug::MarkClearedEarly) => (0, 0),
            State::InFlight => (self.time, 0),
            State::Present(_) | State::Deleted | State::Counted { .. } => (self.time, 1),
            State::Rejected => (self.time, 2),
        }
    }
}

/// The entries of one key as they are stored. The flag is true if the entry's run is confirmed.
#[derive(Clone, Debug, Default)]
pub struct Entries(pub Vec<(Version, bool)>);

impl Entries {
    /// Returns the entry that describes the key in the target, if there is one.
    pub fn newest(&self) -> Option<Version> {
        let interpret = |(version, is_confirmed): &(Version, bool)| {
            if *is_confirmed {
                *version
            } else {
                version.unconfirmed()
            }
        };
        self.0.iter().map(interpret).max_by_key(Version::precedence)
    }

    /// Whether the sink may have put the key, and has not deleted it since.
    pub fn may_be_present(&self) -> bool {
        self.newest()
            .is_some_and(|version| version.state != State::Deleted)
    }

    /// Returns the time of the key's last change, unless that is known to have been delivered.
    pub fn doubt(&self) -> Option<Timestamp> {
        let last = self.newest()?;
        matches!(last.state, State::InFlight | State::Rejected).then_some(last.time)
    }

    /// Returns the newest confirmed entry.
    pub(crate) fn confirmed(&self) -> Option<Version> {
        let confirmed = self.0.iter().filter(|(_, is_confirmed)| *is_confirmed);
        confirmed
            .map(|(entry, _)| *entry)
            .max_by_key(Version::precedence)
    }

    /// Whether the sink may delete the key. In a shared target, a put that was only in flight proves
    /// nothing, because the target may have refused it for another writer's record.
    pub fn is_own(&self, is_shared: bool) -> bool {
        let is_proved = || {
            self.confirmed()
                .is_some_and(|last| last.state != State::Deleted)
        };
        self.may_be_present() && (!is_shared || is_proved())
    }

    /// Whether every change that was sent after the newest confirmed entry had this `state`.
    pub fn has_only_marks_of(&self, state: State) -> bool {
        let confirmed = self.confirmed().map(|last| last.time);
        (self.0.iter()).all(|(entry, _)| Some(entry.time) <= confirmed || entry.state == state)
    }

    fn deliveries(&self) -> impl Iterator<Item = &Version> {
        let confirmed = self.0.iter().filter(|(_, is_confirmed)| *is_confirmed);
        confirmed
            .map(|(entry, _)| entry)
            .filter(|entry| matches!(entry.state, State::Present(_) | State::Deleted))
    }

    /// Returns the time of the newest change that is known to have been delivered.
    pub(crate) fn last_delivery(&self) -> Option<Timestamp> {
        self.deliveries().map(|entry| entry.time).max()
    }

    /// Whether an event sink has delivered `change`. Events are confirmed in order, so a confirmed
    /// later event of the key proves that too.
    pub(crate) fn has_delivered(&self, change: Version) -> bool {
        // A replayed dead letter may have arrived after the events that were confirmed before it.
        let rejections = (self.0.iter()).filter(|(entry, _)| entry.state == State::Rejected);
        let last_rejection = rejections.map(|(entry, _)| entry.time).max();
        self.deliveries().any(|entry| {
            Some(entry.time) > last_rejection && (entry.time > change.time || *entry == change)
        })
    }

    /// Whether these entries make the unconfirmed entry `mark` redundant.
    pub fn supersede(&self, mark: Version) -> bool {
        self.0.iter().any(|(entry, _)| {
            entry.time >= mark.time
                && (mark.state != State::Rejected || entry.state == State::Rejected)
        })
    }
}

/// Compacts the entries of one key, which may be in any order. Pass the committed frontier only if
/// `versions` has all entries of the key, because only then can deletes be dropped and
/// multiplicities be summed.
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
    // Remove duplicates, which arise when a worker repeats a change that was already recorded as in
    // flight.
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

/// Describes the latest time at which a row may have been present in the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Presence {
    /// The timestamp of the last entry after which the row may be present.
    pub time: Timestamp,
    /// The row's highest multiplicity since the last commit.
    pub count: i64,
    /// Whether an uncommitted change removes the row.
    pub is_retracted: bool,
}

/// Returns the latest time at which the target may have had a row, or `None` if the target cannot
/// have the row. `versions` are the row's [reduced](reduce) ledger entries.
pub fn last_presence(versions: &[Version]) -> Option<Presence> {
    let mut last = None;
    let mut count = 0_i64;
    let mut highest = 0;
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
