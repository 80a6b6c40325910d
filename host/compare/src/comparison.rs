//! Decides for each key whether the target has a state that the view had during the pass.

pub(crate) mod rejections;

use std::collections::{HashMap, HashSet};

use crate::{Difference, Fault, Row};
use rejections::Rejections;

/// The effect of a row in the view's stream on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The view's initial snapshot, taken before the target is read, has this many copies of the
    /// row.
    Before(u64),
    /// This many copies of the row were inserted (diff envelope).
    Put(u64),
    /// The row replaces any earlier row with the same key (upsert envelope).
    Replace,
    /// This many copies of the row were deleted. Under the upsert envelope, the key was deleted.
    Delete(u64),
    /// Several rows have this key, so the target cannot hold them.
    Violation,
}

/// The comparison state of one key: the view's rows while the target was being read, and the rows
/// found in the target.
#[derive(Debug, Default)]
struct KeyComparison {
    /// The non-key values of the view's latest row for this key.
    latest: Option<Box<[u8]>>,
    /// The non-key values of earlier rows. Empty for most keys, so it rarely allocates.
    earlier: Vec<Box<[u8]>>,
    /// The view's current row count for this key, and its minimum and maximum while the target was
    /// being read.
    count: u64,
    min_count: u64,
    max_count: u64,
    /// Whether the view had several rows for this key, which the target cannot store.
    has_key_violation: bool,
    /// Whether this key's row may have expired in the target before all target rows were read.
    is_expired: bool,
    /// The number of target rows with this key.
    found: u64,
    /// The number of target rows that match a version of the view's row.
    matching: u64,
    /// The non-key values of a target row that matches no version of the view's row.
    wrong: Option<Box<[u8]>>,
}

impl KeyComparison {
    /// Returns whether the view had the non-key values `rest` at some time while the target was
    /// being read.
    fn had(&self, rest: &[u8]) -> bool {
        let mut versions = self.latest.iter().chain(&self.earlier);
        versions.any(|version| **version == *rest)
    }
}

/// The numbers of matching and differing rows that a comparison found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Rows that are equal in the target and the view.
    pub equal: u64,
    /// Rows of the view that the target does not have.
    pub missing: u64,
    /// Rows of the target that the view does not have.
    pub extra: u64,
    /// Rows whose key is on both sides, but with different values.
    pub different: u64,
    /// Keys that differ because the sink or the host rejected a row, and stored a dead letter for
    /// it.
    pub rejected: u64,
}

impl Counts {
    /// Returns whether no row is missing, extra or different. Rejected keys are ignored.
    pub fn is_right(&self) -> bool {
        self.wrong() == 0
    }

    /// Returns the total number of missing, extra and different rows.
    pub fn wrong(&self) -> u64 {
        self.missing + self.extra + self.different
    }

    /// Adds the counts from a comparison of a disjoint set of keys.
    pub fn add(&mut self, other: Self) {
        self.equal += other.equal;
        self.missing += other.missing;
        self.extra += other.extra;
        self.different += other.different;
        self.rejected += other.rejected;
    }
}

/// Compares the view and the target for a subset of keys. The caller must supply every row with one
/// of these keys, first from the view and then from the target.
#[derive(Debug, Default)]
pub struct Comparison {
    keys: HashMap<Vec<u8>, KeyComparison>,
}

impl Comparison {
    /// Records a row of the view's stream. Rows must be passed in stream order.
    pub fn change(&mut self, row: Row, change: Change) {
        let state = self.keys.entry(row.key).or_default();
        match change {
            Change::Before(count) => {
                state.count += count;
                state.min_count = state.count;
                state.max_count = state.count;
            }
            Change::Put(count) => state.count += count,
            Change::Replace => state.count = 1,
            Change::Delete(count) => state.count = state.count.saturating_sub(count),
            Change::Violation => state.has_key_violation = true,
        }
        if let Change::Before(_) | Change::Put(_) | Change::Replace = change {
            state.earlier.extend(state.latest.replace(row.rest.into()));
        }
        state.min_count = state.min_count.min(state.count);
        state.max_count = state.max_count.max(state.count);
    }

