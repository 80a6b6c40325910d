//! Answers the statements of a session: settings, look-ups, transactions and cursors.

use std::collections::BTreeSet;

use materialize_model::catalog::{CLUSTER, Catalog, Entry, Values, row};
use materialize_model::errors::{history_lost, server_error};
use materialize_model::statement::{Subscribe, number_after, object_id, object_name};
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;

use super::cursor::Subscription;
use super::predicates;
use super::row::value_of;
use super::server::{ConnectionId, DEFAULT_HISTORY, Object, World};

/// The id of the only environment.
const ENVIRONMENT: &str = "model";

/// The size of every row.
const ROW_BYTES: u64 = 50;

/// The server's state for one connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: ConnectionId,
    pub(crate) cursor: Option<Subscription>,
    /// Whether a transaction is open, and its timestamp once it has one.
    in_transaction: bool,
    time: Option<u64>,
}

impl Session {
    pub(crate) fn new(id: ConnectionId) -> Self {
        Self {
            id,
            cursor: None,
            in_transaction: false,
            time: None,
        }
    }
}

impl World {
    /// Runs one statement, except FETCH.
    pub(crate) fn answer(
        &mut self,
        session: &mut Session,
        sql: &str,
    ) -> Result<Table, ServerError> {
        let unknown = || server_error("0A000", &format!("the model does not know: {sql}"));
        let rows = if sql.starts_with("DECLARE") {
            session.cursor = Some(self.declare(sql)?);
            Vec::new()
        } else if sql.starts_with("BEGIN") {
            session.in_transaction = true;
            Vec::new()
        } else if sql.starts_with("COMMIT") || sql.starts_with("ROLLBACK") {
            session.in_transaction = false;
            session.time = None;
            session.cursor = None;
            self.holds.remove(&session.id);
            Vec::new()
        } else if sql == "SHOW max_result_size" {
            vec![row([&self.result_limit.map_or_else(
                || "1GB".into(),
                |rows| format!("{}B", rows * ROW_BYTES),
            )])]
        } else if sql.starts_with("SELECT * ") {
            self.rows_by_key(sql)?
        } else if sql.contains("seahash") {
            self.hash_query(sql)?
        } else if sql.starts_with("EXPLAIN FILTER PUSHDOWN") {
            // The parts of every third object are not sorted.
            let selected = if object_id(sql).is_some_and(|id| id.is_multiple_of(3)) {
                "8"
            } else {
                "1"
            };
            vec![row(["v", "8", selected, "8", selected])]
        } else if sql.contains("mz_row_size") {
            vec![self.size(sql)?]
        } else if sql == mz_sink_core::statements::ENVIRONMENT {
            vec![row([ENVIRONMENT])]
        } else if sql == "SHOW cluster" {
            vec![row([CLUSTER])]
        } else if sql.contains("mz_catalog.") || sql.contains("mz_internal.") {
            self.catalog().look_up(sql).ok_or_else(unknown)?
        } else if sql.starts_with("EXPLAIN") {
            vec![row([
                "Explained Query:\n  ReadStorage v // { arity: 2, keys: \"()\" }\n",
            ])]
        } else if sql.contains("mz_now()") && session.in_transaction {
            self.read_in_transaction(session, sql)?
        } else if sql.starts_with("SET ") || sql.starts_with("CLOSE") {
            Vec::new()
        } else {
            return Err(unknown());
        };
        Ok(Table { rows })
    }

    /// The shard and the time that a SELECT reads.
    fn readable(&self, sql: &str) -> Result<(usize, u64), ServerError> {
        let object = self.read_by(sql)?;
        let as_of = number_after(sql, "AS OF ");
        let shard = object.shard;
        let time = as_of.unwrap_or(self.clock);
        if time < self.since_of(object) {
            return Err(history_lost());
        }
        // Releases after v26.40 give the error of a SELECT its own code.
        let code = ["XX000", "22012"][time as usize % 2];
        let health = self.shards[shard].check_healthy(time..time + 1);
        health.map_err(|error| server_error(code, &error.message))?;
        Ok((shard, time))
    }

    fn hash_query(&mut self, sql: &str) -> Result<Vec<Values>, ServerError> {
        let (shard, time) = self.readable(sql)?;
        if time.is_multiple_of(11) {
            return Err(server_error("42883", "function seahash does not exist"));
        }
        if sql.contains("sum(") {
            // If no bucket differs, nothing else is read.
            self.snapshots.insert((shard, time));
        }
        let rows = predicates::select(sql, &self.shards[shard].at(time), ROW_BYTES);
        let rows =
            rows.ok_or_else(|| server_error("42601", &format!("the model cannot read: {sql}")))?;
        Ok(rows
            .into_iter()
            .map(|row| row.into_iter().map(Some).collect())
            .collect())
    }

