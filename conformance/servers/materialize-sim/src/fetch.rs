//! DECLARE, FETCH and SUBSCRIBE. This module decides when rows are sent and when a FETCH ends.

use std::sync::Arc;
use std::time::Duration;

use pgwire::messages::response::TransactionStatus;
use tokio::time::Instant;

use crate::backend::Activity;
use crate::cursor::{Cursor, Listed, Running};
use crate::datarow::{self, RowBuffer};
use crate::envelope::Shape;
use crate::error::{SqlError, quoted};
use crate::faults::Failure;
use crate::feed::{Request, Step};
use crate::lock;
use crate::names::CATALOG_CLUSTER;
use crate::object::{Name, Object};
use crate::privileges::Target as Privilege;
use crate::session::{Session, ended, no_cursor};
use crate::statement::{Relation, Subscribe, Target, ViewQuery};
use crate::timestamp::{is_timeless, no_valid_timestamp};
use crate::transaction::read_only;
use crate::wire::Stop;
use crate::world::{Deadline, Subscription};

/// The longest allowed timeout of a FETCH.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// When to stop sending rows.
#[derive(Clone, Copy)]
enum Until {
    /// After some rows were sent, and no more are available.
    Drained,
    /// At this time.
    Deadline(Deadline),
    /// At the end of the stream.
    End,
}

impl Session {
    pub(crate) fn declare(&mut self, name: String, subscribe: Subscribe) -> Result<(), Stop> {
        if self.transaction == TransactionStatus::Idle {
            let text = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(SqlError::new("25P01", text).into());
        }
        if self.cursors.contains_key(&name) {
            return Err(
                SqlError::new("42P03", format!("cursor {} already exists", quoted(&name))).into(),
            );
        }
        let cursor = self.plan(subscribe)?;
        self.cursors.insert(name, cursor);
        self.wire.complete("DECLARE CURSOR");
        Ok(())
    }

    /// Resolves only names, like a server at DECLARE.
    fn plan(&self, subscribe: Subscribe) -> Result<Cursor, SqlError> {
        let object = match &subscribe.target {
            Target::Relation(relation) => self.relation(relation)?,
            Target::Query(query) => self.object_of(query.clone())?,
            Target::Names(..) => self.world.inner().names.relation.clone(),
        };
        let mut columns = object.columns.clone();
        let mut slice = subscribe
            .slice
            .as_ref()
            .map(|slice| slice.resolve(&mut columns))
            .transpose()?;
        let mut shape = Shape::new(subscribe.progress, subscribe.key.as_deref(), &columns)?;
        shape.printer = self.world.inner().printer;
        if let Some(slice) = &mut slice {
            slice.format.printer = shape.printer;
        }
        let columns = shape.columns(&columns);
        let cluster = match subscribe.target {
            Target::Names(..) => CATALOG_CLUSTER,
            _ => self.variables.get("cluster"),
        };
        let cluster = cluster.to_owned();
        Ok(Cursor {
            subscribe,
            object,
            slice,
            shape,
            columns,
            cluster,
            is_copied: false,
            running: None,
        })
    }

    pub(crate) fn relation(&self, relation: &Relation) -> Result<Arc<Object>, SqlError> {
        match relation {
            Relation::Name(parts) => self.resolve(parts),
            Relation::Query(query) => self.object_of((**query).clone()),
            Relation::Id(id) => {
                let found = self.world.inner().find_id(id).cloned();
                found.ok_or_else(|| Failure::invalid_id(id).error())
            }
        }
    }

    /// Returns the first object with this name on the search path.
    pub(crate) fn resolve(&self, parts: &[String]) -> Result<Arc<Object>, SqlError> {
        let database = self.variables.get("database");
        let inner = self.world.inner();
        let found = self.variables.search_path().find_map(|schema| {
            inner
                .find(&Name::from_parts(parts, database, schema))
                .cloned()
        });
        found.ok_or_else(|| SqlError::unknown_item(&parts.join(".")))
    }

    pub(crate) fn full_name(&self, parts: &[String]) -> Name {
        Name::from_parts(
            parts,
            self.variables.get("database"),
            self.variables.schema(),
        )
    }

    pub(crate) async fn fetch(
        &mut self,
        name: String,
        count: Option<u64>,
        timeout: Option<Duration>,
    ) -> Result<(), Stop> {
        let mut cursor = self.cursors.remove(&name).ok_or_else(|| no_cursor(&name))?;
        self.wire.describe(&cursor.columns);
        let until = match timeout {
            None => Until::Drained,
            Some(timeout) if timeout > LONGEST_TIMEOUT => {
                let text = format!("timeout out of range: {}s", timeout.as_secs());
                return Err(SqlError::new("XX000", text).into());
            }
            Some(timeout) => Until::Deadline(match self.world.deadline(timeout) {
                // A client must learn of new names even if the test never advances the clock.
                Deadline::Clock(at) if cursor.watches_names() => {
                    Deadline::Earliest(Instant::now() + timeout, at)
                }
                deadline => deadline,
            }),
        };
        let sent = self
            .send(&mut cursor, count.unwrap_or(u64::MAX), until)
            .await?;
        self.cursors.insert(name, cursor);
        self.wire.complete(format!("FETCH {sent}"));
        Ok(())
    }

