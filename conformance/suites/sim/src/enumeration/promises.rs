//! Checks the promises of delivery. The checks see only the view, the target's requests and records,
//! and the dead letters, so they hold for any design.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::api::{Api, Change, Refusal};
use super::process::Request;
use super::scenario::{KEYS, Key, Rows, Scenario};

/// A broken promise. The variants are in the order of their priority.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Violation {
    /// The sink has deleted the record of another writer.
    ForeignDelete,
    /// At rest, a key is wrong, and no open dead letter has its row.
    NoLetter,
    /// At rest, a wrong key has several open dead letters for its row.
    DuplicateLetter,
    /// At rest, a key is right, and still has an open dead letter.
    StaleLetter,
    /// The sink keeps failing with this error, although some order of its rows would work.
    Stuck(String),
    /// The sink does not finish under a quota that exceeds the rate of change.
    Starved {
        /// Whether its last runs have sent a row that the target refused.
        has_refusals: bool,
    },
    /// The quota was spent on a row that has a dead letter, while a row without one waited.
    Delayed,
    /// A delivered row was sent again.
    Repeat(Replay),
    /// A process has failed with this error, although another order of its rows would have worked.
    NeedlessFailure(String),
    /// A row has become a dead letter, although the target accepts it after the other rows.
    NeedlessLetter,
}

/// Whether a replay has had a dead letter of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Replay {
    Never,
    AtRest,
    /// The replay ran while a batch was unfinished.
    DuringBatch,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ForeignDelete => write!(f, "foreign-delete"),
            Self::NoLetter => write!(f, "no-letter"),
            Self::DuplicateLetter => write!(f, "duplicate-letter"),
            Self::StaleLetter => write!(f, "stale-letter"),
            Self::Stuck(error) => write!(f, "stuck:{error}"),
            Self::Starved { has_refusals: true } => write!(f, "starved:refusals"),
            Self::Starved { .. } => write!(f, "starved:no-refusals"),
            Self::Delayed => write!(f, "delayed"),
            Self::Repeat(Replay::Never) => write!(f, "repeat:never-replayed"),
            Self::Repeat(Replay::AtRest) => write!(f, "repeat:replayed-at-rest"),
            Self::Repeat(Replay::DuringBatch) => write!(f, "repeat:replayed-during-batch"),
            Self::NeedlessFailure(error) => write!(f, "needless-failure:{error}"),
            Self::NeedlessLetter => write!(f, "needless-letter"),
        }
    }
}

/// The history of the views and of the target, against which each promise is checked.
#[derive(Clone)]
pub(super) struct Oracle {
    scenario: Arc<Scenario>,
    /// The rows of the views from each time on.
    states: BTreeMap<u64, Rows>,
    /// The accepted changes that the sink has reported, and that no later one has replaced.
    delivered: Vec<Change>,
    /// The time of each key's newest accepted change, which closes its earlier dead letters.
    accepted_at: [u64; KEYS],
    /// Whether the host knows that a put of the key was accepted after its last delete.
    is_owned: [bool; KEYS],
    /// The changes that have met a conflict since the sink last caught up.
    conflicts: Vec<Change>,
    replays: [Replay; KEYS],
    /// For each key whose delete was refused, the keys that were put since its first refusal.
    overtaken: BTreeMap<Key, BTreeSet<Key>>,
}

impl Oracle {
    pub(super) fn new(scenario: Arc<Scenario>) -> Self {
        Self {
            scenario,
            states: BTreeMap::new(),
            delivered: Vec::new(),
            accepted_at: [0; KEYS],
            is_owned: [false; KEYS],
            conflicts: Vec::new(),
            replays: [Replay::Never; KEYS],
            overtaken: BTreeMap::new(),
        }
    }

    pub(super) fn committed(&mut self, time: u64, rows: Rows) {
        self.states.insert(time, rows);
    }

    /// Returns the rows of the views below `frontier`.
    pub(super) fn rows_below(&self, frontier: u64) -> Rows {
        let last = self.states.range(..frontier).next_back();
        last.map(|(_, rows)| *rows).unwrap_or_default()
    }

    pub(super) fn view(&self) -> Rows {
        self.rows_below(u64::MAX)
    }

    /// Allows the sink to send the rows of these keys again.
    pub(super) fn forget(&mut self, is_forgotten: impl Fn(Key) -> bool) {
        self.delivered.retain(|change| !is_forgotten(change.key));
    }

    /// Records that a replay begins with these dead `letters`.
    pub(super) fn begin_replay(&mut self, letters: &[Change], replay: Replay) {
        for letter in letters {
            self.replays[letter.key] = replay.max(self.replays[letter.key]);
        }
    }

    /// Whether the target has refused a delete of `key` that is still due.
    pub(super) fn awaits_delete(&self, key: Key) -> bool {
        self.overtaken.contains_key(&key)
    }

    /// Allows the sink to repeat the puts that a late delete may have undone. The host cannot know
    /// whether a target merges records, nor the outcome of a request in flight.
    fn track_overtaken(&mut self, request: &Request) {
        let Change { key, value, .. } = request.change;
        let is_accepted = request.refusal.is_none();
        if value.is_some() {
            // A repair can put the committed row of a key whose delete still waits.
            if self.view()[key].is_some() {
                self.overtaken.remove(&key);
            }
            for puts in self.overtaken.values_mut() {
                puts.insert(key);
            }
            return;
        }
        let puts = self.overtaken.remove(&key).unwrap_or_default();
        if is_accepted || !request.is_reported {
            self.forget(|other| puts.contains(&other));
        }
        if !is_accepted || (!request.is_reported && !puts.is_empty()) {
            self.overtaken.insert(key, puts);
        }
    }

