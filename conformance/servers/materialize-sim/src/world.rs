//! The server's state: its objects, its clock, and data for tests.

mod inner;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::backend::{Backend, DEFAULT_MAX_CONNECTIONS};
use crate::buffered::Buffers;
use crate::error::SimError;
use crate::faults::{Failure, Logins};
use crate::features::Features;
use crate::ledger::Updates;
use crate::lock;
use crate::names::Names;
use crate::object::{Content, Name, Object, Parts};
use crate::privileges::Privileges;
use crate::row::Change;

/// The clock for timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeLimits {
    /// The real time, even if the simulated clock stands still.
    RealTime,
    /// The clock of [`Control::set_clock`]. The test advances it, so the result does not depend on
    /// the speed of the machine.
    SimulatedClock,
}

/// An index. It decides which times a subscription in its cluster can still read.
#[derive(Debug, Clone)]
pub(crate) struct Index {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) on: u64,
    pub(crate) cluster: String,
    pub(crate) created_at: u64,
}

/// The source of timestamps.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Clock {
    Wall,
    /// The clock stands still until it is set again.
    Held(u64),
}

/// A running SUBSCRIBE, as the catalog lists it.
#[derive(Debug, Clone)]
pub(crate) struct Subscription {
    pub(crate) session: String,
    pub(crate) cluster: String,
    pub(crate) created_at: u64,
    pub(crate) object: String,
}

/// Changes of tables. Each table occurs only once.
pub(crate) type Writes = Vec<(Arc<Object>, Vec<Change>)>;

/// The default `max_result_size` of a server, in bytes.
pub(crate) const DEFAULT_MAX_RESULT_SIZE: u64 = 1 << 30;

const DEFAULT_ENVIRONMENT_ID: &str = "local-az1-00000000-0000-0000-0000-000000000000-0";

pub(crate) struct Inner {
    pub(crate) clock: Clock,
    /// The result of `mz_environment_id()`.
    pub(crate) environment_id: String,
    pub(crate) objects: Vec<Arc<Object>>,
    /// The objects of subscriptions to queries, as long as these subscriptions run.
    pub(crate) queries: Vec<Weak<Object>>,
    pub(crate) indexes: Vec<Index>,
    pub(crate) clusters: Vec<String>,
    /// All schemas except `materialize.public`, as `(database, schema)`.
    pub(crate) schemas: Vec<(String, String)>,
    pub(crate) statements: Vec<String>,
    pub(crate) backends: HashMap<i32, Backend>,
    pub(crate) login_count: usize,
    pub(crate) max_connections: usize,
    pub(crate) features: Features,
    /// The clusters without a replica.
    pub(crate) paused_clusters: BTreeSet<String>,
    /// The variables of `ALTER ROLE .. SET`, by role.
    pub(crate) role_defaults: BTreeMap<String, BTreeMap<String, String>>,
    /// The number of further queries for which `mz_storage_shards` is empty.
    pub(crate) hidden_shard_queries: usize,
    /// Whether subscriptions to the catalog send nothing.
    pub(crate) stalls_names: bool,
    /// How long each query of the catalog waits before it runs.
    pub(crate) catalog_delay: Duration,
    pub(crate) subscriptions: BTreeMap<u64, Subscription>,
    pub(crate) names: Names,
    pub(crate) privileges: Privileges,
    /// The maximum size of all updates between two progress rows, in bytes.
    pub(crate) max_result_size: u64,
    /// The maximum size of the data that a client has not fetched yet, in bytes.
    pub(crate) max_buffered_bytes: u64,
    /// The size of the rows that all subscriptions have sent.
    pub(crate) sent_bytes: u64,
    /// How far behind the clock a SERIALIZABLE transaction reads, in milliseconds.
    pub(crate) serializable_lag: u64,
    pub(crate) logins: Logins,
    /// The password that clients must send; `None` if they need none.
    pub(crate) password: Option<String>,
    pub(crate) scram: Option<Arc<crate::scram::Scram>>,
    /// Sources with `ENVELOPE MATERIALIZE`, by catalog id.
    pub(crate) own_timelines: BTreeSet<u64>,
    pub(crate) source_statuses: BTreeMap<u64, crate::source_status::SourceStatus>,
    /// The error for all queries of the catalog.
    pub(crate) catalog_failure: Option<Failure>,
    pub(crate) statement_failure: Option<(String, Failure)>,
    /// Statements that contain this text wait before they run.
    pub(crate) held_statements: Option<String>,
    pub(crate) extra_size: u64,
    pub(crate) sent_row_bytes: u64,
    /// The error for the next change of rows, and whether that is committed anyway.
    pub(crate) write_failure: Option<(Failure, bool)>,
    /// Whether the errors of a SELECT have their own SQLSTATEs.
    pub(crate) specific_sqlstates: bool,
    pub(crate) printer: crate::print::Printer,
    /// The next connection is cut after this many bytes.
    pub(crate) cut_next_after: Option<u64>,
    next_id: u64,
    next_subscription: u64,
}

