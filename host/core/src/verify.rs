//! Compares what a target holds with its view, while a worker may go on writing.
//!
//! A row of the target is read at some moment of the pass, which is not known. So the view is read as
//! it was before the pass, with every change until its end. A row is right if the view had exactly
//! this row at some time in between, and a key may be missing if the view had no row for it at some
//! time in between. If a key did not change meanwhile, this is an exact comparison.
//!
//! ```text
//!   view before the pass, and its changes ──> Form ──> Comparison ──> differences
//!   pages of the target ────────────────────> Form ──────┘
//! ```

mod expiry;
mod form;
mod geometry;
mod normalize;
mod notes;
mod page;
mod rejections;
#[cfg(test)]
mod tests;
pub(crate) mod typed;

use std::collections::{HashMap, HashSet};

#[doc(hidden)]
pub use expiry::Expiry;
pub use form::{Form, Row, count};
#[doc(hidden)]
pub use notes::Notes;
pub use page::PageError;
#[doc(hidden)]
pub use rejections::Rejections;

/// What a row of the view's stream says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The row was there before the pass, so many times.
    Before(u64),
    /// The row came, so many times (diff envelope).
    Put(u64),
    /// It is the row of this key now (upsert envelope).
    Replace,
    /// The row, or the one with this key, went so many times.
    Delete(u64),
    /// Several rows have this key, so the target cannot hold them.
    Violation,
}

/// What the view had for a key during the pass.
#[derive(Debug, Default)]
struct Known {
    /// The latest values beside the key, and the earlier ones, which few keys have.
    latest: Option<Box<[u8]>>,
    earlier: Vec<Box<[u8]>>,
    /// The number of rows: now, and the least and the most until now.
    now: u64,
    least: u64,
    most: u64,
    is_unclear: bool,
    /// Whether the target may have dropped its row by the end of the pass.
    is_expired: bool,
    /// Rows of the target.
    found: u64,
    /// How many of those have values that the view had.
    matching: u64,
    /// The values of one that the view never had.
    wrong: Option<Box<[u8]>>,
}

impl Known {
    /// Whether the view had these values at some time during the pass.
    fn had(&self, rest: &[u8]) -> bool {
        let mut versions = self.latest.iter().chain(&self.earlier);
        versions.any(|version| **version == *rest)
    }
}

/// How many rows are right, and how many are not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Rows of the target that the view has, too.
    pub equal: u64,
    /// Rows of the view that the target does not have.
    pub missing: u64,
    /// Rows of the target that the view does not have.
    pub extra: u64,
    /// Rows that have other values in the target.
    pub different: u64,
    /// Keys that differ because the sink or the host rejected a row. There are dead letters for them.
    pub rejected: u64,
}

impl Counts {
    /// Whether the target is right.
    pub fn is_right(&self) -> bool {
        self.wrong() == 0
    }

    /// The number of rows that are not right.
    pub fn wrong(&self) -> u64 {
        self.missing + self.extra + self.different
    }

    /// Adds the counts of other keys.
    pub fn add(&mut self, other: Self) {
        self.equal += other.equal;
        self.missing += other.missing;
        self.extra += other.extra;
        self.different += other.different;
        self.rejected += other.rejected;
    }
}

/// What is wrong with a row of the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// It is not there, or not often enough.
    Missing,
    /// It should not be there, or not so often.
    Extra,
    /// It has other values.
    Different,
}

/// A key for which the target is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// In the form of [`Row::key`].
    pub key: Vec<u8>,
    /// How it is wrong.
    pub fault: Fault,
    /// The last row of the view, in the form of [`Row::rest`]; `None` if it has none.
    pub view: Option<Vec<u8>>,
    /// The row of the target; `None` if it has none.
    pub target: Option<Vec<u8>>,
}

/// Compares some keys: all rows of both sides with these keys.
#[derive(Debug, Default)]
pub struct Comparison {
    keys: HashMap<Vec<u8>, Known>,
}

impl Comparison {
    /// Takes in a row of the view's stream. They have to come in their order.
    pub fn change(&mut self, row: Row, change: Change) {
        let known = self.keys.entry(row.key).or_default();
        match change {
            Change::Before(count) => {
                known.now += count;
                (known.least, known.most) = (known.now, known.now);
            }
            Change::Put(count) => known.now += count,
            Change::Replace => known.now = 1,
            Change::Delete(count) => known.now = known.now.saturating_sub(count),
            Change::Violation => known.is_unclear = true,
        }
        if let Change::Before(_) | Change::Put(_) | Change::Replace = change {
            known.earlier.extend(known.latest.replace(row.rest.into()));
        }
        known.least = known.least.min(known.now);
        known.most = known.most.max(known.now);
    }

