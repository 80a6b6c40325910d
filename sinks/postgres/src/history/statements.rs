//! The statements that add versions to a history, and close them.
//!
//! `n` is a [relation](Table::relation) of versions, and `t` is the latest stored version of the same key.
//! It is found by the order of the history's unique index, so no statement reads an older one.
//!
//! A snapshot or a repair can state a key again within the millisecond of its last change. The new version
//! then begins a microsecond after that change.

use std::fmt::{Display, Write as _};

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Chunk, Error};

use super::IS_OPEN;
use super::version::{self, Period, Version};
use crate::config::History;
use crate::key_set::KeySet;
use crate::lookup::{NullPattern, RESTORE, by_hash, by_key};
use crate::table::Table;
use crate::work::{Stop, Work};
use crate::{json, refusal};

const TICK: &str = "interval '1 microsecond'";

/// How often the closing of versions is repeated because others have updated them meanwhile.
const MAX_CLOSE_ATTEMPTS: usize = 10;

/// Writes versions of one chunk.
#[derive(Clone, Copy)]
pub(super) struct Statements<'a> {
    pub table: &'a Table,
    pub kind: History,
    pub chunk: &'a Chunk,
}

/// The puts that a statement applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Puts {
    All,
    /// Those that differ from the current version of their key.
    Differing,
}

/// The SQL for the timestamp that has so many milliseconds since 1970.
pub(super) fn timestamp(milliseconds: &str) -> String {
    format!("(timestamptz 'epoch' + ({milliseconds}) * interval '1 millisecond')")
}

