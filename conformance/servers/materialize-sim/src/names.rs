//! Subscriptions to `mz_object_fully_qualified_names`, which report the objects behind some names.
//!
//! They have their own frontier. It follows the clock, but also advances while the clock stands
//! still, by a millisecond for each change and each progress row. No object's frontier is affected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::backend::Activity;
use crate::control::Control;
use crate::cursor::{Cursor, Listed, Running};
use crate::datarow::RowBuffer;
use crate::envelope::Shape;
use crate::error::SqlError;
use crate::faults::Failure;
use crate::feed::{Feed, Pending, Step};
use crate::object::{Kind, Name, Object, Parts};
use crate::parser::parse;
use crate::row::{SharedChange, consolidate};
use crate::session::Session;
use crate::statement::{Statement, Target};
use crate::types::{Column, TEXT};
use crate::world::{Clock, Inner, Subscription, World};
use crate::{lexer, lock};

/// The cluster that runs queries of the catalog, whatever the session's cluster is.
pub(crate) const CATALOG_CLUSTER: &str = "mz_catalog_server";

const RELATION: &str = "mz_object_fully_qualified_names";

/// The real time between two progress rows, as in the recording `watch_names`.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The state of all names subscriptions.
pub(crate) struct Names {
    /// Has the columns and the faults of the relation. It is not in the catalog, and has no rows.
    pub(crate) relation: Arc<Object>,
    /// Shared, so that a new subscription never starts before the progress of an earlier one.
    upper: u64,
    /// By their number in `mz_subscriptions`.
    watches: BTreeMap<u64, Watch>,
    pub(crate) statements: Vec<String>,
}

impl Names {
    pub(crate) fn new() -> Self {
        let columns = ["id", "database_name", "schema_name", "name"]
            .map(|name| Column::exact(name, "text", TEXT, -1));
        let parts = Parts::writable(Kind::View, columns.into(), None);
        Self {
            relation: Arc::new(Object::new(0, Name::parse(RELATION), parts, 0)),
            upper: 0,
            watches: BTreeMap::new(),
            statements: Vec::new(),
        }
    }
}

/// One running subscription.
struct Watch {
    names: Vec<Name>,
    /// The ids of the objects whose columns are listed.
    tables: Vec<String>,
    shape: Shape,
    /// The sum of the changes so far.
    rows: Vec<SharedChange>,
    /// The last progress row.
    frontier: u64,
    progress_due: Instant,
    pending: Pending,
}

impl Watch {
    /// Returns the changes since the last call.
    fn changes(&mut self, objects: &[Arc<Object>]) -> Vec<SharedChange> {
        let rows = objects.iter().filter_map(|object| {
            let name = object.name();
            self.names.contains(&name).then(|| {
                let row = [object.catalog_id(), name.database, name.schema, name.item];
                (Arc::new(row.map(Some).into()), 1)
            })
        });
        let mut rows: Vec<SharedChange> = rows.collect();
        for table in objects
            .iter()
            .filter(|object| self.tables.contains(&object.catalog_id()))
        {
            for column in &table.columns {
                let row = [
                    table.catalog_id(),
                    String::new(),
                    String::new(),
                    column.name.clone(),
                ];
                rows.push((Arc::new(row.map(Some).into()), 1));
            }
        }
        let before = std::mem::replace(&mut self.rows, rows);
        let retracted: Vec<_> = before.into_iter().map(|(row, n)| (row, -n)).collect();
        consolidate(retracted.iter().chain(&self.rows))
    }

    /// Queues changes at `time`, and closes it.
    fn append(&mut self, time: u64, mut changes: Vec<SharedChange>) {
        let text = time.to_string();
        for row in self.shape.rows(&mut changes) {
            self.shape
                .data_row(&mut self.pending.bytes, text.as_bytes(), &row);
        }
        self.advance(time + 1);
    }

    fn advance(&mut self, frontier: u64) {
        if self.shape.progress {
            self.shape.progress_row(&mut self.pending.bytes, frontier);
        }
        self.frontier = frontier;
        self.progress_due = Instant::now() + PROGRESS_INTERVAL;
    }
}

impl Inner {
    /// Sends a change of the catalog to the names subscriptions, at one timestamp. The caller must
    /// notify the sessions.
    pub(crate) fn publish_names(&mut self) {
        if self.names.watches.is_empty() {
            return;
        }
        let time = self.take_names_time();
        for watch in self.names.watches.values_mut() {
            let changes = watch.changes(&self.objects);
            if !changes.is_empty() {
                watch.append(time, changes);
            }
        }
    }

    /// Returns a new timestamp. It is after every write so far, which may be ahead of the clock.
    fn take_names_time(&mut self) -> u64 {
        let open = self.objects.iter().map(|object| object.open_from());
        let time = open.fold(self.now().max(self.names.upper), u64::max);
        self.names.upper = time + 1;
        time
    }
}

