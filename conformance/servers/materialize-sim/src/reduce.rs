//! Maintains GROUP BY and DISTINCT ON incrementally.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::derived::Scalar;
use crate::lock;
use crate::row::{Row, SharedChange, consolidate};
use crate::types::{INT8, is_small_integer};

/// The rows with one key, and their multiplicities.
type Group = BTreeMap<Arc<Row>, i64>;

/// Reduces each group to its first row, with `count(*)` and then the maxima as additional columns.
pub(crate) struct Reduce {
    /// The grouping expressions. They have no arithmetic, and so cannot fail.
    pub(crate) key: Vec<Scalar>,
    /// The position and the type of each argument of `max`: an integer or a text.
    pub(crate) maxima: Vec<(usize, u32)>,
    /// `HAVING count(*) > more_than`.
    more_than: i64,
    groups: Mutex<BTreeMap<Row, Group>>,
}

impl Reduce {
    pub(crate) fn new(key: Vec<Scalar>, more_than: i64) -> Self {
        Self {
            key,
            maxima: Vec::new(),
            more_than,
            groups: Mutex::default(),
        }
    }

    /// Returns the changes of the output. Each change of the input must be applied exactly once.
    pub(crate) fn apply(&self, input: &[SharedChange]) -> Vec<SharedChange> {
        let mut by_key: BTreeMap<Row, Vec<&SharedChange>> = BTreeMap::new();
        for change in input {
            let value = |scalar: &Scalar| scalar.value(&change.0, INT8).unwrap_or_default();
            let key = self.key.iter().map(value).collect();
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
        for (at, oid) in &self.maxima {
            let values = group.keys().filter_map(|row| row[*at].clone());
            row.push(if is_small_integer(*oid) {
                values.max_by_key(|text| text.parse::<i64>().ok())
            } else {
                values.max()
            });
        }
        (count > self.more_than).then(|| Arc::new(row))
    }
}