    /// Records a row of the target. Call this only after the view's last change.
    pub fn found(&mut self, row: Row) {
        let state = self.keys.entry(row.key).or_default();
        state.found += 1;
        if state.had(&row.rest) {
            state.matching += 1;
        } else {
            state.wrong = Some(row.rest.into());
        }
    }

    /// Expects the target to have only one row for each key, which may be any of the view's rows
    /// with that key. Call this after the view's last change.
    pub fn merge_duplicates(&mut self) {
        for state in self.keys.values_mut() {
            state.min_count = state.min_count.min(1);
            state.max_count = state.max_count.min(1);
        }
    }

    /// Excludes the target rows that belong to other writers, and returns their number. Call this
    /// after the target's last row.
    pub fn remove_other_rows(&mut self, rejections: &Rejections) -> u64 {
        let mut removed = 0;
        for (key, state) in &mut self.keys {
            // Every row with a key of the view belongs to this sink, including a second one in a
            // target that assigns its own ids. So does a row whose delete the target rejected.
            if state.min_count > 0 || (state.max_count == 0 && rejections.explain(key, state)) {
                continue;
            }
            state.wrong = None;
            removed += std::mem::replace(&mut state.found, state.matching) - state.matching;
        }
        removed
    }

    /// Allows the target to lack a key, because its row may have expired.
    pub fn expire(&mut self, key: Vec<u8>) {
        self.keys.entry(key).or_default().is_expired = true;
    }

    /// Returns the number of missing rows that may have expired. [`Counts`] excludes these rows.
    pub fn expired(&self) -> u64 {
        let expired = self.keys.values().filter(|state| state.is_expired);
        expired
            .map(|state| state.min_count.saturating_sub(state.found))
            .sum()
    }

    /// Returns the counts and at most `most` differences. A differing key that is in `rejected`
    /// counts as rejected instead of as a difference.
    pub fn finish(self, rejected: &HashSet<Vec<u8>>, most: usize) -> (Counts, Vec<Difference>) {
        self.tally(|key, _| rejected.contains(key), most)
    }

    /// Like [`Self::finish`], but counts a key as rejected only if a dead letter explains its
    /// difference.
    pub fn finish_with(self, rejections: &Rejections, most: usize) -> (Counts, Vec<Difference>) {
        self.tally(|key, state| rejections.explain(key, state), most)
    }

    fn tally(
        self,
        is_rejected: impl Fn(&[u8], &KeyComparison) -> bool,
        most: usize,
    ) -> (Counts, Vec<Difference>) {
        let mut counts = Counts::default();
        let mut differences = Vec::new();
        for (key, state) in self.keys {
            let least = if state.is_expired { 0 } else { state.min_count };
            let missing = least.saturating_sub(state.found);
            let extra = state.found.saturating_sub(state.max_count);
            let is_different = state.wrong.is_some() && extra == 0;
            // An upsert snapshot omits a duplicated key, so neither the view's stream nor the
            // target has a row for it. The key must still count as rejected.
            let is_omitted = state.has_key_violation && state.max_count == 0;
            if missing + extra == 0 && !is_different && !is_omitted {
                counts.equal += state.found;
                continue;
            }
            if state.has_key_violation || is_rejected(&key, &state) {
                counts.rejected += 1;
                continue;
            }
            counts.equal += state.found - extra - u64::from(is_different);
            counts.missing += missing;
            counts.extra += extra;
            counts.different += u64::from(is_different);
            if differences.len() < most {
                let last = if state.count > 0 {
                    state.latest.as_ref()
                } else {
                    None
                };
                let found = state.wrong.as_ref().or(last).or(state.latest.as_ref());
                differences.push(Difference {
                    key,
                    has_values: true,
                    fault: match (missing, extra) {
                        (0, 0) => Fault::Different,
                        (0, _) => Fault::Extra,
                        _ => Fault::Missing,
                    },
                    view: last.map(|rest| rest.to_vec()),
                    target: if state.found > 0 {
                        found.map(|rest| rest.to_vec())
                    } else {
                        None
                    },
                });
            }
        }
        (counts, differences)
    }
}