struct NamesFeed {
    world: Arc<World>,
    number: u64,
}

impl Feed for NamesFeed {
    fn fill(&mut self, out: &mut RowBuffer) -> Result<Step, SqlError> {
        let mut inner = self.world.inner();
        let clock = inner.clock;
        let now = inner.now();
        let Names { upper, watches, .. } = &mut inner.names;
        let Some(watch) = watches.get_mut(&self.number) else {
            return Ok(Step::Ended);
        };
        // Progress does not follow the server's ticks, which tests make very short or very long.
        let is_clock_set = matches!(clock, Clock::Held(time) if time > watch.frontier);
        if is_clock_set || Instant::now() >= watch.progress_due {
            *upper = now.max(*upper).max(watch.frontier + 1);
            watch.advance(*upper);
        }
        Ok(if watch.pending.drain(out) {
            Step::Idle(Some(watch.progress_due))
        } else {
            Step::Full
        })
    }
}

impl Drop for NamesFeed {
    fn drop(&mut self) {
        self.world.inner().names.watches.remove(&self.number);
    }
}

impl Session {
    /// Starts a names subscription. It needs no privilege, and does not use the session's cluster.
    pub(crate) fn start_names(
        &self,
        cursor: &Cursor,
        names: &[Name],
        tables: &[String],
    ) -> Result<Running, SqlError> {
        if !matches!(
            self.variables.get("auto_route_catalog_queries"),
            "on" | "true"
        ) {
            let what = "a SUBSCRIBE to the catalog without auto_route_catalog_queries";
            return Err(SqlError::unsupported(what));
        }
        self.check_replica(CATALOG_CLUSTER)?;
        let poison = lock(&cursor.object.faults).poison.clone();
        let mut inner = self.world.inner();
        if let Some(failure) = poison.as_ref().or(inner.catalog_failure.as_ref()) {
            return Err(failure.error());
        }
        let as_of = inner.take_names_time();
        let mut watch = Watch {
            names: names.to_vec(),
            tables: tables.to_vec(),
            shape: cursor.shape.clone(),
            rows: Vec::new(),
            frontier: as_of,
            progress_due: Instant::now(),
            pending: Pending::default(),
        };
        watch.advance(as_of);
        let mut snapshot = watch.changes(&inner.objects);
        if !cursor.subscribe.snapshot {
            snapshot.clear();
        }
        watch.append(as_of, snapshot);
        let created_at = inner.now();
        let number = inner.list_subscription(Subscription {
            session: self.session_id.clone(),
            cluster: CATALOG_CLUSTER.to_owned(),
            created_at,
            // The simulator has no ids for the server's own relations.
            object: String::new(),
        });
        inner.names.watches.insert(number, watch);
        drop(inner);
        self.set_activity(Activity::Names);
        Ok(Running {
            feed: Box::new(NamesFeed {
                world: self.world.clone(),
                number,
            }),
            opened: false,
            generation: 0,
            _listed: Listed {
                world: self.world.clone(),
                number,
            },
        })
    }

    /// Whether a query belongs to a names subscription: it declares one, or the session has one.
    pub(crate) fn is_about_names(&self, sql: &str) -> bool {
        let subscribes = |tokens: &Vec<_>| match parse(tokens) {
            Ok(
                Statement::Declare { subscribe, .. }
                | Statement::Subscribe(subscribe)
                | Statement::Copy(subscribe),
            ) => matches!(subscribe.target, Target::Names(..)),
            _ => false,
        };
        self.cursors.values().any(Cursor::watches_names)
            || sql.contains(RELATION)
                && lexer::statements(sql).is_ok_and(|all| all.iter().any(subscribes))
    }
}

/// Subscriptions to `mz_object_fully_qualified_names`. The faults of objects, the limits of result
/// and buffer sizes, and [`Control::kill_subscriptions`] do not affect them. To silence them, pause
/// the cluster `mz_catalog_server`.
impl Control {
    /// Returns the number of running names subscriptions. One starts at its first FETCH.
    pub fn names_subscriptions(&self) -> usize {
        self.world.inner().names.watches.len()
    }

    /// Returns the SQL texts of names subscriptions, oldest first: each DECLARE, and what its
    /// session sent while the cursor existed. [`Control::statements`] has all others.
    pub fn names_statements(&self) -> Vec<String> {
        self.world.inner().names.statements.clone()
    }

    /// Makes every FETCH of running and new names subscriptions fail with this error. `None` ends
    /// this. Other subscriptions and queries of the catalog are not affected.
    pub fn fail_names_subscriptions(&self, failure: Option<Failure>) {
        let relation = self.world.inner().names.relation.clone();
        lock(&relation.faults).poison = failure;
        self.world.notify();
    }

    /// Closes only the connections of running names subscriptions.
    pub fn kill_names_subscriptions(&self) {
        self.kill(Activity::Names);
    }
}
