//! Finds the row `t` of a table by the key of a row `n`, with a plan that no statistics can change.
//!
//! A planner that takes a table for nearly empty scans it once for each key, or uses any index that has a
//! key column. So each statement leaves it only one way:
//!
//! | the statement needs | it follows | and joins by |
//! | --- | --- | --- |
//! | the rows of a batch | [`Table::by_key`] or [`Table::before_change`] | [`Table::matches`], or `= ANY` for a plain key |
//! | the whole table | [`by_hash`] | [`Table::joins`] |
//!
//! Each such statement evaluates [`RESTORE`] first, so that triggers run with the usual settings. Only a
//! `BEFORE` statement trigger runs earlier.

use std::collections::BTreeMap;

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::Statement;

use crate::changes::Change;
use crate::table::{Source, Table};

/// The columns of a key that are NULL, as one bit for each. `=` never matches NULL, and no index serves
/// `IS NOT DISTINCT FROM`, so each pattern needs a condition of its own.
pub(crate) type NullPattern = u32;

/// `IS NULL` would look at the fields of a composite value.
pub(crate) const IS_NULL: &str = "IS NOT DISTINCT FROM NULL";

/// A condition that is true, and undoes [`by_key`] and [`by_hash`] once the statement is planned.
pub(crate) const RESTORE: &str = "(SELECT count(set_config(name, NULL, true)) FROM unnest('{enable_seqscan,\
     enable_sort,enable_incremental_sort,random_page_cost,cpu_operator_cost,enable_nestloop,\
     enable_mergejoin}'::text[]) AS name) > 0";

/// Rules out scans and sorts for the next statement. Free pages make a `ctid` cheaper than any index.
pub(crate) fn by_key() -> Statement {
    Statement::new(
        "SELECT set_config('enable_seqscan', 'off', true), set_config('enable_sort', 'off', true), \
         set_config('enable_incremental_sort', 'off', true), set_config('random_page_cost', '0', true)",
    )
}

/// Rules out the joins that can compare every pair of rows, for the next statement.
pub(crate) fn by_hash() -> Statement {
    Statement::new(
        "SELECT set_config('enable_nestloop', 'off', true), set_config('enable_mergejoin', 'off', true)",
    )
}

/// The unique index on the key of a table.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    /// The key columns in the index's order, each with its `pg_index.indoption`.
    pub order: Vec<(usize, u8)>,
    /// Whether another index has a key column.
    pub has_rivals: bool,
    /// Whether `ORDER BY` can ask for the index's order, and rows can be fetched by `ctid`.
    pub can_pin: bool,
    /// Whether each partition of the table has its own part of the index.
    pub is_partitioned: bool,
}

impl Table {
    pub fn has_nullable_key(&self) -> bool {
        self.key_columns().any(|column| column.is_nullable_key)
    }

