//! Cleans up the failed attempts at a snapshot.

use std::cmp::Reverse;

use mz_sink_guest::convergent::abandoned;
use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde_json::{Value, json};

use crate::sink::Turbopuffer;

/// How many inactive namespaces of a view are kept and searched for embeddings.
const MAX_VECTOR_SOURCES: usize = 3;

/// The number of tenants whose documents are counted, to compare failed snapshots.
const MAX_COUNTED_TENANTS: usize = 1000;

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
}