    /// Runs a SUBSCRIBE without a cursor. It sends rows until the stream ends.
    pub(crate) async fn stream(&mut self, subscribe: Subscribe) -> Result<(), Stop> {
        let mut cursor = self.plan(subscribe)?;
        self.wire.describe(&cursor.columns);
        cursor.running = Some(self.start(&cursor)?);
        self.wire.notice(
            "01000",
            "streaming SUBSCRIBE rows directly requires a client that does not buffer output",
        );
        let sent = self.send(&mut cursor, u64::MAX, Until::End).await?;
        self.wire.complete(format!("SELECT {sent}"));
        Ok(())
    }

    /// The same, but the rows are sent as lines of text.
    pub(crate) async fn copy(&mut self, subscribe: Subscribe) -> Result<(), Stop> {
        let mut cursor = self.plan(subscribe)?;
        cursor.is_copied = true;
        cursor.running = Some(self.start(&cursor)?);
        self.wire.begin_copy(cursor.columns.len());
        let sent = self.send(&mut cursor, u64::MAX, Until::End).await?;
        self.wire.end_copy();
        self.wire.complete(format!("COPY {sent}"));
        Ok(())
    }

    /// Chooses AS OF, checks it, and starts the dataflow.
    fn start(&mut self, cursor: &Cursor) -> Result<Running, SqlError> {
        if self.read_at.is_some() {
            return Err(read_only());
        }
        self.may_read()?;
        if let Target::Names(names, tables) = &cursor.subscribe.target {
            return self.start_names(cursor, names, tables);
        }
        let Cursor {
            subscribe,
            object,
            shape,
            cluster,
            ..
        } = cursor;
        // The server resolves the statement again.
        if let Target::Relation(from) | Target::Query(ViewQuery::Object { from, .. }) =
            &subscribe.target
        {
            self.relation(from)?;
        }
        if let Some(failure) = lock(&object.faults).fail_next.take() {
            return Err(failure.error());
        }
        // A query is not in the catalog: it has the privileges and the history of its input.
        let query = if object.id() == 0 {
            object.derivation()
        } else {
            None
        };
        let input = query.as_ref().map_or(object, |query| &query.input);
        self.check_privileges(input, cluster)?;
        self.check_replica(cluster)?;
        let now = self.world.inner().now();
        let as_of = if is_timeless(object) {
            u64::MAX
        } else {
            subscribe.as_of.unwrap_or_else(|| object.default_as_of(now))
        };
        no_valid_timestamp(&self.world, input, cluster, as_of)?;
        if let Some(up_to) = subscribe.up_to.filter(|up_to| *up_to < as_of) {
            return Err(SqlError::new(
                "22000",
                format!(
                    "subscription lower bound (`AS OF`) is greater than its upper bound (`UP TO`): {as_of} > {up_to}"
                ),
            ));
        }
        let described = shape.order.len();
        let sent = shape.oids.len();
        if described != sent {
            // The key contains a column twice. The real server also notices this only now, with the
            // same unclear error.
            let meta = shape.meta_columns();
            let text = format!(
                "internal error: internal error: row descriptor has {} columns but row has {} columns",
                described + meta,
                sent + meta,
            );
            return Err(SqlError::new("XX000", text));
        }
        let max_batch_bytes = self.world.inner().max_result_size;
        let feed = object.subscribe(Request {
            shape: shape.clone(),
            slice: cursor.slice.clone(),
            as_of,
            // The snapshot has the timestamp AS OF, so UP TO may exclude it.
            snapshot: subscribe.snapshot && subscribe.up_to.is_none_or(|up_to| as_of < up_to),
            up_to: subscribe.up_to,
            final_progress: !self.world.stock,
            max_batch_bytes,
            lossy_float_digits: self.variables.lossy_float_digits(),
            buffers: self.world.buffers.clone(),
        })?;
        let number = self.world.inner().list_subscription(Subscription {
            session: self.session_id.clone(),
            cluster: cluster.clone(),
            created_at: now,
            object: object.catalog_id(),
        });
        self.set_activity(Activity::Subscription);
        let mut faults = lock(&object.faults);
        if let Some(bytes) = faults.cut_next_after.take() {
            self.wire.cut_after(bytes);
        }
        Ok(Running {
            feed,
            opened: false,
            generation: faults.generation,
            _listed: Listed {
                world: self.world.clone(),
                number,
            },
        })
    }

    pub(crate) fn check_replica(&self, cluster: &str) -> Result<(), SqlError> {
        if self.world.inner().paused_clusters.contains(cluster) {
            return Err(Failure::no_replica(cluster).error());
        }
        Ok(())
    }

    pub(crate) fn check_privileges(&self, object: &Object, cluster: &str) -> Result<(), SqlError> {
        if let Some(query) = object.derivation()
            && object.id() == 0
        {
            return self.check_privileges(&query.input, cluster);
        }
        let name = object.name();
        let schema = format!("{}.{}", name.database, name.schema);
        let privileges = &self.world.inner().privileges;
        for target in [
            Privilege::Cluster(cluster.to_owned()),
            Privilege::Schema(schema),
            Privilege::Relation(name.to_string()),
        ] {
            privileges.check(&self.user, target)?;
        }
        Ok(())
    }

