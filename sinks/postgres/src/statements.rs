//! The statements that change a table by the rows of a chunk.
//!
//! One statement carries any number of rows, as one array for each column. It can be sent together
//! with others, and needs no temporary table. `examples/statements.rs` compares this with other ways,
//! here in changes per second with 7 columns (PostgreSQL 15, 2 cores):
//!
//! | changes in a batch | arrays | JSON | COPY and upsert | COPY and MERGE |
//! | --- | --- | --- | --- | --- |
//! | 100 | 48,000 | 52,000 | 33,000 | 35,000 |
//! | 1,000 | 99,000 | 80,000 | 77,000 | 77,000 |
//! | 10,000 | 140,000 | 107,000 | 139,000 | 46,000 |

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::Statement;

use crate::changes::Change;
use crate::lookup::{NullPattern, none_of};
use crate::relation::Relation;
use crate::room::Room;
use crate::table::{Source, Table};

impl Table {
    /// Inserts rows, and updates those that are there.
    pub fn put(&self, chunk: &Chunk, rows: &[Change]) -> Statement {
        let Relation { sql, params } = Relation::new(self, 0..self.columns.len(), chunk, rows);
        let patterns = self.null_patterns(chunk, rows);
        let sql = if self.merges && patterns.len() <= 1 {
            self.merge(&sql, patterns.first().copied().unwrap_or_default())
        } else {
            self.put_from(&sql, &patterns)
        };
        Statement { sql, params }
    }

    /// Updates or inserts each row in turn, because the lookup allows only a nested loop over `rows`. A
    /// concurrent insert of the same key fails the statement, and the careful path then repeats it.
    fn merge(&self, rows: &str, nulls: NullPattern) -> String {
        let all = || 0..self.columns.len();
        let set = self.assignments(|at| format!("n.c{at}"));
        format!(
            "MERGE INTO {} AS t USING {rows} ON {} WHEN MATCHED THEN {}{set} \
             WHEN NOT MATCHED THEN INSERT ({}) OVERRIDING SYSTEM VALUE VALUES ({})",
            self.own_rows,
            self.matches_by_index(nulls),
            if set.is_empty() {
                "DO NOTHING"
            } else {
                "UPDATE SET "
            },
            self.names(all()),
            Vec::from_iter(all().map(|at| format!("n.c{at}"))).join(", ")
        )
    }

    /// The SQL that writes the rows of a relation with the names of a [`Relation`]. Their keys have
    /// these [`patterns`](Self::null_patterns), which matter only if the table is updated first.
    pub fn put_from(&self, rows: &str, patterns: &BTreeSet<NullPattern>) -> String {
        if !self.updates_first {
            return self.upsert(rows);
        }
        // The lock waits for a concurrent delete, after which the row counts as absent.
        let (table, mut lookups) = (&self.own_rows, self.lookups(patterns));
        let is_absent = none_of(&format!("{table} AS t"), &lookups, " FOR KEY SHARE");
        let set = self.assignments(|at| format!("n.c{at}"));
        if set.is_empty() {
            return self.upsert(&format!("{rows} WHERE {is_absent}"));
        }
        // A full join is never a nested loop, whatever the estimates. The sort lets all updates free
        // their unique values before the first insert.
        let insert = self.upsert(&format!(
            "changed AS n FULL JOIN updated USING (place) \
             WHERE CASE WHEN updated.place IS NULL THEN {} END ORDER BY n.place",
            if self.has_triggers {
                &is_absent
            } else {
                "true"
            }
        ));
        if patterns.is_empty() {
            lookups = vec![self.matches_by_index(0)];
        }
        let (mut updates, mut updated) = (String::new(), Vec::new());
        for (at, lookup) in lookups.iter().enumerate() {
            updates += &format!(
                "update{at} AS (UPDATE {table} AS t SET {set} FROM changed AS n WHERE {lookup} RETURNING n.place), "
            );
            updated.push(format!("TABLE update{at}"));
        }
        format!(
            "WITH changed AS (SELECT *, row_number() OVER () AS place FROM {rows}), \
             {updates}updated AS ({}) {insert}",
            updated.join(" UNION ALL ")
        )
    }

    /// Inserts the relation `n`, and updates the rows that exist or are inserted concurrently.
    fn upsert(&self, rows: &str) -> String {
        let all = || 0..self.columns.len();
        let values = Vec::from_iter(all().map(|at| format!("n.c{at}")));
        let set = self.assignments(|at| format!("excluded.{}", self.columns[at].sql));
        format!(
            "INSERT INTO {} AS t ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {rows} \
             ON CONFLICT ({}) DO {} {set}",
            self.sql,
            self.names(all()),
            values.join(", "),
            self.key_sql(),
            if set.is_empty() {
                "NOTHING"
            } else {
                "UPDATE SET"
            },
        )
    }

