//! Maintains GROUP BY and DISTINCT ON incrementally.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::lock;
use crate::row::{Row, SharedChange, consolidate};

/// The rows with one key, and their multiplicities.
type Group = BTreeMap<Arc<Row>, i64>;

/// Reduces each group to its first row, with `count(*)` as an additional column.
pub(crate) struct Reduce {
    /// The positions of the grouping columns in the input.
    pub(crate) key: Vec<usize>,
    /// `HAVING count(*) > more_than`.
    more_than: i64,
    groups: Mutex<BTreeMap<Row, Group>>,
}

impl Reduce {
    pub(crate) fn new(key: Vec<usize>, more_than: i64) -> Self {
        Self {
            key,
            more_than,
            groups: Mutex::default(),
        }
    }

    /// Returns the changes of the output. Each change of the input must be applied exactly once.
    pub(crate) fn apply(&self, input: &[SharedChange]) -> Vec<SharedChange> {
        let mut by_key: BTreeMap<Row, Vec<&SharedChange>> = BTreeMap::new();
        for change in input {
            let key = self.key.iter().map(|at| change.0[*at].clone()).collect();
            by_key.entry(key).or_default().push(change);
        }
        let mut groups = lock(&self.groups);
        let mut output = Vec::new();
        for (key, changes) in by_key {
            let group = groups.entry(key).or_default();
            output.extend(self.row(group).map(|row| (row, -1)));
            for (row, diff) in changes {
                *group.entry(row.clone()).or_default() += diff;
            }
            group.retain(|_, count| *count != 0);
            output.extend(self.row(group).map(|row| (row, 1)));
        }
        consolidate(&output)
    }

    fn row(&self, group: &Group) -> Option<Arc<Row>> {
        let count: i64 = group.values().sum();
        let mut row = Row::clone(group.keys().next()?);
        row.push(Some(count.to_string()));
        (count > self.more_than).then(|| Arc::new(row))
    }
}
