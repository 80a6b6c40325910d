//! Answers the look-ups of the core, as the catalog of a real Materialize would.

use mz_sink_protocol::catalog::Table;
use mz_sink_protocol::server_error::{ErrorKind, ServerError};
use mz_sink_protocol::typed::catalog_name;

use super::statement::{identifiers, literals};
use super::{Object, State};

const CLUSTER: &str = "quickstart";

/// `RETAIN HISTORY` of all views, in milliseconds.
const HISTORY: &str = "86400000";

type Values = Vec<Option<String>>;

fn row<const N: usize>(values: [&str; N]) -> Values {
    values.map(|value| Some(value.to_owned())).into()
}

pub(super) fn server_error(code: &str, message: impl Into<String>) -> ServerError {
    ServerError {
        kind: ErrorKind::Server,
        code: Some(code.into()),
        message: message.into(),
        detail: None,
        hint: None,
    }
}

impl State {
    /// Runs a statement that is neither a DECLARE nor a FETCH.
    pub(super) fn answer(&self, sql: &str) -> Result<Table, ServerError> {
        let rows = if sql == "SHOW cluster" {
            vec![row([CLUSTER])]
        } else if sql.starts_with("SELECT mz_now()") {
            vec![row([&self.clock.to_string()])]
        } else if let Some(calls) = sql.strip_prefix("SELECT pg_typeof(") {
            let unknown = || server_error("XX000", "unknown catalog item or column");
            vec![self.types_of(calls).ok_or_else(unknown)?]
        } else if sql.starts_with("SELECT ") {
            self.look_up(sql)?
        } else {
            Vec::new()
        };
        Ok(Table { rows })
    }

    /// The full types of some columns. `calls` begins with the first argument of `pg_typeof`.
    fn types_of(&self, calls: &str) -> Option<Values> {
        let (calls, relation) = calls.split_once(") FROM (SELECT 1) LEFT JOIN [u")?;
        let id: u64 = relation.split(' ').next()?.parse().ok()?;
        let object = self.objects.iter().find(|object| object.id == id)?;
        let types = calls.split("), pg_typeof(").map(|argument| {
            let name = identifiers(argument, ',').0.pop()?;
            let column = object.columns.iter().find(|column| column.name == name)?;
            Some(Some(column.ty.clone()))
        });
        types.collect()
    }

    fn look_up(&self, sql: &str) -> Result<Vec<Values>, ServerError> {
        let named = literals(sql);
        let has_id = |object: &&Object| named.contains(&format!("u{}", object.id));
        let objects = self.objects.iter().filter(has_id);
        Ok(
            if sql.contains("mz_object_fully_qualified_names WHERE id") {
                let names = |object: &Object| {
                    let id = format!("u{}", object.id);
                    row([&id, "materialize", "public", &object.name])
                };
                objects.map(names).collect()
            } else if sql.contains("mz_object_fully_qualified_names") {
                let has_name = |object: &&Object| named.contains(&object.name);
                let names = |object: &Object| {
                    let (id, kind) = (format!("u{}", object.id), "materialized-view");
                    row([&id, kind, "materialize", "public", &object.name])
                };
                self.objects.iter().filter(has_name).map(names).collect()
            } else if sql.contains("mz_columns") {
                let columns = objects
                    .flat_map(|object| object.columns.iter().map(|column| (object.id, column)));
                let columns = columns.map(|(id, column)| {
                    let nullable = if column.nullable { "t" } else { "f" };
                    row([
                        &column.name,
                        nullable,
                        &catalog_name(&column.ty),
                        &column.type_mod.to_string(),
                        &format!("u{id}"),
                    ])
                });
                columns.collect()
            } else if sql.contains("mz_frontiers") {
                let frontiers = |object: &Object| {
                    let id = format!("u{}", object.id);
                    let (read, write) = (object.since.to_string(), (self.clock + 1).to_string());
                    row([&id, &id, &read, &write])
                };
                objects.map(frontiers).collect()
            } else if sql.contains("mz_storage_shards") {
                objects
                    .map(|object| row([&format!("s{}", object.shard), &format!("u{}", object.id)]))
                    .collect()
            } else if sql.contains("mz_history_retention_strategies") {
                objects.map(|_| row(["FOR", HISTORY])).collect()
            } else if sql.contains("mz_indexes") {
                vec![vec![None, Some(CLUSTER.into())]]
            } else if sql.contains("mz_sources") || sql.contains("refresh_strategies") {
                Vec::new()
            } else {
                let text = format!("the test's simulated Materialize does not support: {sql}");
                return Err(server_error("0A000", text));
            },
        )
    }
}
