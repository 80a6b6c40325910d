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

use mz_sink_guest::Chunk;
use mz_sink_guest::postgres::Statement;

use crate::changes::Change;
use crate::relation::Relation;
use crate::table::{Room, Source, Table};

impl Table {
    /// Inserts rows, and updates those that are there.
    pub fn put(&self, chunk: &Chunk, rows: &[Change]) -> Statement {
        let Relation { sql, params } = Relation::new(self, 0..self.columns.len(), chunk, rows);
        let sql = self.put_from(&sql);
        Statement { sql, params }
    }

    /// The SQL that writes the rows of a relation with the names of a [`Relation`].
    pub fn put_from(&self, rows: &str) -> String {
        if !self.updates_first {
            return self.upsert(rows);
        }
        // The lock waits for a concurrent delete, after which the row counts as absent.
        let is_absent = format!(
            "NOT EXISTS (SELECT FROM {} AS t WHERE {} FOR KEY SHARE)",
            self.own_rows,
            self.matches()
        );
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
        format!(
            "WITH changed AS (SELECT *, row_number() OVER () AS place FROM {rows}), \
             updated AS (UPDATE {} AS t SET {set} FROM changed AS n WHERE {} RETURNING n.place) {insert}",
            self.own_rows,
            self.matches_by_index()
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
        Vec::from_iter(changed).join(", ")
    }

    /// Like [`Self::matches`], in a form that rules out a hash join, which would read the whole table.
    fn matches_by_index(&self) -> String {
        let equal = self.key.iter().map(|at| {
            let (operand, ty) = (self.columns[*at].operand(), &self.columns[*at].sql_type);
            if ty.ends_with("[]") {
                format!("{operand} BETWEEN n.c{at}::{ty} AND n.c{at}::{ty}")
            } else {
                format!("{operand} = ANY (ARRAY[n.c{at}::{ty}])")
            }
        });
        Vec::from_iter(equal).join(" AND ")
    }

    /// Deletes rows, or counts them down.
    pub fn remove(&self, chunk: &Chunk, rows: &[Change]) -> Vec<Statement> {
        let counter = self.columns.iter().position(|c| c.source == Source::Count);
        let Some(counter) = counter else {
            return vec![self.by_key(chunk, rows, "", "")];
        };
        let needed = self.key.iter().copied().chain([counter]);
        let less = Relation::new(self, needed, chunk, rows);
        let (matches, count) = (self.matches(), &self.columns[counter].sql);
        vec![
            Statement {
                sql: format!(
                    "UPDATE {} AS t SET {count} = t.{count} + n.c{counter} FROM {} WHERE {matches}",
                    self.own_rows, less.sql
                ),
                params: less.params,
            },
            self.by_key(chunk, rows, "", &format!(" AND t.{count} <= 0")),
        ]
    }

    /// Releases the unique values of these rows, if that is possible and needed; see [`Room`].
    pub fn make_room(&self, chunk: &Chunk, rows: &[Change]) -> Option<Statement> {
        match &self.room {
            Room::SetNull(columns) => {
                let set = format!("SET {}", self.set_null(columns));
                Some(self.by_key(chunk, rows, &set, ""))
            }
            Room::Delete => Some(self.by_key(chunk, rows, "", "")),
            Room::NotNeeded | Room::None => None,
        }
    }

    /// The assignments that set these columns to NULL.
    pub fn set_null(&self, columns: &[usize]) -> String {
        let columns = columns.iter().map(|at| &self.columns[*at].sql);
        let set: Vec<_> = columns.map(|name| format!("{name} = NULL")).collect();
        set.join(", ")
    }

    /// The condition that a row `t` of the table has the key of a row `n`.
    pub fn matches(&self) -> String {
        let equal = self.key.iter().map(|at| {
            let column = &self.columns[*at];
            format!("{} = n.c{at}::{}", column.operand(), column.sql_type)
        });
        equal.collect::<Vec<_>>().join(" AND ")
    }

    /// Updates the rows of the table that have the keys of these rows, or deletes them if `set` is
    /// empty.
    fn by_key(&self, chunk: &Chunk, rows: &[Change], set: &str, condition: &str) -> Statement {
        let (verb, join) = match set {
            "" => ("DELETE FROM", "USING"),
            _ => ("UPDATE", "FROM"),
        };
        let Statement { sql, params } = self.with_keys(chunk, rows, join);
        Statement {
            sql: format!("{verb} {} AS t {set} {sql}{condition}", self.own_rows),
            params,
        }
    }

    /// The end of a statement that selects the rows `t` with the keys of these rows. `join` introduces
    /// another relation.
    pub fn with_keys(&self, chunk: &Chunk, rows: &[Change], join: &str) -> Statement {
        let keys = Relation::new(self, self.key.iter().copied(), chunk, rows);
        let sql = match self.key[..] {
            // For a join with more than a few rows, the server would read the whole table. In this
            // way, it always uses the index.
            [at] if !self.columns[at].sql_type.ends_with("[]") => {
                let column = &self.columns[at];
                format!(
                    "WHERE {} = ANY ($1::{}[])",
                    column.operand(),
                    column.sql_type
                )
            }
            _ => format!("{join} {} WHERE {}", keys.sql, self.matches()),
        };
        Statement {
            sql,
            params: keys.params,
        }
    }
}
