//! Tracks which keys have several rows at the time that the view's stream has reached.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::row::KeyId;
use crate::duplicates::Key;
use crate::types::{Frontier, Timestamp};

/// The memory limit for the keys that are duplicated at any one timestamp.
pub(super) const MAX_BYTES: usize = 64 << 20;

/// The maximum number of duplicated keys that have dead letters at one time. Without a limit,
/// reloading a table would be slow: a reload duplicates every key, and storing and clearing a dead
/// letter costs several times as much as delivering a row.
pub(super) const MAX_LETTERS: usize = 10_000;

/// The error for duplicated keys whose total size exceeds [`MAX_BYTES`].
pub(super) struct Overflow;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyState {
    Unique,
    Duplicated,
    /// The key had several rows, and stopped being duplicated at the current timestamp.
    Recovered,
}

/// A change of a duplicated key.
#[derive(Clone, Copy, Default)]
pub(super) struct Change {
    /// Whether this is the key's first change since it was unique.
    pub(super) is_first: bool,
    pub(super) needs_letter: bool,
}

pub(super) struct DuplicatedKey {
    pub(super) key: Key,
    /// Whether it stands for the rows with a routed view's own key, whatever their destinations are.
    pub(super) is_own_key: bool,
}

struct Duplicate {
    key: Key,
    is_own_key: bool,
    since: Timestamp,
    changed_at: Option<Timestamp>,
    has_letter: bool,
    has_displacement: bool,
}

struct Transition {
    time: Timestamp,
    id: KeyId,
    /// `Some(key)` if the key becomes duplicated, or `None` if the key identified by `id` stops
    /// being duplicated.
    key: Option<DuplicatedKey>,
}

impl Transition {
    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self
                .key
                .as_ref()
                .map_or(0, |duplicated| size(&duplicated.key))
    }
}

#[derive(Default)]
pub(super) struct Duplicates {
    as_of: Timestamp,
    /// The [own keys](DuplicatedKey::is_own_key) that need a dead letter, because no change reports them.
    /// The caller drains this list.
    pub(super) own_keys: Vec<(Timestamp, Key)>,
    /// All transitions below this frontier have arrived.
    pub(super) frontier: Frontier,
    /// The total size of the duplicated keys once all received transitions are applied.
    newest_bytes: usize,
    /// The transitions later than `time`, in timestamp order.
    transitions: VecDeque<Transition>,
    transition_bytes: usize,
    /// The time that the view's stream has reached.
    pub(super) time: Timestamp,
    duplicated: HashMap<KeyId, Duplicate>,
    recovered: HashSet<KeyId>,
    letters: usize,
    /// The keys that have become unique and may still have dead letters. Each key maps to the
    /// timestamp at which it became unique. The caller drains this map.
    pub(super) resolved: BTreeMap<Key, Timestamp>,
    /// The number of changes that got no dead letter because of [`MAX_LETTERS`]. The caller resets
    /// this count.
    pub(super) unlisted: u64,
}

impl Duplicates {
    pub(super) fn new(as_of: Timestamp) -> Self {
        Self {
            as_of,
            time: as_of,
            ..Self::default()
        }
    }

    /// Records that a key becomes duplicated or stops being duplicated. Calls must be in timestamp
    /// order.
    pub(super) fn push(
        &mut self,
        time: Timestamp,
        id: KeyId,
        key: DuplicatedKey,
        is_duplicated: bool,
    ) -> Result<(), Overflow> {
        self.close(time)?;
        self.newest_bytes = if is_duplicated {
            self.newest_bytes + size(&key.key)
        } else {
            self.newest_bytes.saturating_sub(size(&key.key))
        };
        // Fail before the timestamp is complete if an overflow is already certain. The remaining
        // transitions at this timestamp can only remove keys that were duplicated before it, and
        // those total at most `MAX_BYTES`.
        if self.newest_bytes > 2 * MAX_BYTES {
            return Err(Overflow);
        }
        let key = is_duplicated.then_some(key);
        let transition = Transition { time, id, key };
        self.transition_bytes += transition.memory_bytes();
        self.transitions.push_back(transition);
        Ok(())
    }