/// The state that all sessions share.
pub(crate) struct World {
    inner: Mutex<Inner>,
    /// Serializes statements that read and then write, as the recording `checkpoint_table` shows.
    pub(crate) write_lock: Mutex<()>,
    pub(crate) buffers: Arc<Buffers>,
    time_limits: TimeLimits,
    /// See [`Options::stock`](crate::Options::stock).
    pub(crate) stock: bool,
    /// Increased when a frontier has advanced, an object was dropped, or the clock was set.
    pub(crate) changed: watch::Sender<u64>,
    /// Increased when every connection must close.
    pub(crate) killed: watch::Sender<u64>,
    /// While true no session sends anything.
    pub(crate) stalled: watch::Sender<bool>,
    /// The error that every session must send before it ends.
    pub(crate) ended: watch::Sender<Option<Failure>>,
}

/// The time limit of an operation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Deadline {
    Real(Instant),
    /// A time of the simulated clock, in milliseconds.
    Clock(u64),
    /// Whichever of the two comes first.
    Earliest(Instant, u64),
}

impl World {
    pub(crate) fn new(time_limits: TimeLimits, first_id: u64, stock: bool) -> Self {
        Self {
            write_lock: Mutex::default(),
            buffers: Arc::default(),
            inner: Mutex::new(Inner {
                clock: Clock::Wall,
                environment_id: DEFAULT_ENVIRONMENT_ID.to_owned(),
                objects: Vec::new(),
                queries: Vec::new(),
                indexes: Vec::new(),
                clusters: vec!["quickstart".to_owned()],
                schemas: vec![("materialize".to_owned(), "public".to_owned())],
                statements: Vec::new(),
                backends: HashMap::new(),
                login_count: 0,
                max_connections: DEFAULT_MAX_CONNECTIONS,
                features: Features::new(!stock),
                paused_clusters: BTreeSet::new(),
                role_defaults: BTreeMap::new(),
                hidden_shard_queries: 0,
                stalls_names: false,
                catalog_delay: Duration::ZERO,
                subscriptions: BTreeMap::new(),
                names: Names::new(),
                privileges: Privileges::default(),
                max_result_size: DEFAULT_MAX_RESULT_SIZE,
                max_buffered_bytes: u64::MAX,
                sent_bytes: 0,
                serializable_lag: 0,
                logins: Logins::Accepted,
                password: None,
                scram: None,
                own_timelines: BTreeSet::new(),
                source_statuses: BTreeMap::new(),
                catalog_failure: None,
                statement_failure: None,
                held_statements: None,
                extra_size: 0,
                sent_row_bytes: 0,
                write_failure: None,
                specific_sqlstates: false,
                printer: Default::default(),
                cut_next_after: None,
                next_id: first_id,
                next_subscription: 1,
            }),
            time_limits,
            stock,
            changed: watch::Sender::new(0),
            killed: watch::Sender::new(0),
            stalled: watch::Sender::new(false),
            ended: watch::Sender::new(None),
        }
    }

    pub(crate) fn inner(&self) -> std::sync::MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    pub(crate) fn notify(&self) {
        self.changed.send_modify(|version| *version += 1);
    }

