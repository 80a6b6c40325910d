//! Notices a `TRUNCATE` by others.
//!
//! `TRUNCATE` gives a table a new file, as `VACUUM FULL` and other rewrites do. Only a table that is also empty and
//! [reset](Heap::is_reset) stops the sink. If just one of both holds, the sink warns.

use mz_sink_guest::postgres::{Postgres, Statement};
use mz_sink_guest::{Level, Log, Result};

use crate::catalog::{Heap, Relation};
use crate::sink::TableSink;
use crate::staging;
use crate::table::Table;

impl<H: Postgres + Log> TableSink<H> {
    /// Whether a table was truncated between two looks at the catalog.
    pub(crate) fn is_truncated_since(
        &self,
        table: &Table,
        old: &Relation,
        new: &Relation,
    ) -> Result<bool> {
        let has_new_file = |heap: &&Heap| {
            old.heaps
                .iter()
                .any(|was| was.oid == heap.oid && was.file != heap.file)
        };
        self.is_truncated(
            table,
            new,
            &Vec::from_iter(new.heaps.iter().filter(has_new_file)),
        )
    }

    /// Whether a table was truncated after the last commit with data.
    pub(crate) fn is_truncated_since_commit(
        &self,
        table: &Table,
        found: &Relation,
    ) -> Result<bool> {
        let rewritten = found.heaps.iter().filter(|heap| heap.file != heap.oid);
        let oids = Vec::from_iter(rewritten.map(|heap| heap.oid.to_string()));
        if oids.is_empty() {
            return Ok(false);
        }
        // A GRANT also makes the table's entry newer, but only a new file changes those of all indexes too.
        let sql = format!(
            "SELECT json_agg(h.oid)::text FROM {} AS k, unnest($2::bigint[]) AS h (oid) \
             WHERE sink_id = $1 AND frontier IS NOT NULL AND ( \
               SELECT bool_and(c.relfilenode <> c.oid AND age(c.xmin) BETWEEN 0 AND age(k.xmin) - 1) \
               FROM pg_catalog.pg_class AS c WHERE c.oid = ANY (h.oid::oid || ARRAY( \
                 SELECT indexrelid FROM pg_catalog.pg_index WHERE indrelid = h.oid::oid)))",
            self.checkpoint.table
        );
        let query = Statement::new(sql).param(self.checkpoint.sink_id.as_str());
        let outcome = self.run(query.param(format!("{{{}}}", oids.join(","))))?;
        let newer: Vec<i64> = serde_json::from_str(outcome.text().unwrap_or("[]"))?;
        let heaps = found.heaps.iter().filter(|heap| newer.contains(&heap.oid));
        self.is_truncated(table, found, &Vec::from_iter(heaps))
    }

    fn is_truncated(&self, table: &Table, found: &Relation, rewritten: &[&Heap]) -> Result<bool> {
        if rewritten.is_empty() || !found.missing_privileges.is_empty() {
            return Ok(false);
        }
        let is_empty = !self.holds(Statement::new(staging::has_rows(table)))?;
        let reset = rewritten.iter().find(|heap| heap.is_reset);
        if is_empty && reset.is_some() {
            return Ok(true);
        }
        if is_empty || reset.is_some() {
            let message = "a table or partition may have been truncated; if it lacks rows of the view, \
                           restore them with `mz-wasm-sink resnapshot`";
            let name = reset.map_or(&table.sql, |heap| &heap.name);
            self.host.log(Level::Warn, message, &[("table", name)]);
        }
        Ok(false)
    }
}
