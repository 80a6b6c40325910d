//! Maintains aggregates, DISTINCT ON and LIMIT 1 incrementally.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::derived::Scalar;
use crate::lock;
use crate::row::{Row, SharedChange, consolidate};
use crate::types::{INT8, is_small_integer};

/// The rows with one key, and their multiplicities.
type Group = BTreeMap<Arc<Row>, i64>;

/// An aggregate function of one column.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Aggregate {
    Max,
    Sum,
}

/// Reduces each group to its first row, with `count(*)` and then the aggregates as additional columns.
pub(crate) struct Reduce {
    /// The grouping expressions. They have no arithmetic, and so cannot fail.
    pub(crate) key: Vec<Scalar>,
    /// Each function, with the position and the type of its argument: an integer or a text.
    pub(crate) aggregates: Vec<(Aggregate, usize, u32)>,
    /// The integer column that decides which row is the first.
    order: Option<usize>,
    /// The row that stands for an empty group, if such a group has an output.
    blank: Option<Row>,
    /// `HAVING count(*) > more_than`.
    more_than: i64,
    groups: Mutex<BTreeMap<Row, Group>>,
}

impl Reduce {
    pub(crate) fn new(key: Vec<Scalar>, more_than: i64) -> Self {
        Self {
            key,
            aggregates: Vec::new(),
            order: None,
            blank: None,
            more_than,
            groups: Mutex::default(),
        }
    }

    /// Aggregates without GROUP BY, of an input with `width` columns. They have a row even without
    /// input, as in the recording `totals_and_null_groups`.
    pub(crate) fn total(width: usize) -> Self {
        Self {
            blank: Some(vec![None; width]),
            ..Self::new(Vec::new(), -1)
        }
    }

    /// `ORDER BY column LIMIT 1`.
    pub(crate) fn first_by(column: usize) -> Self {
        Self {
            order: Some(column),
            ..Self::new(Vec::new(), 0)
        }
    }

    /// The output before any input.
    pub(crate) fn initial(&self) -> Vec<SharedChange> {
        Vec::from_iter(self.row(&Group::new()).map(|row| (row, 1)))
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
        let integer = |row: &Row, at: usize| row[at].as_ref()?.parse::<i64>().ok();
        // NULL sorts last.
        let rank = |row: &&Row| self.order.map(|at| integer(row, at).unwrap_or(i64::MAX));
        let first = group.keys().map(|row| &**row).min_by_key(rank);
        let mut row = first.or(self.blank.as_ref())?.clone();
        row.push(Some(count.to_string()));
        for (function, at, oid) in &self.aggregates {
            let values = group.keys().filter_map(|row| row[*at].clone());
            row.push(match function {
                Aggregate::Max if is_small_integer(*oid) => {
                    values.max_by_key(|text| text.parse::<i64>().ok())
                }
                Aggregate::Max => values.max(),
                Aggregate::Sum => group
                    .iter()
                    .filter_map(|(row, count)| Some(integer(row, *at)? * count))
                    .reduce(|a, b| a + b)
                    .map(|sum| sum.to_string()),
            });
        }
        (count > self.more_than).then(|| Arc::new(row))
    }
}
