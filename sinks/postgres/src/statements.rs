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

    /// The SQL that upserts the rows of a relation with the names of a [`Relation`].
    pub fn put_from(&self, rows: &str) -> String {
        if self.serials.is_empty() {
            self.upsert(rows, &[])
        } else {
            self.upsert_without_using_ids(rows)
        }
    }

    /// An upsert evaluates defaults even if it ends as an update, so existing rows are proposed with
    /// their stored ids. Unlike `UPDATE` or `MERGE`, that treats row triggers and concurrent writes as any
    /// other upsert does. The server runs `added` last, when the updates have freed their unique values.
    fn upsert_without_using_ids(&self, rows: &str) -> String {
        let serials = self.serials.iter().enumerate();
        let stored: Vec<_> = serials
            .map(|(at, name)| format!("t.{name} AS s{at}"))
            .collect();
        format!(
            "WITH proposed AS (SELECT * FROM {rows} LEFT JOIN LATERAL (SELECT true AS is_stored, {} \
             FROM {} AS t WHERE {} LIMIT 1) AS stored ON true), added AS ({}) {}",
            stored.join(", "),
            self.own_rows,
            self.matches(),
            self.upsert("proposed AS n WHERE is_stored IS NULL", &[]),
            self.upsert("proposed AS n WHERE is_stored", &self.serials),
        )
    }

    /// Upserts the relation `n`, which has the values of `serials` as `s0`, `s1` and so on.
    fn upsert(&self, rows: &str, serials: &[String]) -> String {
        let all = || 0..self.columns.len();
        let mut names = vec![self.names(all())];
        names.extend_from_slice(serials);
        let mut values: Vec<_> = all().map(|at| format!("n.c{at}")).collect();
        values.extend((0..serials.len()).map(|at| format!("n.s{at}")));
        let changed = all().filter(|at| !self.is_key(*at)).map(|at| {
            let name = &self.columns[at].sql;
            match self.columns[at].source {
                Source::Count => format!("{name} = t.{name} + excluded.{name}"),
                _ => format!("{name} = excluded.{name}"),
            }
        });
        let changed: Vec<_> = changed.collect();
        let conflict = match changed.is_empty() {
            true => "NOTHING".into(),
            false => format!("UPDATE SET {}", changed.join(", ")),
        };
        format!(
            "INSERT INTO {} AS t ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {rows} \
             ON CONFLICT ({}) DO {conflict}",
            self.sql,
            names.join(", "),
            values.join(", "),
            self.names(self.key.iter().copied()),
        )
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

    /// Makes room for the unique values of these rows, if that is possible and needed.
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

    /// The assignments that take some columns out of the way.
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
