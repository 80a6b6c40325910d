//! Answers the look-ups of the core, as the catalog of a real Materialize would.

use materialize_model::catalog::{CLUSTER, Catalog, Entry, Values, row};
use materialize_model::errors::server_error;
use materialize_model::statement::{identifiers, object_id};
use mz_sink_core::catalog::Table;
use mz_sink_core::server_error::ServerError;

use super::State;

/// `RETAIN HISTORY` of all views, in milliseconds.
const HISTORY: u64 = 86_400_000;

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
            self.catalog().look_up(sql).ok_or_else(|| {
                let text = format!("the test's simulated Materialize does not support: {sql}");
                server_error("0A000", &text)
            })?
        } else {
            Vec::new()
        };
        Ok(Table { rows })
    }

    /// The full types of some columns. `calls` begins with the first argument of `pg_typeof`.
    fn types_of(&self, calls: &str) -> Option<Values> {
        let (calls, relation) = calls.split_once(") FROM (SELECT 1) LEFT JOIN ")?;
        let object = self.by_id(object_id(relation)?)?;
        let types = calls.split("), pg_typeof(").map(|argument| {
            let name = identifiers(argument, ',').0.pop()?;
            let column = object.columns.iter().find(|column| column.name == name)?;
            Some(Some(column.ty.clone()))
        });
        types.collect()
    }

    fn catalog(&self) -> Catalog<'_> {
        let entries = self.objects.iter().map(|object| Entry {
            id: object.id,
            full_name: ["materialize", "public", &object.name],
            columns: object
                .columns
                .iter()
                .map(|column| (&*column.name, &*column.ty, column.type_mod, column.nullable))
                .collect(),
            shard: format!("s{}", object.shard),
            since: object.since,
            upper: Some(self.clock + 1),
            history: Some(HISTORY),
            is_indexed: false,
        });
        Catalog {
            environment: None,
            entries: entries.collect(),
        }
    }
}
