//! Builds the catalog queries that fetch object properties by id, and parses their responses.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{CatalogError, Refresh, ResolvedObject, Table, column_type, frontiers};
use crate::statements::{self, literals};
use crate::types::Column;

/// A catalog query that fetches one property for all objects of a batch lookup.
#[derive(Clone, Copy, Debug)]
pub(super) enum Detail {
    Columns,
    Shard,
    Retention,
    Index,
    Frontiers,
    Timeline,
    Refresh,
}

pub(super) const DETAILS: [Detail; 7] = [
    Detail::Columns,
    Detail::Shard,
    Detail::Retention,
    Detail::Index,
    Detail::Frontiers,
    Detail::Timeline,
    Detail::Refresh,
];

impl Detail {
    pub(super) fn query(self, ids: &BTreeSet<&str>) -> String {
        let list = literals(ids.iter().copied());
        match self {
            Self::Columns => format!(
                "SELECT name, nullable, type, type_mod, id FROM mz_catalog.mz_columns \
                 WHERE id IN ({list}) ORDER BY position"
            ),
            // DISTINCT is needed because a replaced object has several global ids on one shard.
            Self::Shard => format!(
                "SELECT DISTINCT s.shard_id, g.id FROM mz_internal.mz_object_global_ids g \
                 JOIN mz_internal.mz_storage_shards s ON s.object_id = g.global_id \
                 WHERE g.id IN ({list}) ORDER BY s.shard_id"
            ),
            Self::Retention => format!(
                "SELECT strategy, value, id FROM mz_internal.mz_history_retention_strategies \
                 WHERE id IN ({list})"
            ),
            // The LEFT JOIN also lists clusters without an index, so that the result shows whether
            // the session's cluster exists. It also guarantees at least one row, from which the
            // environment id is read.
            Self::Index => format!(
                "SELECT i.name, c.name, i.on_id, mz_environment_id() FROM mz_catalog.mz_clusters c \
                 LEFT JOIN mz_catalog.mz_indexes i ON i.cluster_id = c.id AND i.on_id IN ({list}) \
                 ORDER BY c.name"
            ),
            Self::Frontiers => statements::frontiers(ids.iter().copied()),
            Self::Timeline => statements::own_timelines(ids.iter().copied()),
            Self::Refresh => format!(
                "SELECT type, interval, materialized_view_id \
                 FROM mz_internal.mz_materialized_view_refresh_strategies \
                 WHERE materialized_view_id IN ({list})"
            ),
        }
    }

    pub(super) fn apply(
        self,
        found: &mut ResolvedObject,
        table: &Table,
        cluster: &str,
    ) -> Result<(), CatalogError> {
        let object = &mut found.object;
        let id = object.id.as_str();
        // Selects the rows whose id column is this object's id, or NULL.
        let rows = |id_column| {
            let all = 0..table.rows.len();
            all.filter(move |row| table.text(*row, id_column).is_none_or(|of| of == id))
        };
        match self {
            Self::Columns if object.is_query() => {}
            Self::Shard if object.is_computed() => {}
            Self::Columns => {
                let columns: Option<_> = rows(4).map(|row| column(table, row)).collect();
                object.columns = columns.ok_or(CatalogError::Shape("mz_columns"))?;
            }
            Self::Shard => {
                object.shard = rows(1).find_map(|row| table.text(row, 0)).map(Into::into)
            }
            Self::Retention => {
                if let Some(millis) = rows(2).find_map(|row| table.text(row, 1)) {
                    let shape = |_| CatalogError::Shape("mz_history_retention_strategies");
                    object.retention = Duration::from_millis(millis.parse().map_err(shape)?);
                }
            }
            Self::Index => {
                check_cluster(table, cluster)?;
                let mut in_cluster = rows(2).filter(|row| table.text(*row, 1) == Some(cluster));
                object.index = in_cluster
                    .find_map(|row| table.text(row, 0))
                    .map(Into::into);
                found.environment = table.text(0, 3).map(Into::into);
            }
            Self::Frontiers => object.frontiers = frontiers(table)?.remove(id),
            Self::Timeline => {
                object.has_own_timeline = table.rows.iter().flatten().flatten().any(|of| of == id);
            }
            Self::Refresh => {
                if rows(2).any(|row| matches!(table.text(row, 0), Some("at" | "every"))) {
                    let period = rows(2)
                        .filter_map(|row| interval(table.text(row, 1)?))
                        .min();
                    found.refresh = period.map_or(Refresh::AtTimes, Refresh::Every);
                }
            }
        }
        Ok(())
    }
}

fn check_cluster(table: &Table, cluster: &str) -> Result<(), CatalogError> {
    let known = (0..table.rows.len()).filter_map(|row| table.text(row, 1));
    let known: BTreeSet<_> = known.collect();
    if known.contains(cluster) {
        return Ok(());
    }
    // Users cannot run anything in the system's own clusters.
    let usable: Vec<_> = known
        .into_iter()
        .filter(|name| !name.starts_with("mz_"))
        .collect();
    Err(CatalogError::NoCluster {
        name: cluster.into(),
        known: usable.join(", "),
    })
}

pub(super) fn column(table: &Table, row: usize) -> Option<(Column, String)> {
    let ty = table.text(row, 2)?;
    let column = Column {
        name: table.text(row, 0)?.into(),
        ty: column_type(ty, table.text(row, 3)?.parse().ok()?),
        nullable: table.text(row, 1)? == "t",
    };
    Some((column, ty.to_owned()))
}

/// Parses a refresh period, which the catalog prints in hours: a day is `24:00:00`.
fn interval(text: &str) -> Option<Duration> {
    let add = |sum: f64, part: &str| Some(sum * 60.0 + part.parse::<f64>().ok()?);
    Duration::try_from_secs_f64(text.split(':').try_fold(0.0, add)?).ok()
}
