//! Looks objects up by name, with a number of queries that does not depend on how many they are.

use std::collections::BTreeSet;
use std::time::Duration;

use super::name::{Candidate, ObjectName, SearchPath};
use super::{CatalogError, Object, Refresh, ResolvedObject, Table, column_type, frontiers};
use crate::statements::{self, literals};
use crate::types::Column;

/// The history window of an object without `RETAIN HISTORY`.
const DEFAULT_RETENTION: Duration = Duration::from_secs(1);

/// A name that moves to another object more often than this during a lookup is an error.
const MAX_RESTARTS: u32 = 5;

/// The outcome of a lookup for one name.
pub type LookUpResult = Result<ResolvedObject, CatalogError>;

/// Looks up several objects together. Alternate [`Self::query`] and [`Self::handle`] until the
/// latter returns the results. One name's error does not affect the others.
#[derive(Clone, Debug)]
pub struct BatchLookUp {
    names: Vec<ObjectName>,
    /// Whether plain views, which have no storage, are allowed.
    allows_views: bool,
    /// Read only when a name is ambiguous without it.
    search_path: Option<SearchPath>,
    results: Vec<LookUpResult>,
    step: Step,
    restarts: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Runs first and last, because the other responses are from different moments.
    Names,
    SearchPath,
    Details(usize),
}

/// A query about all objects of a batch.
#[derive(Clone, Copy, Debug)]
enum Detail {
    Columns,
    Shard,
    Retention,
    Index,
    Frontiers,
    Timeline,
    Refresh,
}

const DETAILS: [Detail; 7] = [
    Detail::Columns,
    Detail::Shard,
    Detail::Retention,
    Detail::Index,
    Detail::Frontiers,
    Detail::Timeline,
    Detail::Refresh,
];

impl BatchLookUp {
    /// Starts a lookup of at least one name.
    pub fn new(names: Vec<ObjectName>) -> Self {
        Self {
            names,
            allows_views: false,
            search_path: None,
            results: Vec::new(),
            step: Step::Names,
            restarts: 0,
        }
    }

    /// The query to run next.
    pub fn query(&self) -> String {
        match self.step {
            Step::Names => ObjectName::query(&self.names),
            Step::SearchPath => SearchPath::QUERY.into(),
            Step::Details(at) => DETAILS[at].query(&self.results.iter().filter_map(id).collect()),
        }
    }

    /// Takes the response to [`Self::query`]. After the last one, returns a result for each name.
    /// `cluster` is the cluster of the session.
    pub fn handle(&mut self, table: &Table, cluster: &str) -> Option<Vec<LookUpResult>> {
        self.step = match self.step {
            Step::Names => return self.handle_names(table),
            Step::SearchPath => {
                self.search_path = Some(SearchPath::parse(table));
                Step::Names
            }
            Step::Details(at) => {
                for result in &mut self.results {
                    if let Ok(found) = result
                        && let Err(error) = DETAILS[at].apply(found, table, cluster)
                    {
                        *result = Err(error);
                    }
                }
                if at + 1 < DETAILS.len() {
                    Step::Details(at + 1)
                } else {
                    Step::Names
                }
            }
        };
        self.results_if_all_failed()
    }

    fn results_if_all_failed(&mut self) -> Option<Vec<LookUpResult>> {
        let all_failed = !self.results.is_empty() && self.results.iter().all(Result::is_err);
        all_failed.then(|| std::mem::take(&mut self.results))
    }

    fn handle_names(&mut self, table: &Table) -> Option<Vec<LookUpResult>> {
        let path = self.search_path.clone().unwrap_or_default();
        let resolve = |name: &ObjectName| self.accept(name.resolve(table, &path)?);
        let current: Vec<_> = self.names.iter().map(resolve).collect();
        let is_ambiguous = |result| matches!(result, &Err(CatalogError::Ambiguous { .. }));
        if self.search_path.is_none() && current.iter().any(is_ambiguous) {
            self.step = Step::SearchPath;
            return None;
        }
        let mut is_stable = !self.results.is_empty();
        for (result, current) in self.results.iter_mut().zip(&current) {
            let Ok(ResolvedObject { object, .. }) = result else {
                continue;
            };
            // An object that was dropped meanwhile has no columns.
            if id(current) != Some(&object.id) || object.columns.is_empty() {
                is_stable = false;
                *result = Err(CatalogError::Shape("mz_object_fully_qualified_names"));
            } else if object.shard.is_none() && !self.allows_views {
                *result = Err(CatalogError::NoStorage(object.name()));
            }
        }
        if is_stable || self.restarts > MAX_RESTARTS {
            return Some(std::mem::take(&mut self.results));
        }
        self.restarts += 1;
        self.results = current;
        self.step = Step::Details(0);
        self.results_if_all_failed()
    }

