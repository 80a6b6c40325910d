//! Answers the statements of a session: settings, look-ups, transactions and cursors.

use std::collections::BTreeSet;

use mz_sink_protocol::catalog::Table;
use mz_sink_protocol::server_error::ServerError;

use super::cursor::Cursor;
use super::errors::server_error;
use super::predicates;
use super::row::value_of;
use super::server::{ConnectionId, DEFAULT_HISTORY, Object, World};
use super::statement::{Subscribe, literal_ids, number_after, object_ids, read_object};

/// The cluster of every session.
const CLUSTER: &str = "quickstart";

/// The id of the only environment.
const ENVIRONMENT: &str = "model";

/// The size of every row.
const ROW_BYTES: u64 = 50;

/// The server's state for one connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: ConnectionId,
    pub(crate) cursor: Option<Cursor>,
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

fn row<const N: usize>(values: [String; N]) -> Vec<Option<String>> {
    values.into_iter().map(Some).collect()
}

impl World {
    /// Runs one statement, except FETCH.
    pub(crate) fn answer(
        &mut self,
        session: &mut Session,
        sql: &str,
    ) -> Result<Table, ServerError> {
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
            vec![row([self.result_limit.map_or_else(
                || "1GB".into(),
                |rows| format!("{}B", rows * ROW_BYTES),
            )])]
        } else if sql.starts_with("SELECT * ") {
            self.rows_by_key(sql)?
        } else if sql.contains("seahash") {
            self.hash_query(sql)?
        } else if sql.starts_with("EXPLAIN FILTER PUSHDOWN") {
            // The parts of every third object are not sorted.
            let selected = if object_ids(sql)[0].is_multiple_of(3) {
                "8"
            } else {
                "1"
            };
            vec![row(["v", "8", selected, "8", selected].map(String::from))]
        } else if sql.contains("mz_row_size") {
            vec![self.size(sql)?]
        } else if sql == mz_sink_protocol::statements::ENVIRONMENT {
            vec![row([ENVIRONMENT.into()])]
        } else if sql == "SHOW cluster" {
            vec![row([CLUSTER.into()])]
        } else if sql.contains("mz_catalog.") || sql.contains("mz_internal.") {
            self.look_up(sql)?
        } else if sql.starts_with("EXPLAIN") {
            vec![row([
                "Explained Query:\n  ReadStorage v // { arity: 2, keys: \"()\" }\n".into(),
            ])]
        } else if sql.contains("mz_now()") && session.in_transaction {
            self.read_in_transaction(session, sql)?
        } else if sql.starts_with("SET ") || sql.starts_with("CLOSE") {
            Vec::new()
        } else {
            return Err(server_error(
                "0A000",
                &format!("the model does not know: {sql}"),
            ));
        };
        Ok(Table { rows })
    }

    /// The shard and the time that a SELECT reads.
    fn readable(&self, sql: &str) -> Result<(usize, u64), ServerError> {
        let object = object_ids(sql).first().and_then(|id| self.by_id(*id));
        let object = object.ok_or_else(|| server_error("XX000", "invalid id"))?;
        let as_of = number_after(sql, "AS OF ");
        let (shard, time) = (object.shard, as_of.unwrap_or(self.clock));
        if time < self.since_of(object) {
            return Err(server_error(
                "22000",
                "could not find a valid timestamp for the query",
            ));
        }
        // Releases after v26.40 give the error of a SELECT its own code.
        let code = ["XX000", "22012"][time as usize % 2];
        let health = self.shards[shard].check_healthy(time..time + 1);
        health.map_err(|error| server_error(code, &error.message))?;
        Ok((shard, time))
    }

    fn hash_query(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>, ServerError> {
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

    /// Runs [`mz_sink_protocol::statements::size`].
    fn size(&mut self, sql: &str) -> Result<Vec<Option<String>>, ServerError> {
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

    fn look_up(&self, sql: &str) -> Result<Vec<Vec<Option<String>>>, ServerError> {
        let objects: Vec<_> = literal_ids(sql)
            .into_iter()
            .filter_map(|id| self.by_id(id))
            .collect();
        let mut rows = Vec::new();
        if sql.contains("mz_object_fully_qualified_names WHERE id IN") {
            for object in objects {
                let name = object.name.clone();
                rows.push(row([
                    format!("u{}", object.id),
                    "db".into(),
                    "s".into(),
                    name,
                ]));
            }
        } else if sql.contains("mz_object_fully_qualified_names") {
            let is_named = |object: &&Object| sql.contains(&format!("'{}'", object.name));
            for object in self.objects.iter().filter(is_named) {
                rows.push(row([
                    format!("u{}", object.id),
                    "materialized-view".into(),
                    "db".into(),
                    "s".into(),
                    object.name.clone(),
                ]));
            }
        } else if sql.contains("mz_columns") {
            for object in objects {
                for (name, ty, nullable) in object.layout.columns() {
                    let nullable = if *nullable { "t" } else { "f" };
                    rows.push(row([
                        (*name).into(),
                        nullable.into(),
                        (*ty).into(),
                        "-1".into(),
                        format!("u{}", object.id),
                    ]));
                }
            }
        } else if sql.contains("mz_frontiers") {
            for object in objects {
                let id = format!("u{}", object.id);
                let mut values = row([id.clone(), id, self.since_of(object).to_string()]);
                let ends = self.shards[object.shard].constant;
                values.push((!ends).then(|| (self.clock + 1).to_string()));
                rows.push(values);
            }
        } else if sql.contains("mz_storage_shards") {
            let shard = |object: &Object| {
                row([
                    self.shards[object.shard].name.clone(),
                    format!("u{}", object.id),
                ])
            };
            rows.extend(objects.into_iter().map(shard));
        } else if sql.contains("mz_history_retention_strategies") {
            for object in objects {
                if let Some(millis) = object.history {
                    rows.push(row([
                        "FOR".into(),
                        millis.to_string(),
                        format!("u{}", object.id),
                    ]));
                }
            }
        } else if sql.contains("mz_indexes") {
            // The answer lists the cluster even when the object has no index there.
            for object in objects.iter().filter(|object| object.indexed) {
                rows.push(row([
                    format!("{}_idx", object.name),
                    CLUSTER.into(),
                    format!("u{}", object.id),
                    ENVIRONMENT.into(),
                ]));
            }
            if rows.is_empty() {
                rows.push(vec![
                    None,
                    Some(CLUSTER.into()),
                    None,
                    Some(ENVIRONMENT.into()),
                ]);
            }
        } else if !sql.contains("mz_sources") && !sql.contains("refresh_strategies") {
            return Err(server_error(
                "0A000",
                &format!("the model does not know: {sql}"),
            ));
        }
        Ok(rows)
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

    fn declare(&self, sql: &str) -> Result<Cursor, ServerError> {
        let subscribe = Subscribe::parse(sql)
            .ok_or_else(|| server_error("42601", &format!("the model cannot read: {sql}")))?;
        match self.by_id(subscribe.id) {
            Some(object) => Ok(Cursor::new(subscribe, object.clone())),
            None => Err(server_error(
                "XX000",
                &format!("invalid id u{}", subscribe.id),
            )),
        }
    }

    /// Runs [`mz_sink_protocol::statements::rows_by_key`], or the same for buckets.
    fn rows_by_key(&self, sql: &str) -> Result<Vec<Vec<Option<String>>>, ServerError> {
        let object = object_ids(sql).first().and_then(|id| self.by_id(*id));
        let object = object.ok_or_else(|| server_error("XX000", "invalid id"))?;
        let time = sql
            .rsplit_once(" AS OF ")
            .and_then(|(_, time)| time.parse::<u64>().ok());
        let time = time.filter(|time| *time >= self.since_of(object));
        let time = time.ok_or_else(|| {
            server_error("22000", "could not find a valid timestamp for the query")
        })?;
        let shard = &self.shards[object.shard];
        shard.check_healthy(time..time + 1)?;
        let (mut rows, mut keys) = (Vec::new(), BTreeSet::new());
        for (row, count) in shard.at(time).into_iter().rev() {
            let value = |name: &str| value_of(name, &row, false).map(|value| value.to_string());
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
    ) -> Result<Vec<Vec<Option<String>>>, ServerError> {
        let time = *session.time.get_or_insert(self.clock);
        for name in sql.split(" UNION ALL ").filter_map(read_object) {
            let shard = self.object(name).map(|object| object.shard);
            let Some(shard) = shard else {
                let message = format!("unknown catalog item '{name}'");
                return Err(server_error("XX000", &message));
            };
            if self.shards[shard].since > time {
                let message = "could not find a valid timestamp for the query";
                return Err(server_error("22000", message));
            }
            self.shards[shard].check_healthy(time..time + 1)?;
            // The transaction holds the whole schema.
            let schema = self.objects.iter().map(|object| (object.shard, time));
            self.holds.insert(session.id, schema.collect());
        }
        Ok(vec![row([time.to_string()])])
    }
}
