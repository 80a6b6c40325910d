//! An object with its refresh schedule and the keys that Materialize has proved unique.

use std::sync::Arc;
use std::time::Duration;

use super::{CatalogError, Object, ObjectName, Routing, SINGLETON_KEY, Table, ViewSetting};
use crate::declared::DeclaredColumns;
use crate::types::{CLOSED, Envelope, Frontier, View};

/// The history retention of an object without `RETAIN HISTORY`. The same retention is assumed for
/// plain views and queries, because an index on any input can shorten their history at any time.
const DEFAULT_RETENTION: Duration = Duration::from_secs(1);

/// The outcome of a lookup for one name.
pub type LookUpResult = Result<ResolvedObject, CatalogError>;

/// The refresh schedule of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refresh {
    /// The object changes whenever its inputs do.
    OnCommit,
    /// The object has `REFRESH EVERY`. Carries the shortest of its periods.
    Every(Duration),
    /// The object has only `REFRESH AT` times.
    AtTimes,
}

/// The complete result of looking up one object in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResolvedObject {
    /// The catalog entry.
    pub object: Object,
    /// The object's kind as SQL spells it, such as `MATERIALIZED VIEW`.
    pub kind: String,
    /// The object's refresh schedule.
    pub refresh: Refresh,
    /// The id of the Materialize environment in which the object was found.
    pub environment: Option<String>,
    /// The [release](crate::spelling::release) of the server that answered the lookup.
    pub release: Option<u32>,
    /// The unique keys that Materialize's optimizer has proved, each as column positions.
    keys: Vec<Vec<usize>>,
    /// The objects that a query refers to directly. Empty unless this object is a query.
    pub(super) named_inputs: Vec<Object>,
    /// The catalog ids of the stored objects that a plain view or a query reads.
    pub(super) stored_inputs: Vec<String>,
    /// The columns that the sink reads, if it declares them.
    declaration: Option<Arc<DeclaredColumns>>,
    /// Whether the sink accepts the constant key.
    pub(super) takes_constant_key: bool,
    /// The sink's settings that add columns to the key.
    pub(super) routing: Arc<Routing>,
    /// The setting that makes the target keep the history of a view.
    pub(super) histories: Arc<ViewSetting>,
}

impl ResolvedObject {
    /// Wraps `object`, assuming that it is refreshed on commit and has no proved key.
    pub fn new(object: Object, kind: String) -> Self {
        Self {
            object,
            kind,
            refresh: Refresh::OnCommit,
            environment: None,
            release: None,
            keys: Vec::new(),
            named_inputs: Vec::new(),
            stored_inputs: Vec::new(),
            declaration: None,
            takes_constant_key: false,
            routing: Arc::default(),
            histories: Arc::default(),
        }
    }

    /// Returns whether the object's frontiers advance with the wall clock, so that they can be
    /// predicted from an earlier lookup.
    pub fn follows_clock(&self) -> bool {
        let write = self.object.frontiers.map(|frontiers| frontiers.write);
        write.is_some_and(|write| write != 0 && write != CLOSED)
            && !self.is_scheduled()
            && !self.object.has_own_timeline
    }

    /// Returns whether a new connection has the same Materialize environment and release as the
    /// connection that looked this object up. The same address can lead to a different environment,
    /// where the same catalog ids refer to other objects.
    pub fn is_from_server(&self, environment: &Table, release: Option<u32>) -> bool {
        self.environment.is_some()
            && self.environment.as_deref() == environment.text(0, 0)
            && self.release == release
    }

    /// Creates an object whose details have yet to be looked up.
    pub fn named_only(id: String, full_name: [String; 3], kind: String) -> Self {
        let object = Object {
            id,
            full_name,
            shard: None,
            retention: DEFAULT_RETENTION,
            index: None,
            frontiers: None,
            has_own_timeline: false,
            columns: Vec::new(),
        };
        Self::new(object, kind)
    }

    /// Makes [`Self::view`] follow what the sink that reads `name` declares about its key and columns.
    pub(super) fn adapt_to(&mut self, name: &ObjectName) {
        self.takes_constant_key = name.takes_constant_key;
        self.routing.clone_from(&name.routing);
        self.histories.clone_from(&name.histories);
        let Some(declaration) = &name.declaration else {
            return;
        };
        // A sink's column declaration treats `character varying` as `text`, so record it as `text`
        // in the checkpoint too.
        for (_, sql) in &mut self.object.columns {
            if sql == "character varying" {
                "text".clone_into(sql);
            }
        }
        self.declaration = Some(declaration.clone());
    }

    /// Returns whether the object has a refresh schedule, which makes its frontier jump ahead of
    /// the clock to the next refresh.
    pub fn is_scheduled(&self) -> bool {
        self.refresh != Refresh::OnCommit
    }

    /// Returns whether the object has a refresh schedule and `committed` has reached its next
    /// refresh time. If so, the object's current contents equal its contents at `committed - 1`.
    pub fn awaits_refresh_at(&self, committed: Frontier) -> bool {
        self.is_scheduled() && self.object.frontiers.is_some_and(|f| f.write <= committed)
    }

    /// Returns the longest time for which a sink can be stopped and still be sure to resume. For an
    /// object with a refresh schedule this is less than its retention, because each refresh
    /// advances the retained window by a whole period at once.
    pub fn resumable_for(&self) -> Duration {
        match self.refresh {
            Refresh::OnCommit => self.object.retention,
            Refresh::Every(period) => self.object.retention.saturating_sub(period),
            Refresh::AtTimes => Duration::ZERO,
        }
    }

