//! An object with its refresh schedule and the keys that Materialize has proved unique.

use std::sync::Arc;
use std::time::Duration;

use super::{CatalogError, Object, Table};
use crate::declared::Declaration;
use crate::types::{CLOSED, Envelope, Frontier, View};

/// The history window of an object without `RETAIN HISTORY`. Views and queries get it too, because an
/// index on any input can shorten theirs at any time.
const DEFAULT_RETENTION: Duration = Duration::from_secs(1);

/// The outcome of a lookup for one name.
pub type LookUpResult = Result<ResolvedObject, CatalogError>;

/// When an object's contents change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refresh {
    /// With its inputs.
    OnCommit,
    /// `REFRESH EVERY`, with the shortest period.
    Every(Duration),
    /// `REFRESH AT`.
    AtTimes,
}

/// Everything that is known about an object before it is read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResolvedObject {
    /// The catalog entry.
    pub object: Object,
    /// Its kind as SQL writes it.
    pub kind: String,
    /// When it changes.
    pub refresh: Refresh,
    /// The id of its Materialize environment. Internal.
    #[doc(hidden)]
    pub environment: Option<String>,
    /// The [release](crate::spelling::release) of that server. Internal.
    #[doc(hidden)]
    pub release: Option<u32>,
    /// Sets of column positions that are proved unique.
    keys: Vec<Vec<usize>>,
    /// The objects that a query names.
    pub(super) named_inputs: Vec<Object>,
    /// The catalog ids of the stored objects that a plain view or a query reads.
    pub(super) stored_inputs: Vec<String>,
    /// The columns that the sink reads, if it declares them.
    declaration: Option<Arc<Declaration>>,
}

impl ResolvedObject {
    /// An object that is refreshed on commit and has no proved key.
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
        }
    }

    /// Whether the object's frontiers advance with the clock, so that an earlier lookup predicts them. Internal.
    #[doc(hidden)]
    pub fn follows_clock(&self) -> bool {
        let write = self.object.frontiers.map(|frontiers| frontiers.write);
        write.is_some_and(|write| write != 0 && write != CLOSED)
            && !self.is_scheduled()
            && !self.object.has_own_timeline
    }

    /// Whether a new connection has reached the server of this lookup. An address can lead to another
    /// environment by now, in which the same ids mean other objects. Internal.
    #[doc(hidden)]
    pub fn is_from_server(&self, environment: &Table, release: Option<u32>) -> bool {
        self.environment.is_some()
            && self.environment.as_deref() == environment.text(0, 0)
            && self.release == release
    }

    /// An object whose details have yet to be looked up.
    pub(super) fn named_only(id: String, full_name: [String; 3], kind: String) -> Self {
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

    /// Restricts [`Self::view`] to the columns that a sink declares.
    pub(super) fn set_declaration(&mut self, declaration: Arc<Declaration>) {
        // A declaration does not distinguish these types, so neither may the checkpoint.
        for (_, sql) in &mut self.object.columns {
            if sql == "character varying" {
                "text".clone_into(sql);
            }
        }
        self.declaration = Some(declaration);
    }

    /// Whether its frontier jumps ahead of the clock, to the next refresh.
    pub fn is_scheduled(&self) -> bool {
        self.refresh != Refresh::OnCommit
    }

    /// Whether `committed` is the time of the next refresh, so that the current contents are also
    /// those at `committed - 1`.
    pub fn awaits_refresh_at(&self, committed: Frontier) -> bool {
        self.is_scheduled() && self.object.frontiers.is_some_and(|f| f.write <= committed)
    }

    /// How long a sink can always stop and still resume. Retention counts back from the frontier,
    /// which a refresh advances by a whole period at once.
    pub fn resumable_for(&self) -> Duration {
        match self.refresh {
            Refresh::OnCommit => self.object.retention,
            Refresh::Every(period) => self.object.retention.saturating_sub(period),
            Refresh::AtTimes => Duration::ZERO,
        }
    }

    /// The statement whose response goes to [`Self::set_keys`].
    pub fn keys_query(&self) -> String {
        format!(
            "EXPLAIN OPTIMIZED PLAN WITH (keys, no fast path) AS VERBOSE TEXT FOR SELECT * FROM {}",
            self.object.sql_name()
        )
    }

    /// Reads the proved keys from a plan. Its format is not a stable API, so anything unrecognised
    /// proves nothing.
    pub fn set_keys(&mut self, plan: &Table) {
        let arity = self.object.columns.len();
        let keys = plan.text(0, 0).and_then(|plan| parse_keys(plan, arity));
        self.keys = keys.unwrap_or_default();
    }

    /// Whether these columns contain a proved key.
    pub fn proves(&self, columns: &[String]) -> bool {
        let is_included = |at: &usize| {
            columns
                .iter()
                .any(|name| self.object.column_position(name) == Some(*at))
        };
        self.keys.iter().any(|key| key.iter().all(is_included))
    }

    /// The best proved key: one without nullable columns if possible, and then the shortest.
    pub fn proved_key(&self) -> Option<Vec<String>> {
        let column = |at: &usize| &self.object.columns[*at].0;
        let mut keys = self.keys.clone();
        if keys.iter().any(Vec::is_empty) {
            // There is at most one row, so every column is a key.
            keys = (0..self.object.columns.len()).map(|at| vec![at]).collect();
        }
        let rank = |key: &Vec<usize>| (key.iter().any(|at| column(at).nullable), key.len());
        let best = keys.iter().min_by_key(|key| (rank(key), *key))?;
        Some(best.iter().map(|at| column(at).name.clone()).collect())
    }

    /// The view that a sink sees. Without `key`, the upsert envelope uses the proved key.
    ///
    /// # Errors
    /// As [`Object::view`], or if the object lacks a column that the sink declares.
    pub fn view(
        &self,
        name: Option<&str>,
        key: &[String],
        envelope: Envelope,
    ) -> Result<View, CatalogError> {
        let name = name.unwrap_or(&self.object.full_name[2]);
        let infers = key.is_empty() && envelope == Envelope::Upsert;
        let inferred = self.proved_key().filter(|_| infers);
        let key = inferred.as_deref().unwrap_or(key);
        let view = self.object.view(name, key, envelope)?;
        match &self.declaration {
            Some(declaration) => declaration.project(&self.object, &view),
            None => Ok(view),
        }
    }
}

/// Reads `// { arity: 3, keys: "([0], [1, 2])" }` from the root of a plan.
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
