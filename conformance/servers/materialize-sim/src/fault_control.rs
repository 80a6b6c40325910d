//! Injects faults. The other functions of [`Control`] are in its own module.

use crate::control::Control;
use crate::error::SimError;
use crate::faults::{Failure, Logins};
use crate::ledger::{Ledger, Updates};
use crate::lock;
use crate::object::{Content, Kind, Name, Object, Parts};
use crate::row::Change;
use crate::world::DEFAULT_MAX_RESULT_SIZE;

use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Faults of connections.
impl Control {
    /// Stops the server: closes every connection without a message, and new ones, too, until
    /// [`Control::start`]. The objects and their history stay.
    pub fn stop(&self) {
        self.set_logins(Logins::Closed);
        self.kill_connections();
    }

    /// Accepts new connections again.
    pub fn start(&self) {
        self.set_logins(Logins::Accepted);
    }

    /// Sets what happens to new connections from now on. Existing ones continue.
    pub fn set_logins(&self, logins: Logins) {
        self.world.inner().logins = logins;
    }

    /// Requires this password from now on. Open sessions continue.
    pub fn set_password(&self, password: impl Into<String>) {
        self.world.inner().password = Some(password.into());
    }

    /// Sends an error to every session, also to a running FETCH, and closes it. This simulates
    /// credentials that have expired, or an idle timeout. The client may log in again.
    pub fn end_sessions(&self, failure: Failure) {
        self.world.ended.send_replace(Some(failure));
    }

    /// Gives each error of a SELECT its own SQLSTATE, as releases after v26.40 do. FETCH keeps XX000.
    pub fn set_specific_sqlstates(&self, enabled: bool) {
        self.world.inner().specific_sqlstates = enabled;
    }

    /// Prints intervals and arrays as v26.40 does, instead of v26.23, in new statements and subscriptions.
    /// New sessions also report that version.
    pub fn set_new_spellings(&self, enabled: bool) {
        self.world.inner().printer.has_new_spellings = enabled;
    }

    /// Fails the next change of rows outside a transaction, after it has committed or before.
    pub fn fail_next_write(&self, failure: Failure, commits: bool) {
        self.world.inner().write_failure = Some((failure, commits));
    }

    /// Cancels the running FETCH of every session. A session without one loses its next FETCH.
    pub fn cancel_statements(&self) {
        for backend in self.world.inner().backends.values() {
            backend.cancel.notify_one();
        }
    }

    /// Closes the next new connection after this many bytes were sent to it, including the login.
    /// This may be in the middle of a message.
    pub fn cut_next_connection(&self, bytes: u64) {
        self.world.inner().cut_next_after = Some(bytes);
    }

    /// Closes the connection of the next subscription to an object after this many bytes. They are
    /// counted from its first FETCH. This may be in the middle of a message.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn cut_next_subscription(&self, name: &str, bytes: u64) -> Result<(), SimError> {
        lock(&self.object(name)?.faults).cut_next_after = Some(bytes);
        Ok(())
    }
}