    /// Forgets the conflicts of a replay that was stopped, because it has made no dead letter.
    pub(super) fn excuse_conflicts(&mut self, requests: &[Request]) {
        let is_replayed = |change: &Change| requests.iter().any(|sent| sent.change == *change);
        self.conflicts.retain(|change| !is_replayed(change));
    }

    /// Whether both are the same row of the view, which has not changed between their times.
    fn is_same(&self, a: Change, b: Change) -> bool {
        let mut states = self.states.range(a.time.min(b.time)..=a.time.max(b.time));
        (a.key, a.value) == (b.key, b.value) && states.all(|(_, rows)| rows[a.key] == a.value)
    }

    fn is_current(&self, change: Change) -> bool {
        let value = self.view()[change.key];
        let time = u64::MAX;
        self.is_same(
            change,
            Change {
                value,
                time,
                ..change
            },
        )
    }

    /// Checks the requests of one process.
    pub(super) fn observe(&mut self, requests: &[Request]) -> Vec<Violation> {
        let shape = self.scenario.shape;
        let mut found = Vec::new();
        for request in requests {
            let change @ Change { key, value, time } = request.change;
            if self.delivered.iter().any(|old| self.is_same(*old, change)) {
                found.push(Violation::Repeat(self.replays[key]));
            }
            if !shape.sends_events() {
                self.track_overtaken(request);
            }
            if let Some(refusal) = request.refusal {
                self.conflicts
                    .extend((refusal == Refusal::Conflict).then_some(change));
                continue;
            }
            if self.scenario.is_foreign(key) {
                found.push(Violation::ForeignDelete);
            }
            // An outdated event may have replaced a newer one at its receiver.
            if !shape.sends_events() || time < self.accepted_at[key] {
                self.forget(|other| shape.record_of(other) == shape.record_of(key));
            }
            self.delivered.extend(request.is_reported.then_some(change));
            self.accepted_at[key] = time.max(self.accepted_at[key]);
            self.is_owned[key] = value.is_some() && (self.is_owned[key] || request.is_reported);
        }
        found
    }

    /// Whether the target's last response explains a failure: no order of the changes that lead to
    /// `goal` would have made it accept that row.
    pub(super) fn explains_failure(requests: &[Request], api: &Api, goal: &Rows) -> bool {
        requests.last().is_some_and(|last| match last.refusal {
            Some(Refusal::Conflict) => !api.can_deliver(goal, last.change.key),
            refusal => refusal.is_some(),
        })
    }

    /// Checks a worker that has used up its quota. It found `letters` at its start.
    pub(super) fn check_priority(
        &self,
        requests: &[Request],
        api: &Api,
        letters: &[Change],
    ) -> Option<Violation> {
        let has_letter = |change| letters.iter().any(|letter| self.is_same(*letter, change));
        // A conflict can have ended since, so trying that row again is no waste.
        let is_wasted = |request: &Request| {
            request
                .refusal
                .is_some_and(|refusal| refusal != Refusal::Conflict)
                && has_letter(request.change)
        };
        let view = self.view();
        let waits = |key| {
            let value = view[key];
            let time = u64::MAX;
            !self.is_settled(api, key)
                && api.refusal(key, value).is_none()
                && !has_letter(Change { key, value, time })
        };
        (requests.iter().any(is_wasted) && (0..KEYS).any(waits)).then_some(Violation::Delayed)
    }

    /// Whether `key` is right, or is a leftover that the sink cannot tell from another writer's record.
    fn is_settled(&self, api: &Api, key: Key) -> bool {
        api.is_right(&self.view(), key) || self.may_be_leftover(key)
    }

    /// Whether `key` has left the view, and the host cannot know whose record the target has for it.
    fn may_be_leftover(&self, key: Key) -> bool {
        self.scenario.shape.is_shared() && !self.is_owned[key] && self.view()[key].is_none()
    }

    /// Counts the dead letters for the current row of `key` that no later accepted change has closed.
    /// They supersede those for its earlier rows. If the row has left the view and returned in a gap of
    /// the history, its first dead letter still describes it.
    pub(super) fn open_letters(&self, letters: &[Change], key: Key) -> usize {
        let is_open = |letter: &&Change| letter.key == key && letter.time >= self.accepted_at[key];
        let open = letters.iter().filter(is_open);
        let has_row = |letter: &Change| letter.value == self.view()[key];
        let is_last_current = open.clone().next_back().is_some_and(has_row);
        let current = open.filter(|letter| self.is_current(**letter));
        current.count().max(is_last_current.into())
    }

    /// Checks a sink that has caught up, and has these open `letters`. A repair is still due for the `lost` keys.
    pub(super) fn check_at_rest(
        &mut self,
        api: &Api,
        letters: &[Change],
        lost: &[Key],
    ) -> Vec<Violation> {
        let view = self.view();
        let conflicts = std::mem::take(&mut self.conflicts);
        let mut found = Vec::new();
        for key in (0..KEYS).filter(|key| !lost.contains(key)) {
            if api.is_right(&view, key) {
                let is_stale = |letter: &Change| {
                    letter.key == key && !(letter.value.is_none() && self.may_be_leftover(key))
                };
                found.extend(
                    letters
                        .iter()
                        .any(is_stale)
                        .then_some(Violation::StaleLetter),
                );
                continue;
            }
            match self.open_letters(letters, key) {
                0 => found.push(Violation::NoLetter),
                1 => {}
                _ => found.push(Violation::DuplicateLetter),
            }
            let has_conflicted = |change: &Change| change.key == key && self.is_current(*change);
            if conflicts.iter().any(has_conflicted) && api.refusal(key, view[key]).is_none() {
                found.push(Violation::NeedlessLetter);
            }
        }
        found
    }
}
