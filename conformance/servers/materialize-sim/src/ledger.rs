//! The history of a table: its changes by time, and its previous frontiers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::error::SqlError;
use crate::refresh::Schedule;
use crate::row::{SharedChange, consolidate};

/// The number of frontiers that are remembered. A slower reader gets several steps as one.
const REMEMBERED_FRONTIERS: usize = 100_000;

/// Changes of rows, and of the errors of rows that a view could not compute. Only the text of such
/// an error is stored, not the row.
#[derive(Default)]
pub(crate) struct Updates {
    pub(crate) changes: Vec<SharedChange>,
    pub(crate) errors: Vec<(String, i64)>,
}

/// The changes at one time. A reader takes a reference, and scans it without the ledger's lock.
pub(crate) type Batch = Arc<[SharedChange]>;

/// Every change of one collection, kept as long as the server runs.
///
/// The changes are never compacted. The read frontier, which depends on the retention, decides what
/// a reader may see.
#[derive(Clone)]
pub(crate) struct Ledger {
    changes: BTreeMap<u64, Batch>,
    /// The errors of rows that a view could not compute, by time and text.
    errors: BTreeMap<u64, Vec<(String, i64)>>,
    frontiers: std::collections::VecDeque<u64>,
    /// If this is set, readers see no frontier above it.
    held: Option<u64>,
    finished: bool,
    reached: u64,
    /// Changes and frontiers are rounded up to its refreshes.
    schedule: Option<Schedule>,
}

impl Ledger {
    /// An empty collection whose write frontier is `upper`.
    pub(crate) fn new(upper: u64) -> Self {
        Self {
            changes: BTreeMap::new(),
            errors: BTreeMap::new(),
            frontiers: [upper].into(),
            held: None,
            finished: false,
            reached: upper,
            schedule: None,
        }
    }

    /// Computes the whole history of a view of this collection. The view is refreshed with this
    /// period, or else whenever this collection changes. It has the rows `initial` without any input.
    pub(crate) fn derive(
        &self,
        period_ms: Option<u64>,
        initial: Updates,
        apply: impl Fn(&Updates) -> Updates,
    ) -> Self {
        let first = self.reached.saturating_sub(1);
        let mut view = Self::new(0);
        view.schedule = period_ms
            .map(|period_ms| Schedule { first, period_ms })
            .or(self.schedule);
        view.record(0, initial);
        view.catch_up(self, apply);
        view
    }

    /// Extends this view with the updates of `input` from the view's write frontier on.
    pub(crate) fn catch_up(&mut self, input: &Self, apply: impl Fn(&Updates) -> Updates) {
        let changed = input.changes.range(self.reached..).map(|(time, _)| time);
        let failed = input.errors.range(self.reached..).map(|(time, _)| time);
        for time in changed.chain(failed).collect::<BTreeSet<_>>() {
            let changes = input.changes.get(time).cloned().unwrap_or_default();
            let changes = changes.to_vec();
            let errors = input.errors.get(time).cloned().unwrap_or_default();
            self.record(*time, apply(&Updates { changes, errors }));
        }
        self.advance(input.reached);
        self.finished = input.finished;
    }

    /// Returns a copy with only the updates below the write frontier, which can no longer change.
    pub(crate) fn closed(&self) -> Self {
        let mut closed = self.clone();
        closed.changes.split_off(&self.reached);
        closed.errors.split_off(&self.reached);
        closed
    }

    fn round_up(&self, time: u64) -> u64 {
        self.schedule
            .map_or(time, |schedule| schedule.round_up(time))
    }

    /// Stops the frontier that readers see, or lets it advance again.
    pub(crate) fn hold(&mut self, held: bool) {
        self.held = held.then(|| self.upper());
    }

    /// A constant collection. It is complete at every time, and its frontier is empty.
    pub(crate) fn constant(contents: Updates) -> Self {
        let mut ledger = Self::new(0);
        ledger.append(0, contents);
        ledger.finished = true;
        ledger
    }

    /// A collection with these initial contents. Its write frontier is `upper`.
    pub(crate) fn beginning(upper: u64, contents: Updates) -> Self {
        let mut ledger = Self::new(upper);
        ledger.record(upper.saturating_sub(1), contents);
        ledger
    }

    /// The frontier that readers see: earlier times are closed.
    pub(crate) fn upper(&self) -> u64 {
        self.round_up(self.reached)
            .min(self.held.unwrap_or(u64::MAX))
    }

    /// The frontier for writers: they cannot write at earlier times.
    pub(crate) fn reached(&self) -> u64 {
        self.reached
    }

    /// Whether the collection can never change again.
    pub(crate) fn finished(&self) -> bool {
        self.finished
    }