    /// Takes in a row of the target, after all changes of the view.
    pub fn found(&mut self, row: Row) {
        self.found_ref(&row);
    }

    /// The same without an allocation for a row that matches.
    #[doc(hidden)]
    pub fn found_ref(&mut self, row: &Row) {
        let known = match self.keys.get_mut(&row.key) {
            Some(known) => known,
            None => self.keys.entry(row.key.clone()).or_default(),
        };
        known.found += 1;
        if known.had(&row.rest) {
            known.matching += 1;
        } else {
            known.wrong = Some(row.rest.as_slice().into());
        }
    }

    /// Expects any one of the rows of a key, instead of all. Call it after the last change.
    #[doc(hidden)]
    pub fn merge_duplicates(&mut self) {
        for known in self.keys.values_mut() {
            (known.least, known.most) = (known.least.min(1), known.most.min(1));
        }
    }

    /// Leaves out the rows of other writers, and returns their number. Call it after the last row.
    #[doc(hidden)]
    pub fn remove_other_rows(&mut self, rejections: &Rejections) -> u64 {
        let mut removed = 0;
        for (key, known) in &mut self.keys {
            // The sink's own row stays if the target has rejected its delete.
            if known.most == 0 && rejections.explain(key, known) {
                continue;
            }
            // A target with ids of its own can have another writer's row with the same key.
            let own = known.matching.max(known.least).min(known.found);
            if own == known.matching {
                known.wrong = None;
            }
            removed += std::mem::replace(&mut known.found, own) - own;
        }
        removed
    }

    /// Allows the target to lack a key, because its row may have expired.
    #[doc(hidden)]
    pub fn expire(&mut self, key: Vec<u8>) {
        self.keys.entry(key).or_default().is_expired = true;
    }

    /// The number of rows that are missing and may have expired. They are in none of the [`Counts`].
    #[doc(hidden)]
    pub fn expired(&self) -> u64 {
        let expired = self.keys.values().filter(|known| known.is_expired);
        expired
            .map(|known| known.least.saturating_sub(known.found))
            .sum()
    }

    /// The result, with the first `most` differences. No difference of a key in `rejected` counts.
    pub fn finish(self, rejected: &HashSet<Vec<u8>>, most: usize) -> (Counts, Vec<Difference>) {
        self.tally(|key, _| rejected.contains(key), most)
    }

    /// The same, except that a difference counts unless a dead letter explains it.
    #[doc(hidden)]
    pub fn finish_with(self, rejections: &Rejections, most: usize) -> (Counts, Vec<Difference>) {
        self.tally(|key, known| rejections.explain(key, known), most)
    }

    fn tally(
        self,
        is_rejected: impl Fn(&[u8], &Known) -> bool,
        most: usize,
    ) -> (Counts, Vec<Difference>) {
        let (mut counts, mut differences) = (Counts::default(), Vec::new());
        for (key, known) in self.keys {
            let least = if known.is_expired { 0 } else { known.least };
            let missing = least.saturating_sub(known.found);
            let extra = known.found.saturating_sub(known.most);
            let is_different = known.wrong.is_some() && extra == 0;
            // A key that is duplicated in the snapshot has no row on either side.
            let is_omitted = known.is_unclear && known.most == 0;
            if missing + extra == 0 && !is_different && !is_omitted {
                counts.equal += known.found;
                continue;
            }
            if known.is_unclear || is_rejected(&key, &known) {
                counts.rejected += 1;
                continue;
            }
            counts.equal += known.found - extra - u64::from(is_different);
            counts.missing += missing;
            counts.extra += extra;
            counts.different += u64::from(is_different);
            if differences.len() < most {
                let last = known.latest.as_ref().filter(|_| known.now > 0);
                let found = known.wrong.as_ref().or(last).or(known.latest.as_ref());
                differences.push(Difference {
                    key,
                    fault: match (missing, extra) {
                        (0, 0) => Fault::Different,
                        (0, _) => Fault::Extra,
                        _ => Fault::Missing,
                    },
                    view: last.map(|rest| rest.to_vec()),
                    target: found.filter(|_| known.found > 0).map(|rest| rest.to_vec()),
                });
            }
        }
        (counts, differences)
    }
}
