//! A table with what a history must remember besides its versions.
//!
//! A rejected version leaves a *hole*, which the next change of its key ends. A replay stores the version
//! with the hole's period, and removes the hole. A key may be the very value that PostgreSQL refuses, so
//! holes have its digest. A snapshot that has the same row again continues the hole, so all dead letters of
//! that row stand for one version.
//!
//! The row with the nil key has the time of the history's *last change*. An older checkpoint, or an object
//! with earlier times, can therefore never make versions overlap.

use std::collections::{BTreeMap, HashMap};

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Error, Result};
use serde::{Deserialize, Serialize};

use super::version::{Moment, Period, Version};
use crate::config::Settings;
use crate::json;
use crate::lookup::{RESTORE, by_key};
use crate::names::{literal, qualified};
use crate::work::{Stop, Work};

const NIL: &str = "'00000000-0000-0000-0000-000000000000'";

/// The `ends_at` of a hole that has no end yet.
const OPEN: u64 = i64::MAX as u64;

/// The name of the table, which all sinks with the same checkpoint table share.
pub(crate) fn table_name(config: &Settings) -> String {
    format!("{}_history", config.checkpoint_table)
}

/// The statement that creates the table.
pub(crate) fn create(config: &Settings) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {} (history text, key uuid, ends_at bigint, starts_at bigint NOT NULL, \
         hole jsonb, PRIMARY KEY (history, key, ends_at))",
        qualified(&config.schema, &table_name(config))
    )
}

/// The place of a rejected version, which the column `hole` has as JSON.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Hole {
    pub period: Period,
    /// See [`Version::values`].
    pub values: u64,
}

impl Hole {
    /// Whether a put at `time` with these `values` is the version that has left the hole.
    pub fn is_of(&self, time: u64, values: u64) -> bool {
        let start = self.period.start.time;
        // The digest can change with the type of a column.
        time == start || ((start..=self.period.stated_at).contains(&time) && values == self.values)
    }
}

/// The rows of one history.
pub(crate) struct Holes {
    table: String,
    /// The name of the history as a string in SQL.
    history: String,
}

impl Holes {
    /// `history` is the name of a table.
    pub fn new(config: &Settings, history: &str) -> Self {
        Self {
            table: qualified(&config.schema, &table_name(config)),
            history: literal(history),
        }
    }

    /// The statement that removes all holes. The time of the last change stays with the versions.
    pub fn remove_all(&self) -> Statement {
        let Self { table, history } = self;
        Statement::new(format!(
            "DELETE FROM {table} WHERE history = {history} AND key > {NIL}"
        ))
    }

    /// Returns the time of the last change, and whether there is any hole.
    pub(super) fn read_state<T: Transaction>(
        &self,
        work: &mut Work<T>,
    ) -> Result<(Option<u64>, bool), Stop> {
        let Self { table, history } = self;
        let rows = format!("FROM {table} WHERE history = {history} AND key");
        work.push(by_key())?;
        let state = work.run(Statement::new(format!(
            "SELECT json_build_array((SELECT starts_at {rows} = {NIL}), EXISTS (SELECT {rows} > {NIL}))::text \
             WHERE {RESTORE}"
        )))?;
        Ok(json::parse(&state)?)
    }

    pub(super) fn set_last_change(&self, time: u64) -> Statement {
        let Self { table, history } = self;
        let sql = format!(
            "INSERT INTO {table} VALUES ({history}, {NIL}, 0, $1::text::bigint) \
             ON CONFLICT (history, key, ends_at) DO UPDATE SET starts_at = excluded.starts_at"
        );
        Statement::new(sql).param(time.to_string())
    }

    /// Records the hole of a key.
    pub(super) fn add<T: Transaction>(
        &self,
        work: &mut Work<T>,
        key: u128,
        hole: &Hole,
    ) -> Result<(), Stop> {
        let Self { table, history } = self;
        let sql = format!(
            "INSERT INTO {table} VALUES ({history}, $1::text::uuid, $2::text::bigint, $3::text::bigint, \
             $4::text::jsonb) ON CONFLICT DO NOTHING"
        );
        let json = serde_json::to_string(hole).map_err(Error::from)?;
        let insert = with_id(sql, key, &hole.period).param(hole.period.start.time.to_string());
        work.push(insert.param(json))
    }

