//! One table or view: its identity, the source of its rows, and the times at which it can be read.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use crate::bench::{Bench, BenchFeed};
use crate::derived::Derivation;
use crate::error::SqlError;
use crate::faults::Faults;
use crate::feed::{Feed, LedgerFeed, Request};
use crate::hold::Holds;
use crate::ledger::Ledger;
use crate::recording::Recording;
use crate::recording_feed::RecordingFeed;
use crate::refresh::Refresh;
use crate::row::Row;
use crate::types::Column;
use crate::{lock, run_blocking};

/// The default retention of an object, in milliseconds.
pub const DEFAULT_RETENTION_MS: u64 = 1000;

/// `database.schema.name`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Name {
    pub(crate) database: String,
    pub(crate) schema: String,
    pub(crate) item: String,
}

impl Name {
    /// Makes a name from one to three parts. `database` and `schema` replace the missing ones.
    pub(crate) fn from_parts(parts: &[String], database: &str, schema: &str) -> Self {
        let mut from_the_end = parts.iter().rev().cloned();
        let item = from_the_end.next().unwrap_or_default();
        let schema = from_the_end.next().unwrap_or_else(|| schema.to_owned());
        let database = from_the_end.next().unwrap_or_else(|| database.to_owned());
        Self {
            database,
            schema,
            item,
        }
    }

    /// Parses a name of the library's API: parts separated by dots, without quotes.
    pub(crate) fn parse(text: &str) -> Self {
        let parts: Vec<String> = text.split('.').map(str::to_owned).collect();
        Self::from_parts(&parts, "materialize", "public")
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.database, self.schema, self.item)
    }
}

/// What kind of object it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A table.
    Table,
    /// A materialized view.
    MaterializedView,
    /// A view without storage. Every subscription computes it from its inputs.
    View,
}

impl Kind {
    /// The value in `mz_objects.type`.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::MaterializedView => "materialized-view",
            Self::View => "view",
        }
    }

    /// The keyword in SQL.
    pub(crate) fn keyword(self) -> &'static str {
        match self {
            Self::Table => "TABLE",
            Self::MaterializedView => "MATERIALIZED VIEW",
            Self::View => "VIEW",
        }
    }
}

/// The source of an object's rows.
#[derive(Clone)]
pub(crate) enum Content {
    Ledger(Arc<Mutex<Ledger>>),
    Recording(Arc<Recording>),
    Bench(Arc<Bench>),
}

/// The properties that a swap or a replacement changes. The object itself stays the same.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) id: u64,
    pub(crate) name: Name,
    /// The oldest is first. Each replacement adds one, and all have the same shard.
    pub(crate) global_ids: Vec<u64>,
}

/// A table or view.
pub(crate) struct Object {
    pub(crate) identity: Mutex<Identity>,
    pub(crate) kind: Kind,
    pub(crate) columns: Vec<Column>,
    pub(crate) content: Content,
    /// How a view is computed; `None` for objects that are written to.
    derivation: Mutex<Option<Arc<Derivation>>>,
    /// The view that this object will replace.
    pub(crate) replaces: Option<Arc<Object>>,
    pub(crate) refresh: Option<Refresh>,
    /// The key that a test has declared as proved.
    pub(crate) declared_key: Mutex<Option<Vec<usize>>>,
    /// Of a temporary view, as `mz_views` has it.
    pub(crate) definition: OnceLock<String>,
    pub(crate) created_at: u64,
    pub(crate) holds: Arc<Holds>,
    pub(crate) faults: Mutex<Faults>,
    retention_ms: AtomicU64,
    /// The read frontier. It never goes back, even if the retention changes.
    compacted: AtomicU64,
    dropped: OnceLock<()>,
}

/// The times at which an object can be read.
pub(crate) struct Frontiers {
    pub(crate) since: u64,
    /// `None` if it is complete.
    pub(crate) upper: Option<u64>,
}

/// The parts of a new object.
pub(crate) struct Parts {
    pub(crate) kind: Kind,
    pub(crate) columns: Vec<Column>,
    /// If this is `None`, the content comes from the derivation, or is empty.
    pub(crate) content: Option<Content>,
    pub(crate) derivation: Option<Derivation>,
    pub(crate) replaces: Option<Arc<Object>>,
    pub(crate) retention_ms: Option<u64>,
    pub(crate) refresh: Option<Refresh>,
}

impl Parts {
    /// An object that is written to.
    pub(crate) fn writable(kind: Kind, columns: Vec<Column>, retention_ms: Option<u64>) -> Self {
        Self {
            kind,
            columns,
            content: None,
            derivation: None,
            replaces: None,
            refresh: None,
            retention_ms,
        }
    }