    /// Checks whether the input of a running subscription was dropped, or a test has injected a
    /// failure.
    fn terminated(&self, cursor: &Cursor) -> Result<(), SqlError> {
        if cursor.watches_names() {
            // Neither the relation nor its cluster can be dropped.
            return Ok(());
        }
        let lost = if let Some(name) = cursor.object.dropped_input() {
            format!("relation {}", quoted(&name.to_string()))
        } else if !self.world.inner().clusters.contains(&cursor.cluster) {
            format!("cluster {}", quoted(&cursor.cluster))
        } else {
            let faults = lock(&cursor.object.faults);
            return match (&faults.failure, &cursor.running) {
                (Some(failure), Some(running)) if running.generation < faults.generation => {
                    Err(failure.error())
                }
                _ => Ok(()),
            };
        };
        let text = format!("subscribe has been terminated because underlying {lost} was dropped");
        Err(SqlError::new("XX000", text))
    }

    /// Returns an error if the client has left too much data unread.
    fn keeps_up(&self, cursor: &Cursor) -> Result<(), SqlError> {
        let limit = self.world.inner().max_buffered_bytes;
        match &cursor.running {
            Some(running) if limit < u64::MAX && running.feed.waiting_bytes() > limit => {
                Err(Failure::fell_behind().error())
            }
            _ => Ok(()),
        }
    }

    /// Sends rows as they become available. Returns the number of sent rows.
    async fn send(&mut self, cursor: &mut Cursor, limit: u64, until: Until) -> Result<u64, Stop> {
        self.keeps_up(cursor)?;
        if cursor.running.is_none() {
            cursor.running = Some(self.start(cursor)?);
        }
        let mut buffer = RowBuffer::new(limit);
        let mut changed = self.world.changed.subscribe();
        let mut expired = false;
        let watches_names = cursor.watches_names();
        loop {
            changed.mark_unchanged();
            if *self.world.stalled.borrow() {
                self.until_not_stalled().await;
            }
            self.terminated(cursor)?;
            if buffer.room == 0 {
                break;
            }
            let Some(running) = cursor.running.as_mut() else {
                break;
            };
            let (poison, stalled) = {
                let faults = lock(&cursor.object.faults);
                let is_slice_stalled = cursor
                    .slice
                    .as_ref()
                    .is_some_and(|slice| Some(slice.index) == faults.stalled_slice);
                (faults.poison.clone(), faults.stalled || is_slice_stalled)
            };
            let stalled = stalled || (watches_names && self.world.inner().stalls_names);
            let stalled = stalled || self.check_replica(&cursor.cluster).is_err();
            let step = match poison {
                _ if stalled => Ok(Step::Idle(None)),
                None => running.feed.fill(&mut buffer),
                Some(poison) => {
                    if !running.opened && cursor.shape.progress {
                        // AS OF is sent before anything is computed.
                        let mut first = RowBuffer::new(1);
                        running.feed.fill(&mut first)?;
                        buffer.bytes.append(&mut first.bytes);
                    }
                    Err(poison.error())
                }
            };
            running.opened |= !stalled;
            if !buffer.bytes.is_empty() {
                if cursor.is_copied {
                    buffer.bytes = datarow::copied(&buffer.bytes);
                }
                self.wire.send_rows(&buffer.bytes).await?;
                self.world.inner().sent_bytes += buffer.bytes.len() as u64;
                buffer.bytes.clear();
            }
            let drained = matches!(until, Until::Drained) && buffer.room < limit;
            match step? {
                Step::Ended => break,
                Step::Full => {}
                Step::Idle(_) if drained || expired => break,
                Step::Idle(wake) => {
                    self.wire.flush().await?;
                    // Rows that are available at the deadline are still sent.
                    let wake = wake.map(Instant::from_std);
                    expired = !self.wait(&mut changed, until, wake).await?;
                }
            }
        }
        Ok(limit - buffer.room)
    }

    /// Waits until something has changed. Returns false at the deadline.
    async fn wait(
        &mut self,
        changed: &mut tokio::sync::watch::Receiver<u64>,
        until: Until,
        wake: Option<Instant>,
    ) -> Result<bool, Stop> {
        let deadline = match until {
            Until::Deadline(deadline) => Some(deadline),
            Until::Drained | Until::End => None,
        };
        loop {
            tokio::select! {
                biased;
                error = ended(&mut self.ended) => return Err(error.into()),
                () = self.cancel.notified() => {
                    let text = "canceling statement due to user request";
                    return Err(SqlError::new("57014", text).into());
                }
                () = self.world.reached(deadline) => return Ok(false),
                _ = changed.changed() => return Ok(true),
                () = self.world.reached(wake.map(Deadline::Real)) => return Ok(true),
                // This notices when the client disconnects. Messages that arrive early are kept.
                more = self.wire.read_more() => more?,
            }
        }
    }
}
