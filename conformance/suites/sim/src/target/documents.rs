//! A target without transactions, like that of the turbopuffer sink. It has documents in
//! namespaces. Each request may be applied, lost or late. An upsert replaces only a document with
//! an older timestamp. Deletes leave tombstones. A snapshot is written into a new namespace, and
//! the change of the checkpoint switches readers to it.

use std::collections::BTreeMap;

use crate::world::{Key, Text};

/// One document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Doc {
    pub(crate) time: u64,
    /// `None` for a tombstone.
    pub(crate) value: Option<Option<Text>>,
}

/// The namespaces, and those that readers use.
#[derive(Clone, Debug)]
pub(crate) struct Documents {
    pub(crate) namespaces: BTreeMap<(usize, String), BTreeMap<Key, Doc>>,
    pub(crate) active: Vec<Option<String>>,
}

impl Documents {
    pub(crate) fn new(views: usize) -> Self {
        Self {
            namespaces: BTreeMap::new(),
            active: vec![None; views],
        }
    }

    /// One namespace for each view, which snapshots do not replace.
    pub(crate) fn receiver(views: usize) -> Self {
        let empty = |view| ((view, String::new()), BTreeMap::new());
        Self {
            namespaces: (0..views).map(empty).collect(),
            active: vec![Some(String::new()); views],
        }
    }

    /// Applies the upserts of one request. Each replaces only an older document. Only `create`
    /// allows it to create the namespace, so that nobody brings a deleted one back. Returns false
    /// when there is no namespace.
    pub(crate) fn upsert(
        &mut self,
        view: usize,
        namespace: &str,
        create: bool,
        docs: &[(Key, Doc)],
        delete_at_once: bool,
    ) -> bool {
        let place = (view, namespace.to_string());
        if create {
            self.namespaces.entry(place.clone()).or_default();
        }
        let Some(documents) = self.namespaces.get_mut(&place) else {
            return false;
        };
        for (key, doc) in docs {
            if documents.get(key).is_some_and(|old| old.time >= doc.time) {
                continue;
            }
            if delete_at_once && doc.value.is_none() {
                documents.remove(key);
            } else {
                documents.insert(key.clone(), doc.clone());
            }
        }
        true
    }

    /// The documents of a view that readers see.
    pub(crate) fn visible(&self, view: usize) -> Option<&BTreeMap<Key, Doc>> {
        let active = self.active[view].clone()?;
        self.namespaces.get(&(view, active))
    }
}