    /// Adds the updates that the input has received since [`Derivation::scan`].
    pub(crate) fn catch_up(&self) {
        if let (Some(Content::Ledger(view)), Some(derivation)) = (&self.content, &self.derivation)
            && let Content::Ledger(input) = &derivation.input.content
        {
            lock(view).catch_up(&lock(input), |updates| derivation.apply(updates));
        }
    }

    fn take_content(&mut self, now: u64) -> Content {
        if let Some(content) = self.content.take() {
            return content;
        }
        let ledger = match &self.derivation {
            Some(derivation) => derivation.ledger(now, self.refresh),
            None => Ledger::new(now + 1),
        };
        Content::Ledger(Arc::new(Mutex::new(ledger)))
    }
}

impl Object {
    pub(crate) fn new(id: u64, name: Name, mut parts: Parts, created_at: u64) -> Self {
        let content = parts.take_content(created_at);
        // A view starts at the frontier of its input, which may be a tick behind the clock.
        let since = match &content {
            Content::Ledger(ledger) => created_at.min(lock(ledger).reached().saturating_sub(1)),
            _ => created_at,
        };
        Self {
            identity: Mutex::new(Identity {
                id,
                name,
                global_ids: vec![id],
            }),
            kind: parts.kind,
            columns: parts.columns,
            content,
            derivation: Mutex::new(parts.derivation.map(Arc::new)),
            replaces: parts.replaces,
            refresh: parts.refresh,
            declared_key: Mutex::default(),
            definition: OnceLock::new(),
            created_at,
            holds: Arc::default(),
            faults: Mutex::default(),
            retention_ms: AtomicU64::new(parts.retention_ms.unwrap_or(DEFAULT_RETENTION_MS)),
            compacted: AtomicU64::new(since),
            dropped: OnceLock::new(),
        }
    }

    pub(crate) fn identity(&self) -> Identity {
        lock(&self.identity).clone()
    }

    pub(crate) fn id(&self) -> u64 {
        lock(&self.identity).id
    }

    pub(crate) fn name(&self) -> Name {
        lock(&self.identity).name.clone()
    }

    pub(crate) fn is_named(&self, name: &Name) -> bool {
        lock(&self.identity).name == *name
    }

    /// The catalog id, `u<number>`.
    pub(crate) fn catalog_id(&self) -> String {
        format!("u{}", self.id())
    }

    /// The number in the name of its shard. A replacement uses the shard of the object that it
    /// replaces.
    pub(crate) fn shard(&self) -> u64 {
        match &self.replaces {
            Some(replaced) => replaced.shard(),
            None => lock(&self.identity).global_ids[0],
        }
    }

    pub(crate) fn move_to_schema(&self, schema: &str) {
        schema.clone_into(&mut lock(&self.identity).name.schema);
    }

    pub(crate) fn set_name(&self, name: Name) {
        lock(&self.identity).name = name;
    }

    /// Takes the id of a replacement.
    pub(crate) fn become_id(&self, id: u64) {
        let mut identity = lock(&self.identity);
        identity.id = id;
        identity.global_ids.push(id);
    }

    pub(crate) fn derivation(&self) -> Option<Arc<Derivation>> {
        lock(&self.derivation).clone()
    }

    /// The positions of the columns that are proved to be unique together.
    pub(crate) fn key(&self) -> Option<Vec<usize>> {
        lock(&self.declared_key)
            .clone()
            .or_else(|| self.derivation()?.key())
    }

    pub(crate) fn set_derivation(&self, derivation: Option<Arc<Derivation>>) {
        *lock(&self.derivation) = derivation;
    }

    /// Whether this is a view that reads `input`, directly or through other views.
    pub(crate) fn reads(&self, input: &Arc<Object>) -> bool {
        self.derivation()
            .is_some_and(|d| Arc::ptr_eq(&d.input, input) || d.input.reads(input))
    }

    pub(crate) fn is_replacement_for(&self, view: &Arc<Object>) -> bool {
        let replaced = self.replaces.as_ref();
        replaced.is_some_and(|replaced| Arc::ptr_eq(replaced, view))
    }

