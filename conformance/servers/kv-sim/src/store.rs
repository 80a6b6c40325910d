//! The stores: versions, values, and conditional changes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The contents of a store at one moment.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Increased by every change; the first change makes it 1.
    pub version: u64,
    /// JSON values by key, as the text that was sent.
    pub values: BTreeMap<String, Box<RawValue>>,
}

/// The condition of a change.
pub(crate) enum Condition {
    /// None: the store is created if necessary.
    Any,
    /// The store does not exist yet.
    Absent,
    /// The store has this `ETag`.
    Tag(String),
}

/// The body of a change. Its parts are applied in this order.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Change {
    pub(crate) delete_prefix: Vec<String>,
    /// `None` deletes the key.
    pub(crate) set: BTreeMap<String, Option<Box<RawValue>>>,
}

/// The requested part of a store.
pub(crate) struct Range {
    pub(crate) prefix: String,
    pub(crate) after: Option<String>,
    pub(crate) limit: usize,
}

/// A part of a store, in the order of keys.
#[derive(Serialize)]
pub(crate) struct Page<'a> {
    items: Vec<Item<'a>>,
    next: Option<&'a str>,
}

#[derive(Serialize)]
struct Item<'a> {
    key: &'a str,
    value: &'a RawValue,
}

/// All stores by name.
#[derive(Default)]
pub(crate) struct Stores(BTreeMap<String, Contents>);

impl Stores {
    pub(crate) fn get(&self, name: &str) -> Option<&Contents> {
        self.0.get(name)
    }

    pub(crate) fn all(&self) -> &BTreeMap<String, Contents> {
        &self.0
    }

    /// Applies a change and returns the store's new version. When the condition does not hold,
    /// nothing changes, and the error has the current version if the store exists.
    pub(crate) fn apply(
        &mut self,
        name: &str,
        condition: &Condition,
        change: Change,
    ) -> Result<u64, Option<u64>> {
        let store = match (self.0.entry(name.to_owned()), condition) {
            (entry, Condition::Any) => entry.or_default(),
            (Entry::Vacant(vacant), Condition::Absent) => vacant.insert(Contents::default()),
            (Entry::Occupied(store), Condition::Tag(tag)) if *tag == store.get().tag() => {
                store.into_mut()
            }
            (Entry::Occupied(store), _) => return Err(Some(store.get().version)),
            (Entry::Vacant(_), Condition::Tag(_)) => return Err(None),
        };
        for prefix in change.delete_prefix {
            store.values.retain(|key, _| !key.starts_with(&prefix));
        }
        for (key, value) in change.set {
            match value {
                Some(value) => store.values.insert(key, value),
                None => store.values.remove(&key),
            };
        }
        store.version += 1;
        Ok(store.version)
    }
}

impl Contents {
    /// The version as an `ETag`.
    pub(crate) fn tag(&self) -> String {
        tag(self.version)
    }

    pub(crate) fn page(&self, range: &Range) -> Page<'_> {
        let mut found = self.values.iter().filter(|(key, _)| {
            key.starts_with(&range.prefix) && range.after.as_ref().is_none_or(|after| *key > after)
        });
        let items = found.by_ref().take(range.limit);
        let items: Vec<_> = items.map(|(key, value)| Item { key, value }).collect();
        let is_last = found.next().is_none();
        Page {
            next: if is_last {
                None
            } else {
                items.last().map(|item| item.key)
            },
            items,
        }
    }
}

/// A version as an `ETag`.
pub(crate) fn tag(version: u64) -> String {
    format!("\"{version}\"")
}