    /// Refuses items that cannot be subscribed to.
    fn accept(&self, item: Candidate) -> LookUpResult {
        let refusal = match item.kind.as_str() {
            "table" | "source" | "materialized-view" => None,
            "view" if self.allows_views => None,
            "view" => Some(("plain view", "create a materialized view of it")),
            "index" => Some(("index", "name the object that the index is on")),
            other => Some((other, "use one of those")),
        };
        if let Some((kind, remedy)) = refusal {
            return Err(CatalogError::NotDurable {
                name: item.full_name.join("."),
                kind: kind.into(),
                remedy: remedy.into(),
            });
        }
        let object = Object {
            id: item.id,
            full_name: item.full_name,
            shard: None,
            retention: DEFAULT_RETENTION,
            index: None,
            frontiers: None,
            has_own_timeline: false,
            columns: Vec::new(),
        };
        let kind = item.kind.replace('-', " ").to_uppercase();
        Ok(ResolvedObject::new(object, kind))
    }
}

fn id(result: &LookUpResult) -> Option<&str> {
    Some(&result.as_ref().ok()?.object.id)
}

impl Detail {
    fn query(self, ids: &BTreeSet<&str>) -> String {
        let list = literals(ids.iter().copied());
        match self {
            Self::Columns => format!(
                "SELECT name, nullable, type, type_mod, id FROM mz_catalog.mz_columns \
                 WHERE id IN ({list}) ORDER BY position"
            ),
            // A replacement leaves several global ids on one shard.
            Self::Shard => format!(
                "SELECT DISTINCT s.shard_id, g.id FROM mz_internal.mz_object_global_ids g \
                 JOIN mz_internal.mz_storage_shards s ON s.object_id = g.global_id \
                 WHERE g.id IN ({list}) ORDER BY s.shard_id"
            ),
            Self::Retention => format!(
                "SELECT strategy, value, id FROM mz_internal.mz_history_retention_strategies \
                 WHERE id IN ({list})"
            ),
            // This also lists clusters without an index, to see whether the session's exists. So
            // it always has a row, which carries the environment too.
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

    fn apply(
        self,
        found: &mut ResolvedObject,
        table: &Table,
        cluster: &str,
    ) -> Result<(), CatalogError> {
        let object = &mut found.object;
        let id = object.id.as_str();
        // The rows that are not about another object.
        let rows = |id_column| {
            let all = 0..table.rows.len();
            all.filter(move |row| table.text(*row, id_column).is_none_or(|of| of == id))
        };
        match self {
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

fn column(table: &Table, row: usize) -> Option<(Column, String)> {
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

/// A [`BatchLookUp`] of one object.
#[derive(Clone, Debug)]
pub struct LookUp {
    batch: BatchLookUp,
    kind: String,
}

impl LookUp {
    /// Starts looking up `name`: `object`, `schema.object` or `database.schema.object`.
    ///
    /// # Errors
    /// [`CatalogError::BadName`].
    pub fn new(name: &str) -> Result<Self, CatalogError> {
        Ok(Self {
            batch: BatchLookUp::new(vec![ObjectName::parse(name)?]),
            kind: String::new(),
        })
    }

    /// The same for a subscription that is never resumed, which may also read a plain view.
    ///
    /// # Errors
    /// [`CatalogError::BadName`].
    pub fn live(name: &str) -> Result<Self, CatalogError> {
        let mut look_up = Self::new(name)?;
        look_up.batch.allows_views = true;
        Ok(look_up)
    }

    /// The query to run next.
    pub fn query(&self) -> String {
        self.batch.query()
    }

    /// Takes the response to [`Self::query`], and returns the object after the last one. `cluster`
    /// is the cluster of the session.
    ///
    /// # Errors
    /// When the object cannot be subscribed to.
    pub fn answer(&mut self, table: &Table, cluster: &str) -> Result<Option<Object>, CatalogError> {
        let results = self.batch.handle(table, cluster);
        if let Some(Ok(found)) = self.batch.results.first() {
            self.kind.clone_from(&found.kind);
        }
        let found = results.and_then(|mut results| results.pop()).transpose()?;
        Ok(found.map(|found| found.object))
    }

    /// The object's kind as SQL writes it, once known.
    pub fn sql_kind(&self) -> String {
        self.kind.clone()
    }
}