    /// Returns the first frontier above `frontier`, if it was reached.
    pub(crate) fn next_upper(&self, frontier: u64) -> Option<u64> {
        let at = self.frontiers.partition_point(|f| *f <= frontier);
        let next = self.frontiers.get(at).copied();
        next.filter(|next| *next <= self.upper())
    }

    /// Returns the number of frontiers that were reached after `frontier`.
    pub(crate) fn steps_after(&self, frontier: u64) -> u64 {
        let reached = |upper: u64| self.frontiers.partition_point(|f| *f <= upper);
        reached(self.upper()).saturating_sub(reached(frontier)) as u64
    }

    /// Writes at `time`, which closes it.
    pub(crate) fn append(&mut self, time: u64, derived: Updates) {
        self.record(time, derived);
        self.advance(time + 1);
    }

    fn record(&mut self, time: u64, derived: Updates) {
        let time = self.round_up(time);
        if !derived.changes.is_empty() {
            let at = self.changes.entry(time).or_default();
            *at = consolidate(at.iter().chain(&derived.changes)).into();
        }
        if !derived.errors.is_empty() {
            self.errors.entry(time).or_default().extend(derived.errors);
        }
    }

    /// Closes every time before `upper`. A frontier never goes back.
    pub(crate) fn advance(&mut self, upper: u64) {
        if upper > self.reached() && !self.finished {
            self.reached = upper;
            let upper = self.round_up(upper);
            if self.frontiers.back() != Some(&upper) {
                self.frontiers.push_back(upper);
            }
            if self.frontiers.len() > REMEMBERED_FRONTIERS {
                self.frontiers.pop_front();
            }
        }
    }

    /// The contents at `as_of`.
    pub(crate) fn contents(&self, as_of: u64) -> Vec<SharedChange> {
        consolidate(self.until(as_of).flat_map(|batch| batch.iter()))
    }

    /// The changes that add up to the contents at `as_of`.
    pub(crate) fn until(&self, as_of: u64) -> impl Iterator<Item = &Batch> {
        self.changes.range(..=as_of).map(|(_, batch)| batch)
    }

    /// Returns the error with which reading the contents at `as_of` fails, if it does.
    pub(crate) fn error_at(&self, as_of: u64) -> Option<SqlError> {
        let mut net: BTreeMap<&str, i64> = BTreeMap::new();
        for (text, diff) in self.errors.range(..=as_of).flat_map(|(_, errors)| errors) {
            *net.entry(text).or_default() += diff;
        }
        let (text, _) = net.into_iter().find(|(_, count)| *count != 0)?;
        let text = format!("Evaluation error: {text}");
        Some(SqlError::new("XX000", text))
    }

    /// Returns the first error at a time from `from` and below `below`, even if it is gone by now.
    pub(crate) fn error_between(&self, from: u64, below: u64) -> Option<SqlError> {
        let changed = self.errors.range(from..).map(|(time, _)| *time);
        std::iter::once(from)
            .chain(changed)
            .take_while(|time| *time < below)
            .find_map(|time| self.error_at(time))
    }

    /// Returns the errors in the contents at `as_of`, as changes.
    pub(crate) fn errors(&self, as_of: u64) -> Vec<(String, i64)> {
        let errors = self.errors.range(..=as_of);
        errors.flat_map(|(_, errors)| errors.clone()).collect()
    }

    /// The changes after `after` and below `below`, by time.
    pub(crate) fn between(&self, after: u64, below: u64) -> impl Iterator<Item = (u64, &Batch)> {
        self.changes
            .range((Bound::Excluded(after), Bound::Unbounded))
            .take_while(move |(time, _)| **time < below)
            .map(|(time, changes)| (*time, changes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(value: &str) -> Updates {
        Updates {
            changes: vec![(Arc::new(vec![Some(value.to_owned())]), 1)],
            errors: Vec::new(),
        }
    }

    fn copy(updates: &Updates) -> Updates {
        Updates {
            changes: updates.changes.clone(),
            errors: updates.errors.clone(),
        }
    }

    #[test]
    fn a_view_of_the_closed_times_catches_up_with_each_later_change_once() {
        let mut input = Ledger::new(10);
        input.append(10, insert("closed"));
        input.record(11, insert("open"));
        let mut view = input.closed().derive(None, Updates::default(), copy);
        assert_eq!(view.contents(u64::MAX).len(), 1);

        input.append(11, insert("during the scan"));
        view.catch_up(&input, copy);
        assert_eq!(view.contents(u64::MAX), input.contents(u64::MAX));
        assert_eq!(view.upper(), 12);
    }
}