    /// Runs [`mz_sink_core::statements::size`].
    fn size(&mut self, sql: &str) -> Result<Values, ServerError> {
        let (shard, time) = self.readable(sql)?;
        let rows = self.shards[shard]
            .at(time)
            .values()
            .sum::<i64>()
            .unsigned_abs();
        if rows == 0 && sql.contains("AS OF ") {
            // This is all there is to read of an empty snapshot.
            self.snapshots.insert((shard, time));
        }
        Ok(vec![
            Some(rows.to_string()),
            (rows > 0).then(|| (rows * ROW_BYTES).to_string()),
        ])
    }

    fn by_id(&self, id: u64) -> Option<&Object> {
        self.objects.iter().find(|object| object.id == id)
    }

    /// The object that a SELECT reads by id.
    fn read_by(&self, sql: &str) -> Result<&Object, ServerError> {
        let object = object_id(sql).and_then(|id| self.by_id(id));
        object.ok_or_else(|| server_error("XX000", "invalid id"))
    }

    fn catalog(&self) -> Catalog<'_> {
        let column = |&(name, ty, nullable)| (name, ty, -1, nullable);
        let entries = self.objects.iter().map(|object| Entry {
            id: object.id,
            full_name: ["db", "s", &object.name],
            columns: object.layout.columns().iter().map(column).collect(),
            shard: self.shards[object.shard].name.clone(),
            since: self.since_of(object),
            upper: (!self.shards[object.shard].constant).then_some(self.clock + 1),
            history: object.history,
            is_indexed: object.indexed,
        });
        Catalog {
            environment: Some(ENVIRONMENT),
            entries: entries.collect(),
        }
    }

    /// The earliest time at which a SUBSCRIBE can read `object`. If there is an index, it decides
    /// this.
    pub(crate) fn since_of(&self, object: &Object) -> u64 {
        let since = self.shards[object.shard].since;
        let is_held = self
            .holds
            .values()
            .flatten()
            .any(|(shard, _)| *shard == object.shard);
        if object.indexed && !is_held {
            since.max((self.clock + 1).saturating_sub(DEFAULT_HISTORY))
        } else {
            since
        }
    }

    fn declare(&self, sql: &str) -> Result<Subscription, ServerError> {
        let subscribe = Subscribe::parse(sql)
            .ok_or_else(|| server_error("42601", &format!("the model cannot read: {sql}")))?;
        match self.by_id(subscribe.id) {
            Some(object) => Ok(Subscription::new(subscribe, object.clone())),
            None => Err(server_error(
                "XX000",
                &format!("invalid id u{}", subscribe.id),
            )),
        }
    }

    /// Runs [`mz_sink_core::statements::rows_by_key`], or the same for buckets.
    fn rows_by_key(&self, sql: &str) -> Result<Vec<Values>, ServerError> {
        let object = self.read_by(sql)?;
        let time = sql
            .rsplit_once(" AS OF ")
            .and_then(|(_, time)| time.parse::<u64>().ok());
        let time = time.filter(|time| *time >= self.since_of(object));
        let time = time.ok_or_else(history_lost)?;
        let shard = &self.shards[object.shard];
        shard.check_healthy(time..time + 1)?;
        let mut rows = Vec::new();
        let mut keys = BTreeSet::new();
        for (row, count) in shard.at(time).into_iter().rev() {
            let value = |name: &str| value_of(name, &row).map(|value| value.to_string());
            let equals =
                |name: &&str| format!("\"{name}\" = '{}'", value(name).unwrap_or_default());
            let terms: Vec<_> = object.layout.key().iter().map(equals).collect();
            let is_in_bucket = sql.contains("get_bit") && predicates::matches(sql, &row);
            if is_in_bucket || sql.contains(&format!("({})", terms.join(" AND "))) {
                keys.insert(row.key.clone());
                let values = object.layout.columns().iter().map(|(name, ..)| value(name));
                rows.extend(std::iter::repeat_n(values.collect(), count as usize));
            }
        }
        // As in a subscription, the rows of a key count as one.
        if self
            .result_limit
            .is_some_and(|limit| keys.len() as u64 > limit)
        {
            return Err(server_error(
                "XX000",
                "total result exceeds max size of 1.0 MiB",
            ));
        }
        Ok(rows)
    }

    /// Reads objects, and keeps them readable at the transaction's timestamp until the transaction
    /// ends.
    fn read_in_transaction(
        &mut self,
        session: &mut Session,
        sql: &str,
    ) -> Result<Vec<Values>, ServerError> {
        let time = *session.time.get_or_insert(self.clock);
        for name in sql.split(" UNION ALL ").filter_map(object_name) {
            let shard = self.object(&name).map(|object| object.shard);
            let Some(shard) = shard else {
                let message = format!("unknown catalog item '{name}'");
                return Err(server_error("XX000", &message));
            };
            if self.shards[shard].since > time {
                return Err(history_lost());
            }
            self.shards[shard].check_healthy(time..time + 1)?;
            // The transaction holds the whole schema.
            let schema = self.objects.iter().map(|object| (object.shard, time));
            self.holds.insert(session.id, schema.collect());
        }
        Ok(vec![row([&time.to_string()])])
    }
}