    /// Notes that all transitions below `frontier` have arrived.
    pub(super) fn close(&mut self, frontier: Frontier) -> Result<(), Overflow> {
        if frontier <= self.frontier {
            return Ok(());
        }
        if self.newest_bytes > MAX_BYTES {
            return Err(Overflow);
        }
        self.frontier = frontier;
        // Apply the initial duplicates immediately, without waiting for a change of the view.
        self.advance(self.time);
        Ok(())
    }

    /// Returns whether the duplicates subscription must pause until the view's stream has consumed
    /// some of the queued transitions.
    pub(super) fn is_far_ahead(&self) -> bool {
        let is_usable = |next: &Transition| next.time < self.frontier;
        self.transition_bytes > MAX_BYTES && self.transitions.front().is_some_and(is_usable)
    }

    /// Returns whether every key is unique from the current time up to the frontier.
    pub(super) fn is_empty(&self) -> bool {
        self.transitions.is_empty() && self.duplicated.is_empty() && self.recovered.is_empty()
    }

    /// Applies the transitions up to and including `time`, which must be below the frontier.
    pub(super) fn advance(&mut self, time: Timestamp) {
        if time != self.time {
            self.time = time;
            self.recovered = HashSet::new();
            if self.duplicated.is_empty() {
                self.duplicated.shrink_to_fit();
            }
        }
        while let Some(next) = self.transitions.pop_front_if(|next| next.time <= time) {
            self.transition_bytes -= next.memory_bytes();
            if let Some(DuplicatedKey { key, is_own_key }) = next.key {
                let has_letter = is_own_key && self.letters < MAX_LETTERS;
                if has_letter {
                    self.letters += 1;
                    self.own_keys.push((next.time, key.clone()));
                }
                let duplicate = Duplicate {
                    key,
                    is_own_key,
                    since: next.time,
                    changed_at: None,
                    has_letter,
                    has_displacement: false,
                };
                self.duplicated.insert(next.id, duplicate);
            } else if let Some(ended) = self.duplicated.remove(&next.id) {
                self.recovered
                    .extend((next.time == time).then_some(next.id));
                self.letters -= usize::from(ended.has_letter);
                if ended.has_letter || ended.has_displacement || ended.since == self.as_of {
                    self.resolved.insert(ended.key, next.time);
                }
            }
        }
        if self.transitions.is_empty() {
            self.transitions.shrink_to_fit();
        }
    }

    pub(super) fn state(&self, id: KeyId) -> KeyState {
        if self.duplicated.contains_key(&id) {
            KeyState::Duplicated
        } else if self.recovered.contains(&id) {
            KeyState::Recovered
        } else {
            KeyState::Unique
        }
    }

    /// Records that a key changes at the current time. Does nothing unless the key is duplicated.
    pub(super) fn change(&mut self, id: KeyId) -> Change {
        let Some(duplicate) = self.duplicated.get_mut(&id) else {
            return Change::default();
        };
        if duplicate.changed_at.replace(self.time) == Some(self.time) {
            return Change::default();
        }
        if !duplicate.has_letter && self.letters < MAX_LETTERS {
            duplicate.has_letter = true;
            self.letters += 1;
        }
        self.unlisted += u64::from(!duplicate.has_letter);
        Change {
            is_first: duplicate.since == self.time && self.time > self.as_of,
            needs_letter: duplicate.has_letter,
        }
    }

    /// Notes that a row of a duplicated key is recorded as displaced, so that the record ends with the
    /// duplication even if the key has no dead letter.
    pub(super) fn note_displacement(&mut self, id: KeyId) {
        if let Some(duplicate) = self.duplicated.get_mut(&id) {
            duplicate.has_displacement = true;
        }
    }

    /// Returns the keys that are duplicated within a destination, in no particular order.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&Key, KeyId)> {
        let all = self.duplicated.iter();
        all.filter(|(_, duplicate)| !duplicate.is_own_key)
            .map(|(id, duplicate)| (&duplicate.key, *id))
    }
}

fn size(key: &Key) -> usize {
    let values: usize = key.iter().flatten().map(String::len).sum();
    size_of::<Key>() + size_of_val(key.as_slice()) + values
}
