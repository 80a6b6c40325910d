//! The contents of one object at all times.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use materialize_model::errors::server_error;
use mz_sink_core::server_error::ServerError;

use super::row::{Bag, Key, Row, Upsert, upserts};

/// A shard with its whole history. `since` says how much of it the server would still return.
#[derive(Clone, Debug)]
pub(crate) struct Shard {
    pub(crate) name: String,
    /// For each time, the changed rows with their net changes.
    pub(crate) history: BTreeMap<u64, Bag>,
    pub(crate) now: Bag,
    /// Whether it never changes. Then a SUBSCRIBE ends after its snapshot.
    pub(crate) constant: bool,
    /// The contents can be read at this time and later.
    pub(crate) since: u64,
    /// The times at which it computes an error.
    pub(crate) errors: Vec<Range<u64>>,
}

impl Shard {
    pub(crate) fn new(name: String, since: u64) -> Self {
        Self {
            name,
            history: BTreeMap::new(),
            now: Bag::new(),
            constant: false,
            since,
            errors: Vec::new(),
        }
    }

    /// Fails if it computes an error at one of these times.
    pub(crate) fn check_healthy(&self, times: Range<u64>) -> Result<(), ServerError> {
        let overlaps = |error: &Range<u64>| error.start.max(times.start) < error.end.min(times.end);
        if self.errors.iter().any(overlaps) {
            return Err(server_error("XX000", "Evaluation error: division by zero"));
        }
        Ok(())
    }

    /// The only row of each key as of `time`, or a violation.
    pub(crate) fn keyed_at(&self, time: u64) -> BTreeMap<Key, Upsert> {
        upserts(self.at(time).iter().map(|(row, count)| (row, *count)))
    }

    /// The keys that have several rows as of `time`, as rows without a value.
    pub(crate) fn duplicates_at(&self, time: u64) -> Bag {
        let duplicated = self
            .keyed_at(time)
            .into_iter()
            .filter(|(_, state)| *state == Upsert::Violation);
        duplicated
            .map(|(key, _)| (Row { key, value: None }, 1))
            .collect()
    }

    /// Changes the multiplicity of `row` at `time`, which is not before any earlier change.
    pub(crate) fn change(&mut self, time: u64, row: &Row, diff: i64) {
        add(&mut self.now, row, diff);
        let at = self.history.entry(time).or_default();
        add(at, row, diff);
        if at.is_empty() {
            self.history.remove(&time);
        }
    }

    /// Returns the contents as of `time`. They are computed backwards from the current contents,
    /// because most requested times are recent.
    pub(crate) fn at(&self, time: u64) -> Bag {
        let mut bag = self.now.clone();
        let later = (Bound::Excluded(time), Bound::Unbounded);
        for (row, diff) in self.history.range(later).flat_map(|(_, changes)| changes) {
            add(&mut bag, row, -diff);
        }
        bag
    }
}

/// Adds `diff` to the multiplicity of `row`. A row with multiplicity 0 is removed.
pub(crate) fn add(bag: &mut Bag, row: &Row, diff: i64) {
    match bag.get_mut(row) {
        Some(count) if *count + diff == 0 => drop(bag.remove(row)),
        Some(count) => *count += diff,
        None if diff == 0 => {}
        None => drop(bag.insert(row.clone(), diff)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::row::Key;
    use super::*;

    #[test]
    fn the_contents_at_a_time_are_the_sum_of_all_changes_up_to_it() {
        let row = |value: &str| Row {
            key: Key { id: 1, tag: None },
            value: Some(value.into()),
        };
        let mut shard = Shard::new("s1".into(), 0);
        shard.change(5, &row("a"), 1);
        shard.change(7, &row("a"), -1);
        shard.change(7, &row("b"), 1);
        shard.change(9, &row("b"), -1);
        shard.change(9, &row("b"), 1);
        assert_eq!(shard.at(4), Bag::new());
        assert_eq!(shard.at(6), Bag::from([(row("a"), 1)]));
        assert_eq!(shard.at(7), Bag::from([(row("b"), 1)]));
        // A row that is added and removed at the same time causes no change.
        assert!(!shard.history.contains_key(&9));
    }
}
