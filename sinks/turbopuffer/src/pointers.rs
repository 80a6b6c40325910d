//! The attributes of the control document in which readers look up a view's namespace.
//!
//! A single view has `active`, and each of several has `active-<view>`. When the number of views changes,
//! a view's former attribute stays current too. That of a removed view is cleared.

use std::cell::RefCell;
use std::collections::BTreeMap;

use mz_sink_guest::{StoredView, View};
use serde_json::{Map, Value};

use crate::incarnation::{is_name, sanitize};

const SINGLE: &str = "active";
const PREFIX: &str = "active-";

/// Namespaces by attribute. `None` clears an attribute.
pub(crate) type Patch = BTreeMap<String, Option<String>>;

pub(crate) struct Pointers {
    views: Vec<String>,
    stored: RefCell<BTreeMap<String, String>>,
}

fn qualified(view: &str) -> String {
    format!("{PREFIX}{}", sanitize(view))
}

impl Pointers {
    pub(crate) fn new(views: &[View]) -> Self {
        Self {
            views: views.iter().map(|view| view.name.clone()).collect(),
            stored: RefCell::default(),
        }
    }

    /// Namespaces by attribute, as last read or written.
    pub(crate) fn stored(&self) -> BTreeMap<String, String> {
        self.stored.borrow().clone()
    }

    pub(crate) fn set_stored(&self, patch: Patch) {
        let set = patch
            .into_iter()
            .filter_map(|(attribute, name)| Some((attribute, name?)));
        self.stored.replace(set.collect());
    }

    /// Returns the active namespace of each view, or the attribute that is invalid.
    pub(crate) fn read(
        &self,
        checkpoint: &str,
        document: Map<String, Value>,
    ) -> Result<Vec<Option<String>>, String> {
        let mut stored = BTreeMap::new();
        for (attribute, value) in document {
            match value {
                _ if attribute != SINGLE && !attribute.starts_with(PREFIX) => {}
                Value::Null => {}
                Value::String(name) if is_name(&name) => drop(stored.insert(attribute, name)),
                _ => return Err(attribute),
            }
        }
        let former = StoredView::all(Some(checkpoint));
        let active = |view: &String| {
            let was_single = match &former[..] {
                [] => self.views.len() == 1,
                [only] => self.views.len() == 1 || only.name == *view,
                _ => false,
            };
            let single = if was_single { stored.get(SINGLE) } else { None };
            single.or_else(|| stored.get(&qualified(view))).cloned()
        };
        let active = self.views.iter().map(active).collect();
        self.stored.replace(stored);
        Ok(active)
    }

    /// All attributes after the views have moved from the namespaces `before` to `next`.
    pub(crate) fn patch(&self, before: &[Option<String>], next: &[Option<String>]) -> Patch {
        let mut patch = Patch::new();
        for (attribute, namespace) in self.stored() {
            let view = before
                .iter()
                .position(|name| name.as_ref() == Some(&namespace));
            patch.insert(attribute, view.and_then(|view| next[view].clone()));
        }
        for (view, namespace) in self.views.iter().zip(next) {
            let attribute = if next.len() == 1 {
                SINGLE.into()
            } else {
                qualified(view)
            };
            patch.insert(attribute, namespace.clone());
        }
        patch
    }

    /// Whether `patch` would change an attribute.
    pub(crate) fn differs(&self, patch: &Patch) -> bool {
        let stored = self.stored.borrow();
        patch
            .iter()
            .any(|(attribute, name)| stored.get(attribute) != name.as_ref())
    }
}
