//! The handle with which tests change and inspect the server.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::bench::{Bench, BenchOptions};
use crate::error::SimError;
use crate::object::{Content, Kind, Name, Object, Parts};
use crate::recording::{Recording, ReplayOptions};
use crate::row::{Change, Row};
use crate::types::Column;
use crate::world::{Clock, World};

/// The retention of recorded and generated objects, in milliseconds.
const DAY_MS: u64 = 86_400_000;

/// Changes and inspects a running [`Server`](crate::Server). Cheap to clone.
///
/// Objects are named `[database.][schema.]name`. The defaults are `materialize` and `public`. Times
/// are milliseconds since the epoch.
#[derive(Clone)]
pub struct Control {
    pub(crate) world: Arc<World>,
}

impl Control {
    pub(crate) fn new(world: Arc<World>) -> Self {
        Self { world }
    }

    /// Adds an empty object that [`Control::apply`] can change. `retention_ms` is its RETAIN
    /// HISTORY.
    ///
    /// # Errors
    /// [`SimError::Exists`] if the name is taken.
    pub fn create(
        &self,
        name: &str,
        kind: Kind,
        columns: Vec<Column>,
        retention_ms: Option<u64>,
    ) -> Result<(), SimError> {
        let parts = Parts::writable(kind, columns, retention_ms);
        self.add(Name::parse(name), parts)
    }

    /// Adds an empty table; see [`Control::create`].
    ///
    /// # Errors
    /// [`SimError::Exists`] if the name is taken.
    pub fn create_table(
        &self,
        name: &str,
        columns: Vec<Column>,
        retention_ms: Option<u64>,
    ) -> Result<(), SimError> {
        self.create(name, Kind::Table, columns, retention_ms)
    }

    /// Adds the schema `[database.]schema`, unless it exists.
    pub fn create_schema(&self, name: &str) {
        self.add_schema_of(&Name::parse(&format!("{name}.")));
    }