    /// Groups rows by the NULLs in their keys.
    pub fn by_pattern(&self, chunk: &Chunk, rows: &[Change]) -> BTreeMap<NullPattern, Vec<Change>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for change in rows {
            let pattern = self.null_pattern(chunk, change.row);
            groups.entry(pattern).or_default().push(*change);
        }
        groups
    }

    /// The NULLs in the key of one row.
    pub fn null_pattern(&self, chunk: &Chunk, row: usize) -> NullPattern {
        let nulls = self.key_columns().enumerate().filter(|(_, column)| {
            column.is_nullable_key
                && matches!(column.source, Source::View(at) if chunk.columns()[at].is_null(row))
        });
        nulls.map(|(bit, _)| 1 << bit).sum()
    }

    /// The condition for keys with this pattern in a subquery that runs for each row `n`.
    pub fn equals(&self, nulls: NullPattern) -> String {
        let equal = self.key.iter().map(|at| match self.operands(*at) {
            (operand, _) if self.is_null_in(nulls, *at) => format!("{operand} {IS_NULL}"),
            (operand, value) => format!("{operand} = {value}"),
        });
        Vec::from_iter(equal).join(" AND ")
    }

    /// Whether the planner has a choice of index scans, so that [`Self::matches`] must pin one.
    pub fn is_pinned(&self, nulls: NullPattern) -> bool {
        self.index.can_pin && (self.index.has_rivals || nulls != 0)
    }

    /// [`by_key`] for a statement with [`Self::matches`].
    ///
    /// The planner charges a [position](Self::position) for every partition, and takes costs within 1% for
    /// equal. With many partitions, any index would thus tie with the `ctid`, unless operators are free.
    pub fn by_key(&self, nulls: NullPattern) -> Statement {
        let mut statement = by_key();
        if self.is_pinned(nulls) && self.index.is_partitioned {
            statement.sql += ", set_config('cpu_operator_cost', '0', true)";
        }
        statement
    }

    /// The statements that precede a change of the rows with these `keys`. A concurrent update would move
    /// a row away from its `ctid`, so pinned rows are locked first.
    pub fn before_change(
        &self,
        nulls: NullPattern,
        keys: impl FnOnce() -> Statement,
    ) -> Vec<Statement> {
        let lock = self.is_pinned(nulls).then(|| {
            let Statement { sql, params } = keys();
            let matches = self.matches(nulls);
            let sql = format!(
                "SELECT count(*)::int FROM (SELECT FROM {} AS t, {sql} WHERE {matches} \
                 FOR NO KEY UPDATE OF t) AS locked",
                self.own_rows
            );
            Statement { sql, params }
        });
        Vec::from_iter([self.by_key(nulls)].into_iter().chain(lock))
    }

    /// The condition for keys with this pattern. Unlike `=`, `= ANY` gives the planner no reason to read an
    /// index from end to end.
    pub fn matches(&self, nulls: NullPattern) -> String {
        let is_pinned = self.is_pinned(nulls);
        let equal = self.index.order.iter().enumerate().map(|(place, (at, _))| {
            let (operand, value) = self.operands(*at);
            if self.is_null_in(nulls, *at) && is_pinned {
                // The `OR` adds no row. It makes this a join condition, which still selects a partition.
                let is_any = self.is_any(*at);
                format!("({operand} {IS_NULL} OR {is_any}) AND n.c{at} {IS_NULL}")
            } else if self.is_null_in(nulls, *at) {
                format!("{operand} {IS_NULL} AND n.c{at} {IS_NULL}")
            } else if place == 0 || is_pinned {
                self.is_any(*at)
            } else {
                format!("{operand} = {value}")
            }
        });
        let position = is_pinned.then(|| format!("t.ctid = ({})", self.position(nulls)));
        Vec::from_iter(position.into_iter().chain(equal)).join(" AND ")
    }

    /// The query for the `ctid` of the key's row. It asks for an order that only the key's index has.
    ///
    /// A plain `=` would make that order redundant, and before PostgreSQL 17 an ordered scan uses `= ANY` only
    /// for its first column. So `=` is inside a `CASE`, which the planner resolves for each branch of the union
    /// after it has settled the order. The second branch is never read. `= ANY` selects the partition.
    fn position(&self, nulls: NullPattern) -> String {
        let mut visible = Vec::new();
        let mut hidden = Vec::new();
        for (at, _) in &self.index.order {
            let (operand, value) = self.operands(*at);
            if self.is_null_in(nulls, *at) {
                visible.push(format!("{operand} {IS_NULL}"));
            } else {
                visible.push(self.is_any(*at));
                hidden.push(format!(" AND {operand} = {value}"));
            }
        }
        let visible = visible.join(" AND ");
        let hidden = hidden.concat();
        let table = &self.own_rows;
        let key = self.key_sql();
        let order = self.order_by(false);
        format!(
            "SELECT t.ctid FROM (SELECT ctid, {key}, true AS mz_is_read FROM {table} \
             UNION ALL SELECT ctid, {key}, false FROM {table}) AS t \
             WHERE {visible} AND CASE WHEN t.mz_is_read THEN true{hidden} ELSE false END{order} LIMIT 1"
        )
    }

    /// The `ORDER BY` clause for a scan of the key's index in either direction.
    pub fn order_by(&self, is_backward: bool) -> String {
        let term = |(at, option): &(usize, u8)| {
            let directions = ["", "DESC NULLS LAST", "NULLS FIRST", "DESC"];
            let option = if is_backward { !option } else { *option };
            let direction = directions[usize::from(option & 3)];
            format!("{} {direction}", self.columns[*at].operand())
        };
        let terms = Vec::from_iter(self.index.order.iter().map(term));
        format!(" ORDER BY {}", terms.join(", "))
    }

    fn is_null_in(&self, nulls: NullPattern, column: usize) -> bool {
        let bit = self.key.iter().position(|at| *at == column);
        bit.is_some_and(|bit| nulls & (1 << bit) != 0)
    }

    /// A column of `t` and of `n`.
    fn operands(&self, at: usize) -> (String, String) {
        let column = &self.columns[at];
        (column.operand(), format!("n.c{at}::{}", column.sql_type))
    }

    fn is_any(&self, at: usize) -> String {
        let (operand, value) = self.operands(at);
        if value.ends_with("[]") {
            format!("{operand} BETWEEN {value} AND {value}")
        } else {
            format!("{operand} = ANY (ARRAY[{value}])")
        }
    }

    /// The disjoint conditions for a join of the whole table. The first is for keys without NULL.
    pub fn joins(&self) -> Vec<String> {
        let mut equal = Vec::new();
        let mut same = Vec::new();
        let mut values = Vec::new();
        for (operand, value) in self.key.iter().map(|at| self.operands(*at)) {
            equal.push(format!("{operand} = {value}"));
            // Arrays are equal if their elements are NULL, and can be hashed.
            same.push(format!("ARRAY[{operand}] = ARRAY[{value}]"));
            if value.ends_with("[]") {
                // An array of a NULL array is empty, like that of an empty array.
                same.push(format!("num_nulls({operand}) = num_nulls({value})"));
            }
            values.push(value);
        }
        let values = values.join(", ");
        let same = same.join(" AND ");
        let with_null = format!("num_nulls({values}) > 0 AND {same}");
        let with_null = self.has_nullable_key().then_some(with_null);
        Vec::from_iter([equal.join(" AND ")].into_iter().chain(with_null))
    }

    /// The condition that no row of `from` has the same key, in a join of the whole table.
    pub fn lacks_key(&self, from: &str) -> String {
        let absent = |condition| format!("NOT EXISTS (SELECT FROM {from} WHERE {condition})");
        Vec::from_iter(self.joins().iter().map(absent)).join(" AND ")
    }
}
