//! Tells a comparison which differences the database makes on purpose; see `mz:influences` in
//! `wit/README.md`.

use mz_sink_guest::postgres::{Statement, Transaction};
use mz_sink_guest::{Page, Result};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::config::History;
use crate::names::literal;
use crate::read_back::FORMATS;
use crate::sink::{Host, TableSink};

/// The condition that a row belongs to a partition of the table `$1`. Unless `$2` is true, default
/// partitions do not count.
const IS_COVERED: &str = "
SELECT coalesce(string_agg(format('(%s)', coalesce(pg_get_partition_constraintdef(oid), 'true')), ' OR '), 'false')
FROM pg_partition_tree($1::text::regclass) JOIN pg_catalog.pg_class ON oid = relid
WHERE isleaf AND ($2::text::boolean OR pg_get_expr(relpartbound, oid) <> 'DEFAULT')";

/// The host's question which of the rows that a table lacks have expired.
#[derive(Deserialize)]
pub(crate) struct MissingRows {
    /// The key of each row, by the names of the view's columns.
    #[serde(rename = "mz:missing")]
    keys: Vec<Map<String, Value>>,
}

impl<H: Host> TableSink<H> {
    /// The value of `mz:influences` for a view, which is empty for most tables.
    pub(crate) fn influences(&self, view: usize) -> Map<String, Value> {
        let table = &self.tables[view];
        let found = &self.relations[view];
        let mut trigger_columns = Vec::new();
        for (column, of_view) in table.columns.iter().zip(&self.views[view].columns) {
            let mut triggers = found.triggers.iter();
            if triggers.any(|trigger| trigger.sets(&table.name, &column.name)) {
                trigger_columns.push(of_view.name.as_str());
            }
        }
        let mut influences = Map::new();
        if !trigger_columns.is_empty() {
            influences.insert("trigger_columns".into(), trigger_columns.into());
        }
        if self.has_foreign_parent(found) {
            influences.insert("cascades".into(), true.into());
        }
        if found.kind == 'p' && !table.is_counted && table.history != Some(History::Scd2) {
            influences.insert("partitions".into(), true.into());
        }
        influences
    }

    /// Returns the indexes of the `missing` rows whose partitions were dropped or detached. The key
    /// decides that, because it has every column by which the table is partitioned.
    pub(crate) fn expired_rows(&self, view: usize, missing: &MissingRows) -> Result<Page> {
        let table = &self.tables[view];
        let transaction = self.host.begin(&self.config.connection)?;
        // A default partition covers the keys of a removed one, but has never had its rows.
        let counts_default = !self.pruned.contains(&view);
        let covered = Statement::new(IS_COVERED)
            .param(table.sql.as_str())
            .param(counts_default.to_string());
        let mut outcomes = transaction.run_all(vec![Statement::new(FORMATS), covered])?;
        let covered = outcomes.pop().unwrap_or_default();
        let is_covered = if table.history.is_some() {
            // A log that has lost a partition may have lost all changes of a key.
            let rows = &table.own_rows;
            let same_key = table.same_key_as_t("l");
            &format!("{counts_default} OR EXISTS (SELECT FROM {rows} AS l WHERE {same_key})")
        } else {
            covered.text().unwrap_or("true")
        };

        let columns = table.key.iter().map(|at| {
            let column = &table.columns[*at];
            let name = literal(&self.views[view].columns[*at].name);
            format!("(key ->> {name})::{} AS {}", column.sql_type, column.sql)
        });
        let columns = Vec::from_iter(columns).join(", ");
        let query = format!(
            "SELECT coalesce(json_agg(place - 1), '[]')::text \
             FROM json_array_elements($1::text::json) WITH ORDINALITY AS missing (key, place) \
             WHERE NOT EXISTS (SELECT FROM (SELECT {columns}) AS t WHERE {is_covered})"
        );
        let query = Statement::new(query).param(serde_json::to_string(&missing.keys)?);
        let expired = transaction.run_all(vec![query])?.pop().unwrap_or_default();
        let rows = expired.text().unwrap_or("[]").to_owned();
        Ok(Page { rows, next: None })
    }
}