/// Faults of subscriptions.
impl Control {
    /// Makes the dataflow of an object fail until [`Control::cure`]. This affects running and new
    /// subscriptions. A new one still gets its AS OF first.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn poison(&self, name: &str, failure: Failure) -> Result<(), SimError> {
        lock(&self.object(name)?.faults).poison = Some(failure);
        self.world.notify();
        Ok(())
    }

    /// Ends the fault of [`Control::poison`].
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn cure(&self, name: &str) -> Result<(), SimError> {
        lock(&self.object(name)?.faults).poison = None;
        Ok(())
    }

    /// Makes each running subscription to an object fail once. A running FETCH fails at once. New
    /// subscriptions are not affected.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn fail_subscriptions(&self, name: &str, failure: Failure) -> Result<(), SimError> {
        let object = self.object(name)?;
        let mut faults = lock(&object.faults);
        faults.generation += 1;
        faults.failure = Some(failure);
        drop(faults);
        self.world.notify();
        Ok(())
    }

    /// Makes the first FETCH of the next subscription to an object fail.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn fail_next_subscription(&self, name: &str, failure: Failure) -> Result<(), SimError> {
        lock(&self.object(name)?.faults).fail_next = Some(failure);
        Ok(())
    }

    /// Makes the slices of an object that have this index send nothing. `None` ends this.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn stall_slice(&self, name: &str, index: Option<u32>) -> Result<(), SimError> {
        lock(&self.object(name)?.faults).stalled_slice = index;
        self.world.notify();
        Ok(())
    }

    /// Removes the replicas of a cluster, or restores them. Without one, new reads fail with 0A000
    /// and running subscriptions send nothing.
    pub fn pause_cluster(&self, cluster: &str, paused: bool) {
        self.world.pause_cluster(cluster, paused);
    }

    /// Stops the streams of an object, or lets them continue. Everything else continues, including
    /// the object's frontier.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn stall_stream(&self, name: &str, stalled: bool) -> Result<(), SimError> {
        lock(&self.object(name)?.faults).stalled = stalled;
        self.world.notify();
        Ok(())
    }

    /// Delays each `SELECT` from the catalog, as an overloaded server does.
    pub fn delay_catalog(&self, delay: Duration) {
        self.world.inner().catalog_delay = delay;
    }

    /// Stops the subscriptions to names and columns in the catalog, or lets them continue.
    pub fn stall_names(&self, stalled: bool) {
        self.world.inner().stalls_names = stalled;
        self.world.notify();
    }

    /// Stops the write frontier of an object, in streams and in the catalog, or lets it catch up.
    /// So the object lags behind the others. Changes become visible only when it catches up.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`]; [`SimError::NotWritable`] for recorded and generated objects.
    pub fn hold_frontier(&self, name: &str, held: bool) -> Result<(), SimError> {
        match &self.object(name)?.content {
            Content::Ledger(ledger) => lock(ledger).hold(held),
            _ => return Err(SimError::NotWritable(name.to_owned())),
        }
        self.world.notify();
        Ok(())
    }

    /// Sets the maximum size of the data that the server buffers for a client that does not fetch,
    /// in bytes. Each message counts as an additional 1 KiB. Above the limit, the next FETCH
    /// reports that the client fell behind. `None` means no limit. Recorded and generated objects
    /// ignore this.
    pub fn set_max_buffered_bytes(&self, limit: Option<u64>) {
        self.world.inner().max_buffered_bytes = limit.unwrap_or(u64::MAX);
    }

    /// Sets `max_result_size`, in bytes, for new subscriptions. `None` means 1 GiB. Recorded
    /// objects ignore this.
    pub fn set_max_result_size(&self, limit: Option<u64>) {
        self.world.inner().max_result_size = limit.unwrap_or(DEFAULT_MAX_RESULT_SIZE);
    }
}

/// Faults of the history, and changes of objects.
impl Control {
    /// The read frontier: this time and later ones can be read. See also [`Control::frontier`].
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn read_frontier(&self, name: &str) -> Result<u64, SimError> {
        Ok(self.object(name)?.frontiers().since)
    }