    /// Removes the hole with this period.
    pub(super) fn remove<T: Transaction>(
        &self,
        work: &mut Work<T>,
        key: u128,
        period: &Period,
    ) -> Result<(), Stop> {
        let Self { table, history } = self;
        let sql = format!(
            "DELETE FROM {table} WHERE history = {history} AND key = $1::text::uuid \
             AND ends_at = $2::text::bigint AND {RESTORE}"
        );
        work.extend([by_key(), with_id(sql, key, period)])
    }

    /// Returns the open holes of the keys of `versions`.
    pub(super) fn open<T: Transaction>(
        &self,
        work: &mut Work<T>,
        versions: &[Version],
    ) -> Result<HashMap<u128, Hole>, Stop> {
        Ok(HashMap::from_iter(self.find(work, versions, OPEN, OPEN)?))
    }

    /// The statement that ends the holes whose keys a snapshot has not had.
    pub(super) fn end_absent(&self, end: Moment) -> Result<Statement> {
        let Self { table, history } = self;
        let sql = format!(
            "UPDATE {table} SET ends_at = $1::text::bigint, \
             hole = jsonb_set(hole, '{{period}}', hole->'period' || $2::text::jsonb) \
             WHERE history = {history} AND ends_at = {OPEN} AND (hole #>> '{{period,stated_at}}')::bigint < $1::text::bigint"
        );
        let ending = serde_json::json!({ "end": end, "has_left": true });
        let ending = serde_json::to_string(&ending)?;
        Ok(Statement::new(sql)
            .param(end.time.to_string())
            .param(ending))
    }

    /// Returns the holes that some `versions` may have left, by key and start.
    pub(super) fn of_versions<T: Transaction>(
        &self,
        work: &mut Work<T>,
        versions: &[Version],
    ) -> Result<BTreeMap<(u128, u64), Hole>, Stop> {
        let times = versions.iter().map(Version::time);
        let first = times.clone().min().unwrap_or_default();
        let last = times.max().unwrap_or_default();
        let holes = self.find(work, versions, first, last)?.into_iter();
        let by_start = holes.map(|(key, hole)| ((key, hole.period.start.time), hole));
        Ok(by_start.collect())
    }

    /// Returns the holes of the keys of `versions` that touch the time from `first` to `last`.
    fn find<T: Transaction>(
        &self,
        work: &mut Work<T>,
        versions: &[Version],
        first: u64,
        last: u64,
    ) -> Result<Vec<(u128, Hole)>, Stop> {
        let Self { table, history } = self;
        let sql = format!(
            "SELECT json_agg(json_build_array(replace(key::text, '-', ''), hole))::text FROM {table} \
             WHERE history = {history} AND key = ANY ($1::text::uuid[]) AND ends_at >= $2::text::bigint \
             AND starts_at <= $3::text::bigint AND {RESTORE}"
        );
        let keys = Vec::from_iter(versions.iter().map(|version| hex(version.key)));
        let query = Statement::new(sql)
            .param(format!("{{{}}}", keys.join(",")))
            .param(first.to_string())
            .param(last.to_string());
        work.push(by_key())?;
        let holes: Vec<(String, Hole)> = json::parse(&work.run(query)?)?;
        let parse = |(key, hole): (String, Hole)| {
            let key = u128::from_str_radix(&key, 16)
                .map_err(|_| Error::permanent("unreadable-value", "a UUID is malformed"))?;
            Ok((key, hole))
        };
        holes.into_iter().map(parse).collect()
    }
}

/// A statement whose first two parameters identify a hole.
fn with_id(sql: String, key: u128, period: &Period) -> Statement {
    let ends_at = period.end.map_or(OPEN, |end| end.time);
    Statement::new(sql)
        .param(hex(key))
        .param(ends_at.to_string())
}

fn hex(key: u128) -> String {
    format!("{key:032x}")
}