    /// Makes EXPLAIN report the columns at these positions as a proved key. It is not enforced.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn set_proved_key(&self, name: &str, key: &[usize]) -> Result<(), SimError> {
        *crate::lock(&self.object(name)?.declared_key) = Some(key.to_vec());
        Ok(())
    }

    fn add_schema_of(&self, name: &Name) {
        let pair = (name.database.clone(), name.schema.clone());
        let mut inner = self.world.inner();
        if !inner.schemas.contains(&pair) {
            inner.schemas.push(pair);
        }
    }

    fn add(&self, name: Name, parts: Parts) -> Result<(), SimError> {
        self.add_schema_of(&name);
        self.world.create(name, parts).map(|_| ())
    }

    /// Applies changes at the next timestamp. Closes this timestamp and returns it.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`], [`SimError::Width`], or [`SimError::NotWritable`].
    pub fn apply(&self, name: &str, changes: Vec<Change>) -> Result<u64, SimError> {
        self.world.write(&self.object(name)?, changes)
    }

    /// Drops an object; running subscriptions to it fail.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn drop_object(&self, name: &str) -> Result<(), SimError> {
        self.world.drop_objects(&[self.object(name)?]);
        Ok(())
    }

    /// Adds a recorded stream as the materialized view that was recorded, and returns its full
    /// name.
    ///
    /// A subscription without AS OF starts where the recording starts. Only `compact` deletes
    /// its history. The frontier continues to advance after the end of the recording.
    ///
    /// # Errors
    /// [`SimError::Recording`] if the file is no recording, [`SimError::Exists`].
    pub fn replay(&self, file: &Path, options: ReplayOptions) -> Result<String, SimError> {
        let recording = Recording::read(file, options)?;
        let name = recording.name.clone();
        let columns = recording.columns.clone();
        let content = Content::Recording(Arc::new(recording));
        let parts = Parts::writable(Kind::MaterializedView, columns, Some(DAY_MS));
        let content = Some(content);
        self.add(Name::parse(&name), Parts { content, ..parts })?;
        Ok(name)
    }

    /// Adds a generated table for measurements. It has `rows` rows of eight columns at one
    /// timestamp, with the key `id`, and then regular updates. The rows are not kept in memory.
    ///
    /// # Errors
    /// [`SimError::Exists`] if the name is taken.
    pub fn create_bench(&self, name: &str, options: BenchOptions) -> Result<(), SimError> {
        self.add_bench(name, Bench::new(options))
    }

    /// Like [`Self::create_bench`]. Unless `tenants` is 0, column `a` is the id modulo `tenants`, and the
    /// key is `(id, a)`.
    ///
    /// # Errors
    /// [`SimError::Exists`] if the name is taken.
    pub fn create_tenant_bench(
        &self,
        name: &str,
        options: BenchOptions,
        tenants: u64,
    ) -> Result<(), SimError> {
        let mut bench = Bench::new(options);
        bench.tenants = tenants;
        self.add_bench(name, bench)
    }

    /// Adds a generated table that never changes, and whose first `changed` rows differ from those of
    /// [`Self::create_bench`].
    ///
    /// # Errors
    /// [`SimError::Exists`] if the name is taken.
    pub fn create_changed_bench(
        &self,
        name: &str,
        rows: u64,
        changed: u64,
    ) -> Result<(), SimError> {
        let mut bench = Bench::new(BenchOptions {
            rows,
            ..BenchOptions::default()
        });
        bench.earlier_updates = changed;
        self.add_bench(name, bench)
    }

    fn add_bench(&self, name: &str, bench: Bench) -> Result<(), SimError> {
        let columns = bench.columns.clone();
        let content = Content::Bench(Arc::new(bench));
        let parts = Parts::writable(Kind::Table, columns, Some(DAY_MS));
        let content = Some(content);
        self.add(Name::parse(name), Parts { content, ..parts })
    }

    /// Returns the contents at `time`: each distinct row with its multiplicity.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn fold(&self, name: &str, time: u64) -> Result<BTreeMap<Row, i64>, SimError> {
        let mut rows = BTreeMap::new();
        self.for_each_row(name, time, |row, count| {
            *rows.entry(row.clone()).or_default() += count;
        })?;
        Ok(rows)
    }

    /// The same as [`Control::fold`], but without keeping the rows in memory. Use it for large
    /// objects.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn for_each_row(
        &self,
        name: &str,
        time: u64,
        each: impl FnMut(&Row, i64),
    ) -> Result<(), SimError> {
        self.object(name)?.for_each_row(time, each);
        Ok(())
    }

    /// The write frontier of an object: all times before it are closed. `None` if it is complete.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn frontier(&self, name: &str) -> Result<Option<u64>, SimError> {
        Ok(self.object(name)?.frontiers().upper)
    }

    /// Stops the frontier of a replayed recording at `limit`, until a later call raises it.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn limit_replay(&self, name: &str, limit: u64) -> Result<(), SimError> {
        if let Content::Recording(recording) = &self.object(name)?.content {
            recording
                .limit
                .store(limit, std::sync::atomic::Ordering::Relaxed);
        }
        Ok(())
    }

    /// The first timestamp after the end of a replayed recording; `None` for other objects.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn recording_end(&self, name: &str) -> Result<Option<u64>, SimError> {
        Ok(match &self.object(name)?.content {
            Content::Recording(recording) => Some(recording.end()),
            _ => None,
        })
    }

    /// Closes every connection without a message, like a server that crashes.
    pub fn kill_connections(&self) {
        self.world.killed.send_modify(|count| *count += 1);
    }

    /// Makes every session hang, or lets it continue. A session that hangs sends nothing, but its
    /// socket stays open.
    pub fn stall(&self, stalled: bool) {
        self.world.stalled.send_replace(stalled);
        self.world.notify();
    }

    /// Stops the clock of tables at `time`, or lets it follow the wall clock again.
    ///
    /// The frontiers advance to this time at once. Writes still get increasing timestamps.
    pub fn set_clock(&self, time: Option<u64>) {
        self.world.inner().clock = time.map_or(Clock::Wall, Clock::Held);
        self.world.tick();
    }

    /// Sets the result of `mz_environment_id()`. All servers start with the same one.
    pub fn set_environment_id(&self, id: impl Into<String>) {
        self.world.inner().environment_id = id.into();
    }

    /// Returns every SQL text that was received so far, oldest first, except for those of
    /// [`Control::names_statements`].
    pub fn statements(&self) -> Vec<String> {
        self.world.inner().statements.clone()
    }

    /// Returns the size of the rows that all subscriptions have sent, in bytes.
    pub fn sent_bytes(&self) -> u64 {
        self.world.inner().sent_bytes
    }

    /// Returns the number of sessions.
    pub fn connections(&self) -> usize {
        self.world.inner().backends.len()
    }

    pub(crate) fn object(&self, name: &str) -> Result<Arc<Object>, SimError> {
        let found = self.world.inner().find(&Name::parse(name)).cloned();
        found.ok_or_else(|| SimError::UnknownObject(name.to_owned()))
    }
}