    /// Deletes the history before `since`. The last closed time always stays readable.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn compact(&self, name: &str, since: u64) -> Result<(), SimError> {
        let object = self.object(name)?;
        let latest = object.frontiers().upper.unwrap_or(1) - 1;
        object.compact(since.min(latest));
        Ok(())
    }

    /// The same as `ALTER .. SET (RETAIN HISTORY FOR ..)`, in milliseconds. Deleted history does
    /// not come back.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn set_retention(&self, name: &str, retention_ms: u64) -> Result<(), SimError> {
        self.object(name)?.set_retention_ms(retention_ms);
        Ok(())
    }

    /// Sets how far in the past a SERIALIZABLE transaction reads, in milliseconds. It never reads
    /// before the read frontier. On a real server, such a transaction may not see the latest
    /// commits either.
    pub fn set_serializable_lag(&self, lag_ms: u64) {
        self.world.inner().serializable_lag = lag_ms;
    }

    /// Makes every query of the catalog, and every new names subscription, fail with this error.
    /// `None` ends this.
    pub fn fail_catalog(&self, failure: Option<Failure>) {
        self.world.inner().catalog_failure = failure;
    }

    /// Makes every statement that contains `part` fail. `None` ends this.
    pub fn fail_statements(&self, part: &str, failure: Option<Failure>) {
        self.world.inner().statement_failure = failure.map(|failure| (part.into(), failure));
    }

    /// Makes every statement that contains `part` wait. `None` lets them run.
    pub fn hold_statements(&self, part: Option<&str>) {
        self.world.inner().held_statements = part.map(String::from);
        self.world.notify();
    }

    /// Adds this to the reported size of each object, so that a few rows are read like a large view.
    pub fn overstate_sizes(&self, bytes: u64) {
        self.world.inner().extra_size = bytes;
    }

    /// Makes `mz_storage_shards` empty for the next `queries` queries that read it. A real server
    /// lists a shard a little after CREATE.
    pub fn hide_shards(&self, queries: usize) {
        self.world.inner().hidden_shard_queries = queries;
    }

    /// Adds an index in a cluster. Subscriptions in that cluster then read the index instead of the
    /// object.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn create_index(&self, name: &str, cluster: &str) -> Result<(), SimError> {
        let object = self.object(name)?;
        self.world.create_index(&object, None, cluster.to_owned());
        Ok(())
    }

    /// Lists an object as a source with `ENVELOPE MATERIALIZE`, which has its own timeline.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn set_own_timeline(&self, name: &str) -> Result<(), SimError> {
        let object = self.object(name)?;
        self.world.inner().own_timelines.insert(object.id());
        Ok(())
    }

    /// Drops a cluster. The subscriptions that run in it fail.
    pub fn drop_cluster(&self, cluster: &str) {
        self.world.inner().clusters.retain(|name| name != cluster);
        self.world.notify();
    }

    /// Does `ALTER SCHEMA a SWAP WITH b` in the database `materialize`.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`] with the name of the schema that does not exist.
    pub fn swap_schemas(&self, a: &str, b: &str) -> Result<(), SimError> {
        let swapped = self.world.swap_schemas("materialize", a, b);
        swapped.map_err(SimError::UnknownObject)
    }

    /// Replaces a view that a test created, as `APPLY REPLACEMENT` does. It gets a new id on the
    /// same shard, and the retention of the replacement (in milliseconds; `None` for the default).
    /// Running streams get the difference to the new contents at a single timestamp.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`]; [`SimError::NotWritable`] for anything but a materialized
    /// view made by [`Control::create`]; [`SimError::Width`].
    pub fn replace(
        &self,
        name: &str,
        contents: Vec<Change>,
        retention_ms: Option<u64>,
    ) -> Result<(), SimError> {
        let view = self.object(name)?;
        let by_hand = matches!(view.content, Content::Ledger(_)) && view.derivation().is_none();
        if view.kind != Kind::MaterializedView || !by_hand || view.frontiers().upper.is_none() {
            return Err(SimError::NotWritable(name.to_owned()));
        }
        let columns = view.columns.clone();
        if let Some((row, _)) = contents.iter().find(|(row, _)| row.len() != columns.len()) {
            return Err(SimError::Width {
                object: name.to_owned(),
                expected: columns.len(),
                got: row.len(),
            });
        }
        let changes = contents.into_iter().map(|(row, n)| (Arc::new(row), n));
        let changes = changes.collect();
        let errors = Vec::new();
        let mut inner = self.world.inner();
        let id = inner.take_id();
        let now = inner.now();
        drop(inner);
        let ledger = Ledger::beginning(now + 1, Updates { changes, errors });
        let content = Some(Content::Ledger(Arc::new(Mutex::new(ledger))));
        let parts = Parts::writable(view.kind, columns, retention_ms);
        let parts = Parts { content, ..parts };
        let replacement = Arc::new(Object::new(id, Name::parse(name), parts, now));
        self.world.apply_replacement(&view, &replacement);
        Ok(())
    }
}
