//! Responds to the core's lookups as the catalog of a real Materialize would.

use mz_sink_core::typed::catalog_name;

use crate::statement::literals;

/// The cluster of every session.
pub const CLUSTER: &str = "quickstart";

/// A row of a response; `None` for NULL.
pub type Values = Vec<Option<String>>;

/// Returns a row without NULLs.
pub fn row<const N: usize>(values: [&str; N]) -> Values {
    values.map(|value| Some(value.to_owned())).into()
}

/// The catalog entry of a materialized view.
pub struct Entry<'a> {
    /// `u<id>` in the catalog.
    pub id: u64,
    /// The database, the schema and the name.
    pub full_name: [&'a str; 3],
    /// The name, the SQL type, the type modifier and the nullability of each column.
    pub columns: Vec<(&'a str, &'a str, i64, bool)>,
    /// The id of the persist shard that holds the view's history.
    pub shard: String,
    /// The earliest time that can still be read.
    pub since: u64,
    /// The write frontier; `None` if the view never changes again.
    pub upper: Option<u64>,
    /// `RETAIN HISTORY`, in milliseconds.
    pub history: Option<u64>,
    /// Whether the view has an index in [`CLUSTER`].
    pub is_indexed: bool,
}

/// The catalog at one moment.
pub struct Catalog<'a> {
    /// The id of the Materialize environment.
    pub environment: Option<&'a str>,
    /// The views.
    pub entries: Vec<Entry<'a>>,
}

impl Catalog<'_> {
    /// Runs a query of the catalog. Returns `None` if the model lacks the relation that it reads.
    pub fn look_up(&self, sql: &str) -> Option<Vec<Values>> {
        let literals = literals(sql);
        let all = self
            .entries
            .iter()
            .map(|entry| (format!("u{}", entry.id), entry));
        let by_id = all.clone().filter(|(id, _)| literals.contains(id));
        let mut rows = Vec::new();
        if sql.contains("mz_object_fully_qualified_names WHERE id") {
            for (id, entry) in by_id {
                let [database, schema, name] = entry.full_name;
                rows.push(row([&id, database, schema, name]));
            }
        } else if sql.contains("mz_object_fully_qualified_names") {
            for (id, entry) in all {
                let [database, schema, name] = entry.full_name;
                if literals.iter().any(|literal| literal == name) {
                    rows.push(row([&id, "materialized-view", database, schema, name]));
                }
            }
        } else if sql.contains("mz_columns") {
            for (id, entry) in by_id {
                for &(name, ty, type_mod, nullable) in &entry.columns {
                    let nullable = if nullable { "t" } else { "f" };
                    let ty = catalog_name(ty);
                    let type_mod = type_mod.to_string();
                    rows.push(row([name, nullable, &ty, &type_mod, &id]));
                }
            }
        } else if sql.contains("mz_frontiers") {
            for (id, entry) in by_id {
                let mut values = row([&id, &id, &entry.since.to_string()]);
                values.push(entry.upper.map(|upper| upper.to_string()));
                rows.push(values);
            }
        } else if sql.contains("mz_storage_shards") {
            rows.extend(by_id.map(|(id, entry)| row([&entry.shard, &id])));
        } else if sql.contains("mz_history_retention_strategies") {
            for (id, entry) in by_id {
                if let Some(millis) = entry.history {
                    rows.push(row(["FOR", &millis.to_string(), &id]));
                }
            }
        } else if sql.contains("mz_indexes") {
            for (id, entry) in by_id.filter(|(_, entry)| entry.is_indexed) {
                rows.push(row([&format!("{}_idx", entry.full_name[2]), CLUSTER, &id]));
            }
            // The response lists the cluster even when no view has an index there.
            if rows.is_empty() {
                rows.push(vec![None, Some(CLUSTER.into()), None]);
            }
            for values in &mut rows {
                values.push(self.environment.map(Into::into));
            }
        } else if !sql.contains("mz_sources") && !sql.contains("refresh_strategies") {
            return None;
        }
        Some(rows)
    }
}
