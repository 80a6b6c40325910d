//! The documents of one shard. A search sees them only after a refresh.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::version::{Condition, Current};

/// A stored document.
#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) id: Arc<str>,
    pub(crate) version: i64,
    pub(crate) seq_no: u64,
    pub(crate) routing: Option<Box<str>>,
    pub(crate) source: Box<str>,
}

#[derive(Clone, Debug)]
enum Latest {
    Live(Arc<Document>),
    /// Only the version is left, until `index.gc_deletes` has passed.
    Deleted {
        version: i64,
        seq_no: u64,
        at: Instant,
    },
}

#[derive(Clone, Debug)]
struct Entry {
    latest: Latest,
    /// What a search sees.
    visible: Option<Arc<Document>>,
}

/// What a write did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Done {
    Created,
    Updated,
    Deleted,
    /// There was no document to delete.
    NotFound,
}

/// An accepted write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    pub(crate) done: Done,
    pub(crate) version: i64,
    pub(crate) seq_no: u64,
}

/// The documents of one shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shard {
    entries: HashMap<Arc<str>, Entry, foldhash::fast::FixedState>,
    next_seq_no: u64,
    /// Documents that have changed since the last refresh, oldest first.
    changed: Vec<(Instant, Arc<str>)>,
}

impl Shard {
    /// The document as it was written last, without waiting for a refresh.
    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Document>> {
        match &self.entries.get(id)?.latest {
            Latest::Live(document) => Some(document),
            Latest::Deleted { .. } => None,
        }
    }

    /// Writes a document, or deletes it if there is no source. Returns why that is not allowed.
    pub(crate) fn write(
        &mut self,
        id: &str,
        routing: Option<&str>,
        source: Option<Box<str>>,
        condition: Condition,
        gc_deletes: Duration,
    ) -> Result<Written, String> {
        let now = Instant::now();
        let stored = self.entries.get_key_value(id);
        let current = stored.and_then(|(_, entry)| match &entry.latest {
            Latest::Live(document) => Some(Current {
                version: document.version,
                seq_no: document.seq_no,
                is_deleted: false,
            }),
            Latest::Deleted { at, .. } if now.duration_since(*at) >= gc_deletes => None,
            &Latest::Deleted {
                version, seq_no, ..
            } => Some(Current {
                version,
                seq_no,
                is_deleted: true,
            }),
        });
        let version = condition.admit(current)?;
        let existed = current.is_some_and(|current| !current.is_deleted);
        let key: Arc<str> = stored.map_or_else(|| id.into(), |(key, _)| key.clone());
        let seq_no = self.next_seq_no;
        self.next_seq_no += 1;
        let done = match (&source, existed) {
            (Some(_), false) => Done::Created,
            (Some(_), true) => Done::Updated,
            (None, true) => Done::Deleted,
            (None, false) => Done::NotFound,
        };
        let latest = match source {
            Some(source) => Latest::Live(Arc::new(Document {
                id: key.clone(),
                version,
                seq_no,
                routing: routing.map(Into::into),
                source,
            })),
            None => Latest::Deleted {
                version,
                seq_no,
                at: now,
            },
        };
        self.changed.push((now, key.clone()));
        match self.entries.get_mut(&key) {
            Some(entry) => entry.latest = latest,
            None => {
                let visible = None;
                self.entries.insert(key, Entry { latest, visible });
            }
        }
        Ok(Written {
            done,
            version,
            seq_no,
        })
    }

    /// Makes the changes visible that are at least so old.
    pub(crate) fn refresh(&mut self, age: Duration) {
        let now = Instant::now();
        let is_due = |(at, _): &(Instant, Arc<str>)| now.duration_since(*at) >= age;
        let due = self.changed.partition_point(is_due);
        for (_, id) in self.changed.drain(..due) {
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.visible = match &entry.latest {
                    Latest::Live(document) => Some(document.clone()),
                    Latest::Deleted { .. } => None,
                };
            }
        }
    }

    /// What a search sees, in any order.
    pub(crate) fn visible(&self) -> impl Iterator<Item = &Arc<Document>> {
        self.entries.values().filter_map(|e| e.visible.as_ref())
    }
}