impl Statements<'_> {
    /// Closes the open versions of an scd2 table that `versions` follow.
    pub fn close<T: Transaction>(
        self,
        work: &mut Work<T>,
        versions: &[Version],
        puts: Puts,
    ) -> Result<(), Stop> {
        let table = &self.table.own_rows;
        let time = timestamp("n.starts_at");
        let (columns, differs) = match puts {
            Puts::All => (self.table.key.clone(), "true".into()),
            Puts::Differing => (self.all_columns(), self.differs()),
        };
        let partition = if self.table.index.is_partitioned {
            " AND t.valid_to = ANY (ARRAY[found.valid_to]) AND t.tableoid = found.mz_table"
        } else {
            ""
        };
        for (nulls, versions) in self.by_pattern(versions) {
            let Statement { sql, params } = self.with_latest(&columns, &versions, nulls);
            let sql = format!(
                "WITH found AS MATERIALIZED (SELECT t.mz_place, t.mz_table, t.valid_to, {time} AS ends_at, \
                 n.is_uncertain FROM {sql} WHERE {RESTORE} AND {IS_OPEN} AND {differs}), \
                 closed AS (UPDATE {table} AS t SET valid_to = greatest(found.ends_at, t.valid_from + {TICK}), \
                 mz_to_uncertain = found.is_uncertain FROM found WHERE t.ctid = found.mz_place{partition} \
                 RETURNING 1) SELECT (count(*) - (SELECT count(*) FROM closed))::text FROM found"
            );
            self.close_all(work, &Statement { sql, params })?;
        }
        Ok(())
    }

    /// Repeats `close` until it has missed no version. A concurrent update moves a row away from its `ctid`.
    fn close_all<T: Transaction>(self, work: &mut Work<T>, close: &Statement) -> Result<(), Stop> {
        for _ in 0..MAX_CLOSE_ATTEMPTS {
            work.push(by_key())?;
            if json::parse::<u64>(&work.run(close.clone())?)? == 0 {
                return Ok(());
            }
        }
        let table = &self.table.sql;
        let message = format!("a version in the history {table} cannot be closed");
        let error = Error::permanent("row-refused", message);
        Err(error
            .advise("let no trigger or rule skip its updates")
            .into())
    }

    /// Adds puts. In an scd2 table, the versions before them must be closed.
    pub fn insert<T: Transaction>(
        self,
        work: &mut Work<T>,
        versions: &[Version],
        puts: Puts,
    ) -> Result<(), Stop> {
        let columns = self.all_columns();
        let time = timestamp("n.starts_at");
        let end = format!("coalesce({}, 'infinity')", timestamp("n.ends_at"));
        let period = |start: &str| format!("{start}, {end}, n.is_uncertain, n.is_end_uncertain");
        if self.kind == History::Scd2 && puts == Puts::All {
            let from = self.relation(&columns, versions);
            return self.insert_from(work, &columns, &period(&time), from, "true");
        }
        let (values, is_new) = match self.kind {
            History::Scd2 => (
                period(&format!("greatest({time}, t.valid_to)")),
                format!("({IS_OPEN}) IS NOT TRUE"),
            ),
            History::Log => (
                logged(&format!(
                    "CASE WHEN {HAD_ROW} THEN 'update' ELSE 'insert' END"
                )),
                format!("(n.had_row OR NOT {HAD_ROW} OR {})", self.differs()),
            ),
        };
        let condition = if puts == Puts::All { "true" } else { &is_new };
        for (nulls, versions) in self.by_pattern(versions) {
            let from = self.with_latest(&columns, &versions, nulls);
            work.push(by_key())?;
            self.insert_from(work, &columns, &values, from, condition)?;
        }
        Ok(())
    }

    /// Adds deletes to a log. An uncertain one needs a row to delete, and the end of a hole may be there already.
    pub fn log_deletes<T: Transaction>(
        self,
        work: &mut Work<T>,
        versions: &[Version],
    ) -> Result<(), Stop> {
        let key = &self.table.key;
        let time = timestamp("n.starts_at");
        let is_new = format!(
            "(NOT n.is_uncertain OR {HAD_ROW}) AND (n.had_row AND t.mz_time >= {time}) IS NOT TRUE"
        );
        for (nulls, versions) in self.by_pattern(versions) {
            let from = self.with_latest(key, &versions, nulls);
            work.push(by_key())?;
            self.insert_from(work, key, &logged("'delete'"), from, &is_new)?;
        }
        Ok(())
    }

    /// Returns the rows of the puts whose values their key has had at their time or since.
    pub fn stored<T: Transaction>(
        self,
        work: &mut Work<T>,
        versions: &[Version],
    ) -> Result<Vec<usize>, Stop> {
        let table = &self.table.own_rows;
        let time = timestamp("n.starts_at");
        let differs = self.differs();
        let mut stored = Vec::new();
        for (nulls, versions) in self.by_pattern(versions) {
            let Statement { sql, params } = self.relation(&self.all_columns(), &versions);
            let same_key = self.table.equals(nulls);
            let is_since = match self.kind {
                History::Scd2 => format!("t.valid_to > {time}"),
                History::Log => format!(
                    "t.mz_op <> 'delete' AND t.mz_time >= coalesce((SELECT max(t.mz_time) FROM {table} AS t \
                     WHERE {same_key} AND t.mz_time <= {time}), {time})"
                ),
            };
            let sql = format!(
                "SELECT json_agg(n.place)::text FROM {sql}, LATERAL (SELECT FROM {table} AS t \
                 WHERE {same_key} AND {is_since} AND NOT {differs} LIMIT 1) AS t WHERE {RESTORE}"
            );
            work.push(by_key())?;
            let rows: Vec<usize> = json::parse(&work.run(Statement { sql, params })?)?;
            stored.extend(rows);
        }
        Ok(stored)
    }

    /// Inserts `columns` of `n`, and the `values` for the history's own columns. A version that a trigger
    /// skips counts as refused, because no comparison could bring it back.
    fn insert_from<T: Transaction>(
        self,
        work: &mut Work<T>,
        columns: &[usize],
        values: &str,
        from: Statement,
        condition: &str,
    ) -> Result<(), Stop> {
        let Statement { sql, params } = from;
        let into = insert_into(self.table, self.kind, columns);
        let sources = Vec::from_iter(columns.iter().map(|at| format!("n.c{at}"))).join(", ");
        let select =
            format!("SELECT {sources}, {values} FROM {sql} WHERE {RESTORE} AND {condition}");
        if !self.table.may_skip_rows {
            let sql = format!("{into} {select}");
            return work.push(Statement { sql, params });
        }
        let sql = format!(
            "WITH wanted AS MATERIALIZED ({select}), added AS ({into} TABLE wanted RETURNING 1) \
             SELECT (count(*) - (SELECT count(*) FROM added))::text FROM wanted"
        );
        match json::parse::<u64>(&work.run(Statement { sql, params })?)? {
            0 => Ok(()),
            _ => Err(refusal::skipped_insert(self.table)),
        }
    }

    /// The join of `n` with `t`, for `versions` whose keys have NULL in the same places.
    fn with_latest(self, columns: &[usize], versions: &[Version], nulls: NullPattern) -> Statement {
        let Statement { sql, params } = self.relation(columns, versions);
        let table = &self.table.own_rows;
        let same_key = self.table.equals(nulls);
        let order = self.table.order_by(true);
        let time = self.kind.time_column();
        let bound = match self.kind {
            History::Scd2 => format!(">= {}", timestamp("n.starts_at")),
            History::Log => format!("< {}", timestamp("n.starts_at + 1")),
        };
        let sql = format!(
            "{sql} LEFT JOIN LATERAL (SELECT *, ctid AS mz_place, tableoid AS mz_table FROM {table} AS t \
             WHERE {same_key} AND t.{time} {bound}{order}, t.{time} DESC LIMIT 1) AS t ON true"
        );
        Statement { sql, params }
    }

    /// The relation `n` with some columns of the view, and the period of each version.
    fn relation(self, columns: &[usize], versions: &[Version]) -> Statement {
        let periods = || versions.iter().map(|version| version.period);
        let flags = |flag: fn(Period) -> Option<bool>| array(periods().map(flag));
        let times = |time: fn(Period) -> Option<u64>| array(periods().map(time));
        let places = array(versions.iter().map(|version| Some(version.row)));
        let more = [
            ("place", "integer", places),
            (
                "starts_at",
                "bigint",
                times(|period| Some(period.start.time)),
            ),
            ("ends_at", "bigint", times(|period| Some(period.end?.time))),
            (
                "is_uncertain",
                "boolean",
                flags(|period| Some(period.start.is_uncertain)),
            ),
            (
                "is_end_uncertain",
                "boolean",
                flags(|period| Some(period.end.is_some_and(|end| end.is_uncertain))),
            ),
            ("had_row", "boolean", flags(|period| period.had_row)),
        ];
        let rows = version::rows(versions);
        let mut relation =
            (self.table).relation_with(columns.iter().copied(), self.chunk, &rows, more);
        if self.kind == History::Scd2 {
            // A change touches three index entries, and neighbouring keys share their pages.
            let key = Vec::from_iter(self.table.key.iter().map(|at| format!("n.c{at}"))).join(", ");
            relation.sql = format!(
                "(SELECT * FROM {} ORDER BY {key}, n.place) AS n",
                relation.sql
            );
        }
        relation
    }

    /// The condition that `t` has other values than `n`.
    fn differs(self) -> String {
        let mut old = vec!["true".to_owned()];
        let mut new = old.clone();
        for (at, column) in self.table.columns.iter().enumerate() {
            if self.table.is_key(at) {
                continue;
            }
            let ty = &column.sql_type;
            // The column can add digits to a number. A cast to its length would truncate a string.
            let stored = match column.most_characters {
                Some(_) => ty,
                None => &column.declared_type,
            };
            old.push(format!("t.{}::{ty}", column.sql));
            new.push(format!("n.c{at}::{stored}::{ty}"));
        }
        // `*<>` compares the stored bytes of records: 0 and -0 differ, and so do 1 month and 30 days.
        format!(
            "ROW({})::record *<> ROW({})::record",
            old.join(", "),
            new.join(", ")
        )
    }

    fn all_columns(self) -> Vec<usize> {
        Vec::from_iter(0..self.table.columns.len())
    }

    fn by_pattern(self, versions: &[Version]) -> Vec<(NullPattern, Vec<Version>)> {
        let mut groups: Vec<(NullPattern, Vec<Version>)> = Vec::new();
        for version in versions {
            let nulls = self.table.null_pattern(self.chunk, version.row);
            match groups.iter_mut().find(|(pattern, _)| *pattern == nulls) {
                Some((_, group)) => group.push(*version),
                None => groups.push((nulls, vec![*version])),
            }
        }
        groups
    }
}

