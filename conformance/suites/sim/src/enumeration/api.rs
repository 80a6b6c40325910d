//! The records of a target, and the changes that it refuses.

use std::sync::Arc;

use super::scenario::{KEYS, Key, Rows, Scenario, Shape, Value};

/// A put, or a delete if it has no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) key: Key,
    pub(super) value: Option<Value>,
    pub(super) time: u64,
}

/// Why the target refuses a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Invalid,
    /// The change violates a constraint, which another change may lift.
    Conflict,
    /// Another writer owns the key.
    Foreign,
}

/// The lock with which a target that merges records delays the delete of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lock {
    Held,
    /// A delete has met the lock, and the next put releases it.
    Contended,
    Released,
}

/// A target that takes one change in each request.
#[derive(Clone)]
pub(super) struct Api {
    scenario: Arc<Scenario>,
    /// The sink's records. Those of other writers are implied by the scenario.
    pub(super) records: Rows,
    /// The time of the newest event of each key.
    newest: [u64; KEYS],
    locks: [Lock; KEYS],
    /// Whether the operator has fixed the cause for which [`Value::Bad`] is refused.
    pub(super) accepts_bad: bool,
}

impl Api {
    pub(super) fn new(scenario: Arc<Scenario>) -> Self {
        let lock = if scenario.shape.merges_records() {
            Lock::Held
        } else {
            Lock::Released
        };
        Self {
            scenario,
            locks: [lock; KEYS],
            records: Rows::default(),
            newest: [0; KEYS],
            accepts_bad: false,
        }
    }

    pub(super) fn refusal(&self, key: Key, value: Option<Value>) -> Option<Refusal> {
        let mut others = (0..KEYS).filter(|other| *other != key);
        let conflicts = match value {
            Some(_) if self.scenario.is_foreign(key) => return Some(Refusal::Foreign),
            Some(Value::Bad) => return (!self.accepts_bad).then_some(Refusal::Invalid),
            Some(Value::Valid(_)) => {
                self.scenario.shape == Shape::Unique
                    && others.any(|other| self.records[other] == value)
            }
            Some(Value::ChildOf(parent)) => self.records[parent].is_none(),
            None => {
                let has_child = self.records.contains(&Some(Value::ChildOf(key)));
                self.records[key].is_some() && (has_child || self.locks[key] != Lock::Released)
            }
        };
        conflicts.then_some(Refusal::Conflict)
    }

    /// Applies a change, unless it is refused. Nothing protects another writer's record from a delete.
    pub(super) fn apply(&mut self, Change { key, value, time }: Change) -> Option<Refusal> {
        let refusal = self.refusal(key, value);
        let shape = self.scenario.shape;
        if refusal.is_some() {
            if value.is_none() && self.locks[key] == Lock::Held {
                self.locks[key] = Lock::Contended;
            }
            return refusal;
        }
        if shape.sends_events() && time < self.newest[key] {
            return None;
        }
        let earlier = std::mem::replace(&mut self.records[shape.record_of(key)], value);
        self.newest[key] = time;
        let may_be_merged = shape.merges_records() && matches!(earlier, Some(Value::Valid(_)));
        for other in 0..KEYS {
            if may_be_merged && self.records[other] == earlier {
                self.records[other] = value;
            }
            if value.is_some() && self.locks[other] == Lock::Contended {
                self.locks[other] = Lock::Released;
            }
        }
        None
    }

    /// Whether the target agrees with `view` about `key`.
    pub(super) fn is_right(&self, view: &Rows, key: Key) -> bool {
        let shape = self.scenario.shape;
        let record = shape.record_of(key);
        let has_row = |other: Key| shape.record_of(other) == record && view[other].is_some();
        // The record of a deleted key can belong to the row with another spelling.
        self.records[record] == view[key] || (view[key].is_none() && (0..KEYS).any(has_row))
    }

    /// Whether some order of the outstanding changes of `view` makes `key` right. The view respects
    /// the target's constraint, so no accepted change can block another.
    pub(super) fn can_deliver(&self, view: &Rows, key: Key) -> bool {
        let mut api = self.clone();
        for key in (0..KEYS).cycle().take(KEYS * KEYS) {
            if !api.is_right(view, key) {
                let value = view[key];
                let time = u64::MAX;
                api.apply(Change { key, value, time });
            }
        }
        api.is_right(view, key)
    }
}
