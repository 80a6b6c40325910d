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
use mz_sink_guest::postgres::{Statement, Transaction};

use crate::changes::Change;
use crate::lookup::{NullPattern, RESTORE};
use crate::refusal;
use crate::room::Room;
use crate::table::{Source, Table};
use crate::work::{Stop, Work};

impl Table {
    /// Inserts rows, and updates those that are there. Detects a row that a trigger has skipped.
    pub fn put<T: Transaction>(
        &self,
        work: &mut Work<T>,
        chunk: &Chunk,
        rows: &[Change],
    ) -> Result<(), Stop> {
        let all = |rows: &[Change]| self.relation(0..self.columns.len(), chunk, rows);
        if !self.updates_first && !rows.is_empty() {
            let mut put = all(rows);
            put.sql = self.upsert(&put.sql);
            return self.push_put(work, put, rows.len());
        }
        for (nulls, rows) in self.by_pattern(chunk, rows) {
            work.extend(self.before_change(nulls, || self.keys(chunk, &rows)))?;
            let mut put = all(&rows);
            put.sql = self.put_from(&put.sql, nulls);
            if self.insert_triggers.is_empty() {
                self.push_put(work, put, rows.len())?;
            } else if work.run(put)?.affected < rows.len() as u64 {
                work.is_incomplete |= self.counts_updates();
                // Only a skipped insert can have moved its row to another table.
                let Statement { sql, params } = self.keys(chunk, &rows);
                let sql = format!("SELECT FROM {sql} WHERE {} LIMIT 1", self.is_absent(nulls));
                work.push(self.by_key(nulls))?;
                if work.run(Statement { sql, params })?.affected > 0 {
                    refusal::skipped(work, self)?;
                }
            }
        }
        Ok(())
    }

    /// The pattern with which [`Self::put_statements`] can write all these rows, if there is one.
    pub fn shared_put_pattern(&self, chunk: &Chunk, rows: &[Change]) -> Option<NullPattern> {
        if !self.updates_first {
            return Some(0);
        }
        let mut patterns = self.by_pattern(chunk, rows).into_keys();
        let first = patterns.next();
        if patterns.len() == 0 { first } else { None }
    }

    /// The SQL that inserts or updates a [relation](Self::relation) with all columns. Only the last statement
    /// writes.
    pub fn put_statements(&self, rows: &str, nulls: NullPattern) -> Vec<String> {
        if !self.updates_first {
            return vec![self.upsert(rows)];
        }
        let preparation = self.before_change(nulls, || Statement::new(rows));
        let preparation = preparation.into_iter().map(|statement| statement.sql);
        Vec::from_iter(preparation.chain([self.put_from(rows, nulls)]))
    }

    /// Whether [`Self::put`] has more to do if its statement affects fewer rows than it has.
    pub fn detects_skipped_rows(&self) -> bool {
        self.counts_updates() || !self.insert_triggers.is_empty()
    }

    /// Adds a statement that inserts or updates so many `rows`.
    pub fn push_put<T: Transaction>(
        &self,
        work: &mut Work<T>,
        put: Statement,
        rows: usize,
    ) -> Result<(), Stop> {
        if self.counts_updates() {
            work.push_counted(put, rows as u64)
        } else {
            work.push(put)
        }
    }

    /// Whether a put that affects fewer rows than it has shows that a trigger has skipped one. A table
    /// with nothing to update leaves its existing rows alone.
    fn counts_updates(&self) -> bool {
        self.may_skip_rows && !self.assignments(|_| String::new()).is_empty()
    }

    /// The condition that the table lacks the key of a row `n`. The lock waits for a concurrent delete,
    /// after which the row counts as absent.
    fn is_absent(&self, nulls: NullPattern) -> String {
        let table = &self.own_rows;
        let matches = self.matches(nulls);
        format!("{RESTORE} AND NOT EXISTS (SELECT FROM {table} AS t WHERE {matches} FOR KEY SHARE)")
    }

    /// The SQL that updates or inserts the rows of a [relation](Self::relation), without
    /// proposing an existing row as an insert. It must follow [`Self::before_change`].
    pub fn put_from(&self, rows: &str, nulls: NullPattern) -> String {
        let table = &self.own_rows;
        let matches = self.matches(nulls);
        let set = self.assignments(|at| format!("n.c{at}"));
        if self.merges {
            // Each row is written in turn. A concurrent insert of the same key fails the statement, and so
            // does a trigger that changes a later row. The careful path then repeats it in parts.
            let (names, values) = self.insert_lists();
            let update = if set.is_empty() {
                "DO NOTHING"
            } else {
                "UPDATE SET"
            };
            return format!(
                "MERGE INTO {table} AS t USING (SELECT * FROM {rows} WHERE {RESTORE}) AS n ON {matches} \
                 WHEN MATCHED THEN {update} {set} \
                 WHEN NOT MATCHED THEN INSERT ({names}) OVERRIDING SYSTEM VALUE VALUES ({values})"
            );
        }
        let is_absent = self.is_absent(nulls);
        if set.is_empty() {
            return self.upsert(&format!("{rows} WHERE {is_absent}"));
        }
        // A full join is never a nested loop, whatever the estimates. The sort lets all updates free
        // their unique values before the first insert.
        let is_new = if self.has_triggers {
            &is_absent
        } else {
            "true"
        };
        let insert = self.upsert(&format!(
            "changed AS n FULL JOIN updated USING (place) \
             WHERE CASE WHEN updated.place IS NULL THEN {is_new} END ORDER BY n.place"
        ));
        let with = format!(
            "WITH changed AS (SELECT *, row_number() OVER () AS place FROM {rows} WHERE {RESTORE}), \
             updated AS (UPDATE {table} AS t SET {set} FROM changed AS n WHERE {matches} RETURNING n.place)"
        );
        if !self.may_skip_rows {
            return format!("{with} {insert}");
        }
        // An INSERT would count only its own rows.
        format!(
            "{with}, inserted AS ({insert} RETURNING 1) SELECT FROM inserted UNION ALL SELECT FROM updated"
        )
    }