    /// Returns the `EXPLAIN` statement that reports the unique keys. Pass its response to
    /// [`Self::set_keys`].
    pub fn keys_query(&self) -> String {
        format!(
            "EXPLAIN OPTIMIZED PLAN WITH (keys, no fast path) AS VERBOSE TEXT FOR SELECT * FROM {}",
            self.object.sql_name()
        )
    }

    /// Reads the proved keys from an `EXPLAIN` plan. The plan's format is not a stable API, so an
    /// unrecognised plan yields no keys.
    pub fn set_keys(&mut self, plan: &Table) {
        let arity = self.object.columns.len();
        let keys = plan.text(0, 0).and_then(|plan| parse_keys(plan, arity));
        self.keys = keys.unwrap_or_default();
    }

    /// Returns whether Materialize has proved `columns`, or a subset of them, to be a unique key.
    pub fn proves(&self, columns: &[String]) -> bool {
        let is_included = |at: &usize| {
            columns
                .iter()
                .any(|name| self.object.column_position(name) == Some(*at))
        };
        self.keys.iter().any(|key| key.iter().all(is_included))
    }

    /// Returns whether Materialize has proved that the object has at most one row.
    pub fn has_at_most_one_row(&self) -> bool {
        self.keys.iter().any(Vec::is_empty)
    }

    /// Returns the key of a sink that is given none. For an object with at most one row, that is the
    /// constant key if the sink accepts it. Otherwise it is [`Self::proved_key`].
    pub fn inferred_key(&self) -> Option<Vec<String>> {
        if self.takes_constant_key && self.has_at_most_one_row() {
            return Some(vec![SINGLETON_KEY.into()]);
        }
        self.proved_key()
    }

    /// Returns the best of the keys that Materialize has proved unique, or `None` if there is none.
    /// Prefers keys without nullable columns, and then shorter keys.
    pub fn proved_key(&self) -> Option<Vec<String>> {
        let column = |at: &usize| &self.object.columns[*at].0;
        let mut keys = self.keys.clone();
        if self.has_at_most_one_row() {
            // Every column is a key of a single row.
            keys = (0..self.object.columns.len()).map(|at| vec![at]).collect();
        }
        let rank = |key: &Vec<usize>| (key.iter().any(|at| column(at).nullable), key.len());
        let best = keys.iter().min_by_key(|key| (rank(key), *key))?;
        Some(best.iter().map(|at| column(at).name.clone()).collect())
    }

    /// Builds the [`View`] that a sink sees: [`Self::whole_view`], with only the columns that the sink
    /// declares.
    ///
    /// # Errors
    /// Returns the same errors as [`Object::view`], or if the object lacks a column that the sink
    /// declares.
    pub fn view(
        &self,
        name: Option<&str>,
        key: &[String],
        envelope: Envelope,
    ) -> Result<View, CatalogError> {
        let view = self.whole_view(name, key, envelope)?;
        match &self.declaration {
            Some(declaration) => {
                declaration.project(&self.object.with_key_column(&view.key_names()), &view)
            }
            None => Ok(view),
        }
    }

    /// Builds a [`View`] with all columns. With the upsert envelope, an empty `key` defaults to
    /// [`Self::inferred_key`], and the sink's `mz:routing` can extend or replace the key.
    ///
    /// # Errors
    /// Returns the same errors as [`Object::view`].
    pub fn whole_view(
        &self,
        name: Option<&str>,
        key: &[String],
        envelope: Envelope,
    ) -> Result<View, CatalogError> {
        let name = name.unwrap_or(&self.object.full_name[2]);
        if envelope != Envelope::Upsert {
            return self.object.with_key_column(key).view(name, key, envelope);
        }
        let key = match self.routing.member_key(name, &self.object) {
            Some(member_key) => member_key,
            None if key.is_empty() => self.inferred_key().unwrap_or_default(),
            None => key.to_vec(),
        };
        let object = self.object.with_key_column(&key);
        let mut view = object.view(name, &key, envelope)?;
        self.routing.join(&mut view, &self.object);
        view.keeps_history = self.keeps_history(Some(name));
        Ok(view)
    }

    /// Returns whether the target keeps the history of the view with this configured `name`.
    pub fn keeps_history(&self, name: Option<&str>) -> bool {
        let name = name.unwrap_or(&self.object.full_name[2]);
        self.histories.of(name).is_some()
    }

    /// Returns the columns that choose the destination of the rows of the view named `view`.
    pub(crate) fn routed_by(&self, view: &str) -> Vec<String> {
        self.routing.columns(view, &self.object)
    }
}

/// Parses the unique keys from the annotation on the root node of an `EXPLAIN` plan, such as `// {
/// arity: 3, keys: "([0], [1, 2])" }`.
fn parse_keys(plan: &str, arity: usize) -> Option<Vec<Vec<usize>>> {
    let mut lines = plan.strip_prefix("Explained Query:\n")?.lines();
    let mut root = lines.next()?;
    // The plan of a view without an index can start with common subexpressions.
    if root == "  With" {
        root = lines.find(|line| !line.starts_with("   "))?;
        root = root.strip_prefix("  Return")?;
    }
    let (_, keys) = root.rsplit_once(&format!(" // {{ arity: {arity}, keys: \"(["))?;
    let parse_key = |key: &str| {
        let positions = key.split_terminator(", ");
        positions
            .map(|at| at.parse().ok().filter(|at| *at < arity))
            .collect()
    };
    keys.strip_suffix("])\" }")?
        .split("], [")
        .map(parse_key)
        .collect()
}
