//! What happens before and after the rows of a snapshot: cleaning up failed attempts, and waiting for
//! the index.

use std::cmp::Reverse;

use mz_sink_guest::convergent::{Place, Unsent, abandoned};
use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde_json::{Value, json};

use crate::client::Trouble;
use crate::requests::Loads;
use crate::sink::Turbopuffer;

/// How many inactive namespaces of a view are kept and searched for embeddings.
const MAX_VECTOR_SOURCES: usize = 3;

/// The number of tenants whose documents are counted, to compare failed snapshots.
const MAX_COUNTED_TENANTS: usize = 1000;

/// The number of a view's largest namespaces whose index is awaited. Smaller ones are indexed sooner.
const MAX_AWAITED: usize = 32;

/// How long a namespace must report no backlog if its row count shows that its metadata is behind.
const METADATA_LAG_MS: u64 = 10_000;

/// A full backlog takes about 100 s to index. Both limits are below the host's default idle timeout.
const MAX_INDEX_WAIT_MS: u64 = 5 * 60 * 1000;
const MAX_INDEX_STALL_MS: u64 = 60 * 1000;
const POLL_MS: u32 = 500;

/// Even eventually consistent queries search this much unindexed data.
const SEARCHABLE_BACKLOG_BYTES: u64 = 128 << 20;

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Deletes what earlier workers left of their snapshots, and returns the namespaces whose embeddings
    /// can be reused. Maintenance runs only after a commit, which a worker in a crash loop never reaches.
    pub(crate) fn prepare_snapshot(&self, view: usize) -> Result<Vec<String>, Error> {
        let names = &self.names[view];
        let known = self.control.incarnations();
        self.registry().refresh()?;
        let mut others = match self.own_namespaces(names) {
            // Cleaning up must not prevent a snapshot.
            Err(Error::Permanent(_)) => Vec::new(),
            listed => listed?,
        };
        others.retain(|name| {
            !known.is_active(name) && known.retired.iter().all(|retired| retired.name != *name)
        });
        let mut sources = Vec::new();
        if !self.tables[view].transforms.is_empty() {
            sources.extend(known.active[view].clone());
            others.sort_by_cached_key(|name| Reverse(self.count(name).unwrap_or(u64::MAX)));
            sources.extend(others.drain(..others.len().min(MAX_VECTOR_SOURCES)));
        }
        let read = || self.document.read(&self.client);
        for name in abandoned(others, names, &self.control, self.epoch, read)? {
            self.delete_abandoned(&name);
        }
        Ok(sources)
    }

    /// Deletes the namespace of a failed attempt, unless the next attempt can reuse its embeddings.
    pub(crate) fn discard_snapshot(&self, namespace: &str) {
        let has_embeddings = self.names.iter().zip(&self.tables).any(|(names, table)| {
            names.epoch_of(namespace).is_some() && !table.transforms.is_empty()
        });
        if !has_embeddings || self.count(namespace) == Some(0) {
            self.delete_abandoned(namespace);
        }
    }

    fn delete_abandoned(&self, namespace: &str) {
        let message = match self.delete_incarnation(namespace, false) {
            Ok(false) => return,
            Ok(true) => "deleted the namespace of a failed snapshot",
            Err(_) => "failed to delete the namespace of a failed snapshot; maintenance will retry",
        };
        self.client
            .host()
            .log(Level::Info, message, &[("namespace", namespace)]);
    }

    fn count(&self, incarnation: &str) -> Option<u64> {
        let query = json!({ "aggregate_by": { "count": ["Count"] } });
        let count = |namespace: &String| {
            let response: Value = self.client.query(namespace, &query).ok()?;
            response["aggregations"]["count"].as_u64()
        };
        let namespaces = self
            .sample_namespaces(incarnation, 0, MAX_COUNTED_TENANTS)
            .ok()?;
        namespaces.iter().map(count).sum()
    }

    /// Waits until the new incarnations are indexed. An index that stays behind makes searches slower, which
    /// is no reason to load the snapshot again.
    ///
    /// turbopuffer reports a backlog late, so one reading without it suffices only after a single request.
    /// All views share the wait for the second reading.
    pub(crate) fn await_index(
        &self,
        places: &[Option<Place>],
        loads: Vec<Loads>,
    ) -> Result<(), Unsent> {
        let loaded = places.iter().flatten().filter(|place| place.is_new);
        let names = Vec::from_iter(loaded.map(|place| place.name.as_str())).join(",");
        let host = self.client.host();
        let fields = [("namespace", names.as_str())];
        let mut awaited = Vec::new();
        for (view, loads) in loads.into_iter().enumerate() {
            let mut loads = Vec::from_iter(loads);
            loads.sort_by_key(|(_, load)| Reverse(load.rows));
            awaited.extend(loads.into_iter().take(MAX_AWAITED).map(|load| (view, load)));
        }
        let mut backlog = u64::MAX;
        let mut changed_ms = 0;
        let mut quiet_since_ms = None;
        let started_ns = host.monotonic_ns();
        let mut waited_ms = 0;
        'polls: while waited_ms < MAX_INDEX_WAIT_MS {
            let mut unindexed = None;
            let mut required_ms = 0;
            for (view, (namespace, load)) in &awaited {
                let read = || self.client.metadata(namespace);
                let response = if self.is_long_snapshot {
                    self.client.retrying(read)
                } else {
                    read()
                };
                let metadata = match response {
                    Ok(metadata) => metadata,
                    Err(Trouble::NoNamespace(_)) => return Err(Unsent::Missing(*view)),
                    Err(_) => break 'polls,
                };
                if metadata["index"]["status"] == "updating" {
                    unindexed = Some(metadata["index"]["unindexed_bytes"].as_u64().unwrap_or(0));
                    break;
                }
                if load.requests > 1 {
                    let is_behind = metadata["approx_row_count"]
                        .as_u64()
                        .is_some_and(|rows| rows < load.rows);
                    required_ms = required_ms.max(if is_behind {
                        METADATA_LAG_MS
                    } else {
                        POLL_MS.into()
                    });
                }
            }
            if let Some(bytes) = unindexed {
                if backlog == u64::MAX {
                    host.log(
                        Level::Info,
                        "waiting for turbopuffer to index the snapshot",
                        &fields,
                    );
                }
                quiet_since_ms = None;
                if bytes != backlog {
                    backlog = bytes;
                    changed_ms = waited_ms;
                } else if bytes <= SEARCHABLE_BACKLOG_BYTES
                    && waited_ms - changed_ms >= MAX_INDEX_STALL_MS
                {
                    break;
                }
            } else if waited_ms - *quiet_since_ms.get_or_insert(waited_ms) >= required_ms {
                return Ok(());
            }
            host.sleep_ms(POLL_MS);
            let elapsed_ms = host.monotonic_ns().saturating_sub(started_ns) / 1_000_000;
            waited_ms = elapsed_ms.max(waited_ms + u64::from(POLL_MS));
        }
        host.log(
            Level::Warn,
            "switching readers to a namespace that may not be fully indexed",
            &fields,
        );
        Ok(())
    }
}
