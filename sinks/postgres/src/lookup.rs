//! The conditions that find the row `t` of a table by the key of a row `n`.
//!
//! `=` never matches NULL, and no index serves `IS NOT DISTINCT FROM`. The planner also takes an `OR`
//! of both cases apart, and then uses only a part of the index. So a key that can hold NULL has
//! several disjoint conditions, each for a statement or subquery of its own.

use std::collections::BTreeSet;

use mz_sink_guest::Chunk;

use crate::changes::Change;
use crate::table::{Source, Table};

/// The columns of a key that are NULL, as one bit for each. An index has at most 32 columns.
pub(crate) type NullPattern = u32;

/// With more patterns in one statement, reading the table is cheaper than planning the lookups.
const MAX_PATTERNS: usize = 64;

impl Table {
    pub fn has_nullable_key(&self) -> bool {
        self.key_columns().any(|column| column.is_nullable_key)
    }

    pub fn null_pattern(&self, chunk: &Chunk, change: &Change) -> NullPattern {
        let columns = self.key_columns().enumerate();
        let nulls = columns.filter(|(_, column)| {
            column.is_nullable_key
                && matches!(column.source, Source::View(at) if chunk.columns()[at].is_null(change.row))
        });
        nulls.map(|(bit, _)| 1 << bit).sum()
    }

    /// The patterns that occur among these rows.
    pub fn null_patterns(&self, chunk: &Chunk, rows: &[Change]) -> BTreeSet<NullPattern> {
        if !self.has_nullable_key() {
            return BTreeSet::new();
        }
        BTreeSet::from_iter(rows.iter().map(|row| self.null_pattern(chunk, row)))
    }

    /// The condition for keys without NULL.
    pub fn matches(&self) -> String {
        let equal = self.key.iter().map(|at| {
            let column = &self.columns[*at];
            format!("{} = n.c{at}::{}", column.operand(), column.sql_type)
        });
        equal.collect::<Vec<_>>().join(" AND ")
    }

    /// The condition for keys with this pattern, in a form that rules out a hash join, which would
    /// read the whole table.
    ///
    /// `= ANY` does that, but before PostgreSQL 17 the planner may leave it out of the index scan for all
    /// columns but the first, so the others also get a range. The first has its value several times, which
    /// makes an index on that column alone look more expensive than the key's.
    pub fn matches_by_index(&self, nulls: NullPattern) -> String {
        let equal = self.key.iter().enumerate().map(|(bit, at)| {
            let (operand, ty) = (self.columns[*at].operand(), &self.columns[*at].sql_type);
            let value = format!("n.c{at}::{ty}");
            let range = format!("{operand} BETWEEN {value} AND {value}");
            if self.columns[*at].is_nullable_key && nulls & (1 << bit) != 0 {
                format!("{operand} {IS_NULL} AND n.c{at} {IS_NULL}")
            } else if ty.ends_with("[]") {
                range
            } else {
                match &self.index_order[..] {
                    [_] => format!("{operand} = ANY (ARRAY[{value}])"),
                    [first, ..] if first == at => {
                        format!("{operand} = ANY (ARRAY[{}])", [&*value; 4].join(", "))
                    }
                    _ => format!("{operand} = ANY (ARRAY[{value}]) AND {range}"),
                }
            }
        });
        Vec::from_iter(equal).join(" AND ")
    }

    /// The conditions for a few keys, which have these [patterns](Self::null_patterns).
    pub fn lookups(&self, patterns: &BTreeSet<NullPattern>) -> Vec<String> {
        match patterns.len() {
            0 => vec![self.matches()],
            1..=MAX_PATTERNS => {
                Vec::from_iter(patterns.iter().map(|it| self.matches_by_index(*it)))
            }
            _ => self.joins(),
        }
    }

    /// The conditions for a join of the whole table.
    pub fn joins(&self) -> Vec<String> {
        if !self.has_nullable_key() {
            return vec![self.matches()];
        }
        // Arrays are equal if their elements are NULL, and can be hashed and sorted.
        let equal = self.key.iter().map(|at| {
            let (operand, ty) = (self.columns[*at].operand(), &self.columns[*at].sql_type);
            let mut equal = format!("ARRAY[{operand}] = ARRAY[n.c{at}::{ty}]");
            if ty.ends_with("[]") {
                // An array of a NULL array is empty, like that of an empty array.
                equal += &format!(" AND num_nulls({operand}) = num_nulls(n.c{at})");
            }
            equal
        });
        let key = Vec::from_iter(self.key.iter().map(|at| format!("n.c{at}"))).join(", ");
        let equal = Vec::from_iter(equal).join(" AND ");
        vec![self.matches(), format!("num_nulls({key}) > 0 AND {equal}")]
    }
}

/// `IS NULL` would look at the fields of a composite value.
pub(crate) const IS_NULL: &str = "IS NOT DISTINCT FROM NULL";

/// The condition that `from` has no row that meets one of these `conditions`. `lock` ends each query.
pub(crate) fn none_of(from: &str, conditions: &[String], lock: &str) -> String {
    let absent = |condition| format!("NOT EXISTS (SELECT FROM {from} WHERE {condition}{lock})");
    Vec::from_iter(conditions.iter().map(absent)).join(" AND ")
}
