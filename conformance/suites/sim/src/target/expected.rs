//! The rows of one view that readers of a target must see.

use std::collections::BTreeMap;

use crate::profile::Duplicates;
use crate::world::{Bag, Key, Shard, Text, Upsert, add, upserts};

/// The contents by key, each with the timestamp of its last change.
pub(crate) type Keyed = BTreeMap<Key, (u64, Option<Text>)>;

/// Keys for which a change was left out, with its timestamp.
pub(crate) type Left = Vec<(u64, Key)>;

/// The expected contents of a view, from its snapshot on. With unique or watched keys, they equal the object
/// as of `upto - 1`. Otherwise, they are what the envelope reports, which looks at each timestamp
/// separately.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    pub(crate) shard: usize,
    /// The time of the last snapshot or resync.
    pub(crate) snapshot: u64,
    /// The time of the last snapshot.
    pub(crate) last_snapshot: u64,
    /// The times of the attempts at the last snapshot or resync that did not commit.
    pub(crate) interrupted: Vec<u64>,
    /// Every change before this time is included.
    pub(crate) upto: u64,
    pub(crate) keyed: Keyed,
    pub(crate) bag: Bag,
    upsert: bool,
    duplicates: Duplicates,
}

impl Expected {
    /// Starts with the snapshot. Also returns the keys that were left out of it, with their
    /// timestamp.
    pub(crate) fn new(
        index: usize,
        shard: &Shard,
        snapshot: u64,
        upsert: bool,
        duplicates: Duplicates,
    ) -> (Self, Left) {
        let bag = shard.at(snapshot);
        let mut new = Self {
            shard: index,
            snapshot,
            last_snapshot: snapshot,
            interrupted: Vec::new(),
            upto: snapshot + 1,
            keyed: Keyed::new(),
            bag: Bag::new(),
            upsert,
            duplicates,
        };
        let mut left = Left::new();
        new.change(shard, snapshot, &bag, &mut left);
        (new, left)
    }

    /// Includes the changes before `frontier`. Returns the keys that were violated.
    pub(crate) fn advance(&mut self, shard: &Shard, frontier: u64) -> Left {
        let mut left = Left::new();
        if frontier > self.upto {
            for (time, changes) in shard.history.range(self.upto..frontier) {
                self.change(shard, *time, changes, &mut left);
            }
            self.upto = frontier;
        }
        left
    }

    /// Advances to `frontier` without the changes before it. Returns the keys of these changes.
    pub(crate) fn leave_out(&mut self, shard: &Shard, frontier: u64) -> Left {
        let mut left = Left::new();
        for (time, changes) in shard.history.range(self.upto..frontier.max(self.upto)) {
            left.extend(changes.keys().map(|row| (*time, row.key.clone())));
        }
        self.upto = self.upto.max(frontier);
        left
    }

    fn change(&mut self, shard: &Shard, time: u64, changes: &Bag, left: &mut Left) {
        if !self.upsert {
            for (row, diff) in changes {
                add(&mut self.bag, row, *diff);
            }
            return;
        }
        let mut reported = upserts(changes.iter().map(|(row, diff)| (row, *diff)));
        if self.duplicates != Duplicates::Unwatched {
            let mut actual = shard.keyed_at(time);
            actual.retain(|key, _| reported.contains_key(key));
            reported = actual;
        }
        reported.retain(|_, upsert| *upsert == Upsert::Violation);
        left.extend(reported.into_keys().map(|key| (time, key)));
        for (key, upsert) in self.upserts(shard, time, changes) {
            match upsert {
                Upsert::Put(value) => self.keyed.insert(key, (time, value)),
                Upsert::Delete | Upsert::Violation => self.keyed.remove(&key),
            };
        }
    }

    /// What the sink must get for the keys that `changes` touch at `time`.
    fn upserts(&self, shard: &Shard, time: u64, changes: &Bag) -> BTreeMap<Key, Upsert> {
        let mut reported = upserts(changes.iter().map(|(row, diff)| (row, *diff)));
        if self.duplicates == Duplicates::Unwatched {
            return reported;
        }
        let mut actual = rows_at(shard, time, self.duplicates);
        if time > self.snapshot && self.duplicates == Duplicates::Replaced {
            let before = shard.keyed_at(time - 1);
            let after = shard.keyed_at(time);
            reported.retain(|key, change| {
                let is_second = matches!(
                    (&*change, before.get(key)),
                    (Upsert::Put(_), Some(Upsert::Put(_)))
                );
                !is_second || after.get(key) != Some(&Upsert::Violation)
            });
        } else if time > self.snapshot && self.duplicates == Duplicates::First {
            let before = rows_at(shard, time - 1, self.duplicates);
            reported.retain(|key, _| before.get(key) != actual.get(key));
        }
        for (key, upsert) in &mut reported {
            *upsert = actual.remove(key).unwrap_or(Upsert::Delete);
        }
        reported
    }

    /// What the sink must get for `key` at `time`; `None` when there is no change.
    pub(crate) fn truth(&self, shard: &Shard, key: &Key, time: u64) -> Option<Upsert> {
        if time == self.snapshot {
            rows_at(shard, time, self.duplicates).remove(key)
        } else {
            self.upserts(shard, time, shard.history.get(&time)?)
                .remove(key)
        }
    }
}

/// What a snapshot at `time` has for each key.
pub(super) fn rows_at(shard: &Shard, time: u64, duplicates: Duplicates) -> BTreeMap<Key, Upsert> {
    if matches!(duplicates, Duplicates::Unwatched | Duplicates::Deleted) {
        return shard.keyed_at(time);
    }
    let mut first = BTreeMap::new();
    for row in shard.at(time).into_keys() {
        first.entry(row.key).or_insert(Upsert::Put(row.value));
    }
    first
}
