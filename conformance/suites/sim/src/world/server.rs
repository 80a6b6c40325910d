//! The server: its objects, clock, outages and connections.

use std::collections::{BTreeMap, BTreeSet};

use materialize_model::errors::{connection_lost, server_error};
use mz_sink_core::server_error::ServerError;

use super::row::Layout;
use super::shard::Shard;
use crate::profile::Profile;

/// The history of an object without `RETAIN HISTORY`, and of an index, in milliseconds.
pub(super) const DEFAULT_HISTORY: u64 = 1_000;

/// Where the server's clock starts.
pub(super) const EPOCH: u64 = 1_000_000;

/// Identifies a connection. It is never used again.
pub(crate) type ConnectionId = u64;

/// An item of the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    /// `u<id>`.
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) layout: Layout,
    pub(crate) shard: usize,
    /// `RETAIN HISTORY`, in milliseconds.
    pub(crate) history: Option<u64>,
    /// Whether it has an index in the cluster.
    pub(crate) indexed: bool,
}

/// The server.
#[derive(Clone, Debug)]
pub(crate) struct World {
    /// The latest closed time. The upper of every shard is one more.
    pub(crate) clock: u64,
    leap: u64,
    pub(crate) shards: Vec<Shard>,
    pub(crate) objects: Vec<Object>,
    next_id: u64,
    pub(super) next_value: u64,
    views: usize,
    pub(super) fat_value: usize,
    pub(super) past_read_rate: u64,
    /// The probability that a subscription's frontier trails the clock, in thousandths.
    pub(super) lag_rate: u64,
    /// `max_result_size`, in rows.
    pub(super) result_limit: Option<u64>,
    /// Times in milliseconds since the start. Until then, connections fail, credentials are
    /// rejected, or there are no answers.
    pub(crate) down_until: u64,
    pub(crate) refused_until: u64,
    pub(crate) expired_until: u64,
    pub(crate) hangs_until: u64,
    /// Open connections.
    pub(crate) connections: BTreeSet<ConnectionId>,
    next_connection: ConnectionId,
    /// The times at which transactions keep shards readable.
    pub(crate) holds: BTreeMap<ConnectionId, Vec<(usize, u64)>>,
    /// Every shard that a name has had.
    pub(super) named: BTreeSet<(String, usize)>,
    /// The shards and times of all snapshots that were sent.
    pub(crate) snapshots: BTreeSet<(usize, u64)>,
}

/// The name of the view `index`, and of its object.
pub(crate) fn view_name(index: usize) -> String {
    format!("v{index}")
}

impl World {
    /// A server with the objects of a profile, which have no rows.
    pub(super) fn empty(profile: &Profile) -> Self {
        let mut world = Self {
            clock: EPOCH,
            leap: 0,
            shards: Vec::new(),
            objects: Vec::new(),
            next_id: 1,
            next_value: 1,
            views: profile.views,
            fat_value: profile.fat_value,
            past_read_rate: profile.past_read_rate,
            lag_rate: 350,
            result_limit: profile.result_limit,
            down_until: 0,
            refused_until: 0,
            expired_until: 0,
            hangs_until: 0,
            connections: BTreeSet::new(),
            next_connection: 1,
            holds: BTreeMap::new(),
            named: BTreeSet::new(),
            snapshots: BTreeSet::new(),
        };
        for view in 0..profile.views {
            world.create(&view_name(view), Layout(view), Some(profile.history));
        }
        world
    }

    /// A server with empty views, whose subscriptions send all that they can at once.
    pub(crate) fn steady(views: usize) -> Self {
        let profile = Profile {
            views,
            history: 3_600_000,
            past_read_rate: 0,
            result_limit: None,
            ..Profile::quiet(0, None)
        };
        Self {
            lag_rate: 0,
            ..Self::empty(&profile)
        }
    }

    /// Creates an object with a new shard.
    pub(crate) fn create(&mut self, name: &str, layout: Layout, history: Option<u64>) {
        let shard = self.shards.len();
        self.shards
            .push(Shard::new(format!("s{shard}"), self.clock));
        self.add_object(name, layout, shard, history);
    }

    pub(crate) fn add_object(
        &mut self,
        name: &str,
        layout: Layout,
        shard: usize,
        history: Option<u64>,
    ) {
        self.named.insert((name.into(), shard));
        self.objects.push(Object {
            id: self.next_id,
            name: name.into(),
            layout,
            shard,
            history,
            indexed: false,
        });
        self.next_id += 1;
    }

    pub(crate) fn object(&self, name: &str) -> Option<&Object> {
        self.objects.iter().find(|object| object.name == name)
    }

    pub(crate) fn object_mut(&mut self, name: &str) -> Option<&mut Object> {
        self.objects.iter_mut().find(|object| object.name == name)
    }

    pub(crate) fn shard_named(&self, name: &str) -> Option<usize> {
        self.shards.iter().position(|shard| shard.name == name)
    }

    /// Advances the server's clock to `elapsed`, in milliseconds since the start, and deletes old
    /// history.
    pub(crate) fn advance(&mut self, elapsed: u64) {
        self.clock = self.clock.max(EPOCH + elapsed + self.leap);
        for object in &self.objects {
            let kept = object.history.unwrap_or(DEFAULT_HISTORY);
            let held = self
                .holds
                .values()
                .flatten()
                .filter(|(shard, _)| *shard == object.shard)
                .map(|(_, time)| *time)
                .min();
            let since = (self.clock + 1)
                .saturating_sub(kept)
                .min(held.unwrap_or(u64::MAX));
            let shard = &mut self.shards[object.shard];
            shard.since = shard.since.max(since);
        }
    }

    /// Moves the clock ahead.
    pub(crate) fn leap(&mut self, millis: u64) {
        self.leap += millis;
    }

    pub(crate) fn connect(&mut self, elapsed: u64) -> Result<ConnectionId, ServerError> {
        if elapsed < self.down_until || elapsed < self.refused_until {
            return Err(connection_lost("connection refused"));
        }
        if elapsed < self.expired_until {
            return Err(server_error("28000", "authentication expired"));
        }
        let id = self.next_connection;
        self.next_connection += 1;
        self.connections.insert(id);
        Ok(id)
    }

    /// Closes a connection, and releases what it held.
    pub(crate) fn disconnect(&mut self, id: ConnectionId) {
        self.connections.remove(&id);
        self.holds.remove(&id);
    }

    pub(crate) fn restart(&mut self, down_until: u64) {
        self.down_until = down_until;
        self.connections.clear();
        self.holds.clear();
    }

    /// Whether a worker could not even start now.
    pub(crate) fn is_out(&self, elapsed: u64) -> bool {
        let until = self
            .down_until
            .max(self.refused_until)
            .max(self.expired_until)
            .max(self.hangs_until);
        elapsed < until || self.missing().is_some()
    }

    /// Returns a view whose object does not exist.
    pub(crate) fn missing(&self) -> Option<usize> {
        (0..self.views).find(|view| self.object(&view_name(*view)).is_none())
    }

    /// Ends all outages.
    pub(crate) fn recover(&mut self) {
        self.down_until = 0;
        self.refused_until = 0;
        self.expired_until = 0;
        self.hangs_until = 0;
        for error in self.shards.iter_mut().flat_map(|shard| &mut shard.errors) {
            error.end = error.end.min(self.clock + 1);
        }
    }
}