    /// The names of all columns, and their values in a row `n`.
    fn insert_lists(&self) -> (String, String) {
        let all = 0..self.columns.len();
        let values = Vec::from_iter(all.clone().map(|at| format!("n.c{at}")));
        (self.names(all), values.join(", "))
    }

    /// Inserts the relation `n`.
    pub fn insert(&self, rows: &str) -> String {
        let table = &self.sql;
        let (names, values) = self.insert_lists();
        format!(
            "INSERT INTO {table} AS t ({names}) OVERRIDING SYSTEM VALUE SELECT {values} FROM {rows}"
        )
    }

    /// Inserts the relation `n`, and updates the rows that exist or are inserted concurrently.
    pub fn upsert(&self, rows: &str) -> String {
        let insert = self.insert(rows);
        let key = self.key_sql();
        let set = self.assignments(|at| format!("excluded.{}", self.columns[at].sql));
        let update = if set.is_empty() {
            "NOTHING"
        } else {
            "UPDATE SET"
        };
        format!("{insert} ON CONFLICT ({key}) DO {update} {set}")
    }

    /// The assignments that update a row `t`. `value` returns the new value of a column.
    fn assignments(&self, value: impl Fn(usize) -> String) -> String {
        let changed = (0..self.columns.len()).filter(|at| !self.is_key(*at));
        let changed = changed.map(|at| {
            let name = &self.columns[at].sql;
            let value = value(at);
            match self.columns[at].source {
                Source::Count => format!("{name} = t.{name} + {value}"),
                _ => format!("{name} = {value}"),
            }
        });
        Vec::from_iter(changed.chain(self.undelete())).join(", ")
    }

    /// Deletes rows, or counts them down.
    pub fn remove(&self, chunk: &Chunk, rows: &[Change]) -> Vec<Statement> {
        let Some(counter) = self.counter() else {
            return self.delete(chunk, rows, "");
        };
        let count = &self.columns[counter].sql;
        let set = format!("SET {count} = t.{count} + n.c{counter}");
        let mut statements = self.change(chunk, rows, &set, &self.and_is_live());
        statements.extend(self.delete(chunk, rows, &format!(" AND t.{count} <= 0")));
        statements
    }

    /// Releases the unique values of these rows, if that is possible and needed; see [`Room`].
    pub fn make_room(&self, chunk: &Chunk, rows: &[Change]) -> Vec<Statement> {
        match &self.room {
            Room::SetNull(columns) => {
                let set = format!("SET {}", self.set_null(columns));
                self.change(chunk, rows, &set, "")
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
        self.change(chunk, rows, &set, &(self.and_is_live() + condition))
    }

    /// Updates the rows of the table that have the keys of these rows, or deletes them if `set` is
    /// empty.
    pub fn change(
        &self,
        chunk: &Chunk,
        rows: &[Change],
        set: &str,
        condition: &str,
    ) -> Vec<Statement> {
        let (verb, join) = match set {
            "" => ("DELETE FROM", "USING"),
            _ => ("UPDATE", "FROM"),
        };
        let mut statements = Vec::new();
        for (nulls, rows) in self.by_pattern(chunk, rows) {
            let keys = || self.keys(chunk, &rows);
            statements.extend(self.before_change(nulls, keys));
            let Statement { sql, params } = keys();
            let column = &self.columns[self.key[0]];
            // One index scan for all keys is a third cheaper than a scan for each, but serves only a key of
            // one column.
            let is_one_array = params.len() == 1 && !column.is_sent_as_text();
            let find = if is_one_array && nulls == 0 && !self.is_pinned(nulls) {
                format!(
                    "WHERE {} = ANY ($1::{}[])",
                    column.operand(),
                    column.sql_type
                )
            } else {
                format!("{join} {sql} WHERE {}", self.matches(nulls))
            };
            // `IS TRUE` hides the condition from the indexes that could serve it.
            let sql = format!(
                "{verb} {} AS t {set} {find} AND (true{condition}) IS TRUE AND {RESTORE}",
                self.own_rows
            );
            statements.push(Statement { sql, params });
        }
        statements
    }
}