    /// Reports new, dropped or renamed objects. It takes the lock of the change, so that concurrent
    /// changes get separate timestamps.
    pub(crate) fn catalog_changed(&self, inner: &mut Inner) {
        inner.publish_names();
        self.notify();
    }

    /// Advances every frontier to the clock.
    pub(crate) fn tick(&self) {
        let inner = self.inner();
        let now = inner.now();
        for object in inner.all() {
            if let Content::Ledger(ledger) = &object.content {
                lock(ledger).advance(now);
                // This also advances compaction, even if nobody asks for the frontiers.
                object.frontiers();
            }
        }
        drop(inner);
        self.notify();
    }

    pub(crate) fn pause_cluster(&self, cluster: &str, paused: bool) {
        if paused {
            self.inner().paused_clusters.insert(cluster.to_owned());
        } else {
            self.inner().paused_clusters.remove(cluster);
        }
        self.notify();
    }

    pub(crate) fn deadline(&self, after: Duration) -> Deadline {
        match self.time_limits {
            TimeLimits::RealTime => Deadline::Real(Instant::now() + after),
            TimeLimits::SimulatedClock => {
                let ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
                Deadline::Clock(self.inner().now().saturating_add(ms))
            }
        }
    }

    /// Waits for the deadline. Waits forever if there is none.
    pub(crate) async fn reached(&self, deadline: Option<Deadline>) {
        match deadline {
            None => std::future::pending().await,
            Some(Deadline::Real(at)) => tokio::time::sleep_until(at).await,
            Some(Deadline::Clock(at)) => self.clock_reached(at).await,
            Some(Deadline::Earliest(real, clock)) => {
                let _ = tokio::time::timeout_at(real, self.clock_reached(clock)).await;
            }
        }
    }

    async fn clock_reached(&self, at: u64) {
        let mut changed = self.changed.subscribe();
        // `wait_for` would take the lock of `inner` inside that of the channel, which is the
        // reverse of the order in `catalog_changed`.
        while self.inner().now() < at {
            // The sender cannot be dropped, because it is in this world.
            let _ = changed.changed().await;
        }
    }

    /// Writes to a table at the next timestamp, and returns it.
    pub(crate) fn write(
        &self,
        object: &Arc<Object>,
        changes: Vec<Change>,
    ) -> Result<u64, SimError> {
        self.write_all(vec![(object.clone(), changes)])
    }

    /// Writes to several tables at the same timestamp. Each of them gets one new frontier.
    pub(crate) fn write_all(&self, writes: Writes) -> Result<u64, SimError> {
        for (object, changes) in &writes {
            writable(object, changes)?;
        }
        let inner = self.inner();
        let open = writes.iter().map(|(object, _)| inner.next_time(object));
        let time = open.max().unwrap_or_else(|| inner.now());
        for (object, changes) in writes {
            let changes = changes
                .into_iter()
                .map(|(row, diff)| (Arc::new(row), diff))
                .collect();
            let errors = Vec::new();
            inner.append(&object, time, Updates { changes, errors });
        }
        drop(inner);
        self.notify();
        Ok(time)
    }

    /// Creates an object that is not in the catalog.
    pub(crate) fn list_query(&self, mut parts: Parts) -> Arc<Object> {
        // A real server accepts writes while it scans a query's input, so scan without the lock.
        parts.content = parts.content.or_else(|| parts.derivation.as_ref()?.scan());
        let mut inner = self.inner();
        parts.catch_up();
        let name = Name::parse("query");
        let object = Arc::new(Object::new(0, name, parts, inner.now()));
        inner.queries.retain(|query| query.strong_count() > 0);
        inner.queries.push(Arc::downgrade(&object));
        object
    }

    /// Adds an object. Its frontier starts at the current time.
    pub(crate) fn create(&self, name: Name, parts: Parts) -> Result<Arc<Object>, SimError> {
        let mut inner = self.inner();
        if inner.find(&name).is_some() {
            return Err(SimError::Exists(name.to_string()));
        }
        let now = inner.now();
        let id = inner.take_id();
        let object = Arc::new(Object::new(id, name, parts, now));
        inner.objects.push(object.clone());
        self.catalog_changed(&mut inner);
        Ok(object)
    }