/// The condition that the key of `n` had a row, according to a log.
const HAD_ROW: &str = "coalesce(n.had_row, t.mz_op <> 'delete', false)";

/// The values of a log's own columns.
fn logged(operation: &str) -> String {
    let time = timestamp("n.starts_at");
    format!("{operation}, greatest({time}, t.mz_time + {TICK}), n.is_uncertain")
}

fn insert_into(table: &Table, kind: History, columns: &[usize]) -> String {
    let own = Vec::from_iter(kind.columns().iter().map(|(name, _)| *name)).join(", ");
    let names = table.names(columns.iter().copied());
    format!(
        "INSERT INTO {} ({names}, {own}) OVERRIDING SYSTEM VALUE",
        table.sql
    )
}

/// The statements that end the current versions whose keys are not among those of a snapshot at `time`.
pub(super) fn end_absent(kind: History, keys: &KeySet<'_>, time: u64) -> [Statement; 2] {
    let table = keys.table;
    let rows = &table.own_rows;
    let time = timestamp(&format!("{time}::bigint"));
    let mut params = Vec::new();
    let is_absent = table.lacks_key(&keys.relation(&mut params));
    let mut settings = by_hash();
    let sql = match kind {
        History::Scd2 => {
            // Only the index of the open versions avoids the closed ones.
            settings.sql += ", set_config('enable_seqscan', 'off', true)";
            format!(
                "UPDATE {rows} AS t SET valid_to = greatest({time}, t.valid_from + {TICK}), \
                 mz_to_uncertain = true WHERE {IS_OPEN}"
            )
        }
        History::Log => {
            let into = insert_into(table, kind, &table.key);
            let key = table.key_sql();
            format!(
                "{into} SELECT {key}, 'delete', greatest({time}, t.mz_time + {TICK}), true \
                 FROM (SELECT DISTINCT ON ({key}) {key}, mz_op, mz_time FROM {rows} \
                 ORDER BY {key}, mz_time DESC) AS t WHERE t.mz_op <> 'delete'"
            )
        }
    };
    let sql = format!("{sql} AND {is_absent} AND {RESTORE}");
    [settings, Statement { sql, params }]
}

/// The text of an array.
fn array<V: Display>(values: impl Iterator<Item = Option<V>>) -> String {
    let mut text = String::from("{");
    for value in values {
        if text.len() > 1 {
            text.push(',');
        }
        match value {
            // Writing into a string cannot fail.
            Some(value) => write!(text, "{value}").unwrap_or_default(),
            None => text += "NULL",
        }
    }
    text + "}"
}