    pub(crate) fn retention_ms(&self) -> u64 {
        self.retention_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn set_retention_ms(&self, retention_ms: u64) {
        // This deletes history according to the old retention. It must not come back.
        self.frontiers();
        self.retention_ms.store(retention_ms, Ordering::Relaxed);
    }

    /// Deletes the history before `since`.
    pub(crate) fn compact(&self, since: u64) {
        let compacted = match &self.content {
            Content::Recording(recording) => &recording.since,
            _ => &self.compacted,
        };
        compacted.fetch_max(since, Ordering::Relaxed);
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.dropped.get().is_some()
    }

    /// Returns the name of the dropped object: this one, or one that it reads.
    pub(crate) fn dropped_input(&self) -> Option<Name> {
        match self.derivation() {
            _ if self.is_dropped() => Some(self.name()),
            Some(derivation) => derivation.input.dropped_input(),
            None => None,
        }
    }

    pub(crate) fn set_dropped(&self) {
        // A second drop has no effect.
        let _ = self.dropped.set(());
    }

    pub(crate) fn frontiers(&self) -> Frontiers {
        match &self.content {
            Content::Ledger(ledger) => {
                let ledger = lock(ledger);
                if ledger.finished() {
                    return Frontiers {
                        since: 0,
                        upper: None,
                    };
                }
                let upper = ledger.upper();
                let latest = upper.min(ledger.reached()) - 1;
                drop(ledger);
                let held = self.compaction_limit(upper, self.retention_ms());
                let since = self.compacted.fetch_max(held, Ordering::Relaxed).max(held);
                Frontiers {
                    since: since.min(latest),
                    upper: Some(upper),
                }
            }
            // Retention does not apply to recordings.
            Content::Recording(recording) => Frontiers {
                since: recording.since.load(Ordering::Relaxed),
                upper: Some(recording.revealed()),
            },
            Content::Bench(bench) => Frontiers {
                since: bench.start,
                upper: Some(bench.upper()),
            },
        }
    }

    /// Returns how far history may be deleted, given the holds.
    pub(crate) fn compaction_limit(&self, upper: u64, retention_ms: u64) -> u64 {
        let mut wanted = upper.saturating_sub(retention_ms);
        let present = self.open_from();
        if (1..upper).contains(&present) {
            // The present stays readable while the frontier is at the next refresh.
            wanted = wanted.min(present.saturating_sub(DEFAULT_RETENTION_MS));
        }
        // A real server deletes history only in steps of whole seconds.
        (wanted / 1000 * 1000).min(self.holds.earliest().unwrap_or(u64::MAX))
    }

    /// The last closed time that is not in the future; `None` if the object is complete.
    pub(crate) fn latest(&self) -> Option<u64> {
        let upper = self.frontiers().upper?;
        Some(match &self.content {
            Content::Ledger(_) => upper.min(self.open_from()) - 1,
            Content::Recording(_) | Content::Bench(_) => upper - 1,
        })
    }

    /// Returns the first time at which this object can be written.
    pub(crate) fn open_from(&self) -> u64 {
        match &self.content {
            Content::Ledger(ledger) => lock(ledger).reached(),
            Content::Recording(_) | Content::Bench(_) => 0,
        }
    }

    /// The default AS OF of a subscription.
    pub(crate) fn default_as_of(&self, now: u64) -> u64 {
        match (&self.content, self.latest()) {
            (Content::Recording(_), _) => self.frontiers().since,
            (Content::Bench(bench), _) => bench.start,
            (_, Some(latest)) => latest,
            (_, None) => now,
        }
    }

    pub(crate) fn subscribe(&self, request: Request) -> Result<Box<dyn Feed>, SqlError> {
        Ok(match &self.content {
            Content::Ledger(ledger) => Box::new(LedgerFeed::new(ledger.clone(), request)),
            Content::Recording(_) if request.slice.is_some() => {
                return Err(SqlError::unsupported("a slice of a recording"));
            }
            Content::Recording(recording) => {
                Box::new(RecordingFeed::new(recording.clone(), request))
            }
            Content::Bench(bench) => Box::new(BenchFeed::new(bench.clone(), request)?),
        })
    }

    /// Calls `each` for every distinct row of the contents at `as_of`, with its multiplicity.
    pub(crate) fn for_each_row(&self, as_of: u64, mut each: impl FnMut(&Row, i64)) {
        match &self.content {
            Content::Ledger(ledger) => {
                let history = lock(ledger).clone();
                for (row, count) in run_blocking(|| history.contents(as_of)) {
                    each(&row, count);
                }
            }
            Content::Recording(recording) => recording.for_each_row(as_of, each),
            Content::Bench(bench) => bench.for_each_row(as_of, each),
        }
    }

    /// Returns the error for the contents at `as_of`, if the view could not compute one of its
    /// rows.
    pub(crate) fn evaluation_error(&self, as_of: u64) -> Option<SqlError> {
        match &self.content {
            Content::Ledger(ledger) => lock(ledger).error_at(as_of),
            Content::Recording(_) | Content::Bench(_) => None,
        }
    }
}