    /// Adds an index. It has no history from before its creation.
    pub(crate) fn create_index(&self, object: &Object, name: Option<String>, cluster: String) {
        let mut inner = self.inner();
        let id = inner.take_id();
        let created_at = inner.now();
        inner.indexes.push(Index {
            id,
            name: name.unwrap_or_else(|| format!("{}_primary_idx", object.name().item)),
            on: object.id(),
            cluster,
            created_at,
        });
    }

    /// Removes objects at one timestamp. Running subscriptions to them fail.
    pub(crate) fn drop_objects(&self, objects: &[Arc<Object>]) {
        let mut inner = self.inner();
        for object in objects {
            let id = object.id();
            inner.objects.retain(|other| !Arc::ptr_eq(other, object));
            inner.indexes.retain(|index| index.on != id);
            object.set_dropped();
        }
        self.catalog_changed(&mut inner);
    }

    /// Exchanges the names of two schemas in one database. The objects in them keep their ids.
    pub(crate) fn swap_schemas(&self, database: &str, a: &str, b: &str) -> Result<(), String> {
        let mut inner = self.inner();
        let find = |inner: &Inner, schema: &str| {
            let pair = (database.to_owned(), schema.to_owned());
            let found = inner.schemas.iter().position(|known| *known == pair);
            found.ok_or_else(|| schema.to_owned())
        };
        let at_a = find(&inner, a)?;
        let at_b = find(&inner, b)?;
        b.clone_into(&mut inner.schemas[at_a].1);
        a.clone_into(&mut inner.schemas[at_b].1);
        for object in &inner.objects {
            let name = object.name();
            match &name.schema {
                _ if name.database != database => {}
                schema if schema == a => object.move_to_schema(b),
                schema if schema == b => object.move_to_schema(a),
                _ => {}
            }
        }
        self.catalog_changed(&mut inner);
        Ok(())
    }

    /// Replaces a view with `replacement`. Its shard and its streams continue, but its id and
    /// retention change. The difference of the contents is written at a single timestamp.
    pub(crate) fn apply_replacement(&self, view: &Arc<Object>, replacement: &Arc<Object>) {
        let (Content::Ledger(old), Content::Ledger(new)) = (&view.content, &replacement.content)
        else {
            // Only views with their own history can be replaced, or replace others.
            return;
        };
        let mut inner = self.inner();
        let time = inner.next_time(view);
        let mut difference = {
            let new = lock(new);
            Updates {
                changes: new.contents(u64::MAX),
                errors: new.errors(u64::MAX),
            }
        };
        {
            let old = lock(old);
            let removed = |(row, diff): (_, i64)| (row, -diff);
            let contents = old.contents(u64::MAX);
            difference.changes.extend(contents.into_iter().map(removed));
            let errors = old.errors(u64::MAX).into_iter();
            difference
                .errors
                .extend(errors.map(|(text, diff)| (text, -diff)));
        }
        difference.changes = crate::row::consolidate(&difference.changes);
        let was = view.id();
        view.become_id(replacement.id());
        view.set_derivation(replacement.derivation());
        view.set_retention_ms(replacement.retention_ms());
        for index in inner.indexes.iter_mut().filter(|index| index.on == was) {
            index.on = replacement.id();
        }
        inner
            .objects
            .retain(|object| !Arc::ptr_eq(object, replacement));
        inner.append(view, time, difference);
        self.catalog_changed(&mut inner);
    }
}

fn writable(object: &Object, changes: &[Change]) -> Result<(), SimError> {
    let is_writable = match &object.content {
        Content::Ledger(ledger) => object.derivation().is_none() && !lock(ledger).finished(),
        _ => false,
    };
    if !is_writable {
        return Err(SimError::NotWritable(object.name().to_string()));
    }
    let expected = object.columns.len();
    match changes.iter().find(|(row, _)| row.len() != expected) {
        Some((row, _)) => Err(SimError::Width {
            object: object.name().to_string(),
            expected,
            got: row.len(),
        }),
        None => Ok(()),
    }
}

/// The object ids and OIDs of a real server increase together.
pub(crate) fn oid_of(id: u64) -> u32 {
    20_228 + id as u32
}