    /// The assignments that update a row `t`. `value` returns the new value of a column.
    fn assignments(&self, value: impl Fn(usize) -> String) -> String {
        let changed = (0..self.columns.len()).filter(|at| !self.is_key(*at));
        let changed = changed.map(|at| {
            let (name, value) = (&self.columns[at].sql, value(at));
            match self.columns[at].source {
                Source::Count => format!("{name} = t.{name} + {value}"),
                _ => format!("{name} = {value}"),
            }
        });
        Vec::from_iter(changed.chain(self.undelete())).join(", ")
    }

    /// Deletes rows, or counts them down.
    pub fn remove(&self, chunk: &Chunk, rows: &[Change]) -> Vec<Statement> {
        let counter = self.columns.iter().position(|c| c.source == Source::Count);
        let Some(counter) = counter else {
            return self.delete(chunk, rows, "");
        };
        let needed = self.key.iter().copied().chain([counter]);
        let less = Relation::new(self, needed, chunk, rows);
        let count = &self.columns[counter].sql;
        let matches = match self.soft_delete {
            Some(_) => self.matches_by_index(0) + &self.and_is_live(),
            None => self.matches(),
        };
        let mut statements = vec![Statement {
            sql: format!(
                "UPDATE {} AS t SET {count} = t.{count} + n.c{counter} FROM {} WHERE {matches}",
                self.own_rows, less.sql
            ),
            params: less.params,
        }];
        statements.extend(self.delete(chunk, rows, &format!(" AND t.{count} <= 0")));
        statements
    }

    /// Releases the unique values of these rows, if that is possible and needed; see [`Room`].
    pub fn make_room(&self, chunk: &Chunk, rows: &[Change]) -> Vec<Statement> {
        match &self.room {
            Room::SetNull(columns) => {
                let set = format!("SET {}", self.set_null(columns));
                self.by_key(chunk, rows, &set, "")
            }
            Room::Delete => self.delete(chunk, rows, ""),
            Room::NotNeeded | Room::None => Vec::new(),
        }
    }

    /// The assignments that set these columns to NULL.
    pub fn set_null(&self, columns: &[usize]) -> String {
        let columns = columns.iter().map(|at| &self.columns[*at].sql);
        let set: Vec<_> = columns.map(|name| format!("{name} = NULL")).collect();
        set.join(", ")
    }

    /// Deletes or marks the rows that have the keys of these rows. `condition` begins with `AND`.
    fn delete(&self, chunk: &Chunk, rows: &[Change], condition: &str) -> Vec<Statement> {
        let set = self.set_deleted().unwrap_or_default();
        self.by_key(chunk, rows, &set, &(self.and_is_live() + condition))
    }

    /// Updates the rows of the table that have the keys of these rows, or deletes them if `set` is
    /// empty.
    fn by_key(&self, chunk: &Chunk, rows: &[Change], set: &str, condition: &str) -> Vec<Statement> {
        let (verb, join) = match set {
            "" => ("DELETE FROM", "USING"),
            _ => ("UPDATE", "FROM"),
        };
        let mut groups: BTreeMap<NullPattern, Vec<Change>> = BTreeMap::new();
        for row in rows {
            groups
                .entry(self.null_pattern(chunk, row))
                .or_default()
                .push(*row);
        }
        let statement = |(nulls, rows): (NullPattern, Vec<Change>)| {
            let Statement { sql, params } = self.with_keys(chunk, &rows, nulls, join);
            let sql = format!("{verb} {} AS t {set} {sql}{condition}", self.own_rows);
            Statement { sql, params }
        };
        groups.into_iter().map(statement).collect()
    }

    /// The end of a statement that selects the rows `t` with the keys of these rows, if the keys have
    /// the pattern `nulls`. `join` introduces another relation.
    pub fn with_keys(
        &self,
        chunk: &Chunk,
        rows: &[Change],
        nulls: NullPattern,
        join: &str,
    ) -> Statement {
        let keys = Relation::new(self, self.key.iter().copied(), chunk, rows);
        let sql = match self.key[..] {
            // For a join with more than a few rows, the server would read the whole table. In this
            // way, it always uses the index.
            [at] if nulls == 0 && !self.columns[at].sql_type.ends_with("[]") => {
                let column = &self.columns[at];
                format!(
                    "WHERE {} = ANY ($1::{}[])",
                    column.operand(),
                    column.sql_type
                )
            }
            _ if self.has_nullable_key() || self.soft_delete.is_some() => {
                format!("{join} {} WHERE {}", keys.sql, self.matches_by_index(nulls))
            }
            _ => format!("{join} {} WHERE {}", keys.sql, self.matches()),
        };
        Statement {
            sql,
            params: keys.params,
        }
    }
}
