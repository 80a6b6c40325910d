//! The fields of the control document.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::View;
use mz_sink_guest::convergent::{Commit, Incarnations, Retired, Stored};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Document;
use crate::config;
use crate::partitions::Partitions;
use crate::restores::IndexState;

/// The largest frontier that readers see, for a view that has ended: JavaScript rounds larger numbers.
const MAX_FRONTIER: u64 = (1 << 53) - 1;

/// The stored control document. Older documents lack the fields that have a default.
#[derive(Serialize, Deserialize)]
pub(super) struct Content {
    /// The host's text.
    checkpoint: String,
    /// Every change before this time is in the active indices. Null before the first commit.
    frontier: Option<u64>,
    /// The index of each view, by the view's name. Null for a view that has no index yet.
    active: Map<String, Value>,
    #[serde(default)]
    retired: Vec<RetiredIndex>,
    /// The [form](super::form) of the documents of all views that are not in `forms`.
    #[serde(default)]
    form: Option<Value>,
    /// The form of each other view, by the view's name.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    forms: Map<String, Value>,
    /// See [`Document::former_aliases`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    aliases: BTreeMap<String, String>,
    /// The state of each active index and partition, by the index's name.
    #[serde(default)]
    pub(super) indices: BTreeMap<String, IndexState>,
    /// Whether an index cannot be used any more, and an operator has asked for a snapshot.
    #[serde(default)]
    awaits_snapshot: bool,
    /// Milliseconds since 1970.
    written_at: u64,
}

/// An index that was active once.
#[derive(Serialize, Deserialize)]
struct RetiredIndex {
    index: String,
    /// When the index was retired, in milliseconds since 1970.
    at: u64,
}

impl Content {
    /// The checkpoint and the indices of `views`. `None` if an entry of `active` is not a name.
    pub(super) fn into_stored(self, views: &[View]) -> Option<Stored> {
        let mut active = Vec::new();
        for view in views {
            match self.active.get(&view.name) {
                None | Some(Value::Null) => active.push(None),
                Some(Value::String(index)) => active.push(Some(index.clone())),
                Some(_) => return None,
            }
        }
        let retired = self.retired.into_iter().map(|retired| Retired {
            name: retired.index,
            at_ms: retired.at,
        });
        Some(Stored {
            text: self.checkpoint,
            incarnations: Incarnations {
                active,
                retired: retired.collect(),
            },
        })
    }
}

impl Document {
    /// The document that commits `next`.
    pub(super) fn next_content(
        &self,
        next: &Stored,
        commit: Commit,
        awaits_snapshot: bool,
    ) -> Content {
        let mut active = Map::new();
        for (view, index) in self.views.iter().zip(&next.incarnations.active) {
            active.insert(view.name.clone(), json!(index));
        }
        let retired = next
            .incarnations
            .retired
            .iter()
            .map(|retired| RetiredIndex {
                index: retired.name.clone(),
                at: retired.at_ms,
            });
        let mut indices = self.states.clone();
        let active_indices = next.incarnations.active.iter().flatten();
        let partitions = active_indices.flat_map(|index| self.partitions(index).values());
        let partitions = BTreeSet::from_iter(partitions);
        indices.retain(|index, _| next.incarnations.is_active(index) || partitions.contains(index));
        let forms = self.next_forms(&active);
        Content {
            checkpoint: next.text.clone(),
            frontier: commit.frontier.map(|frontier| frontier.min(MAX_FRONTIER)),
            active,
            retired: retired.collect(),
            form: Some(forms.shared),
            forms: forms.exceptions,
            aliases: self.former_aliases(),
            indices,
            awaits_snapshot,
            written_at: commit.at_ms,
        }
    }

    /// The partitions of an index, including the changes that the next commit will store.
    pub(crate) fn partitions(&self, index: &str) -> &Partitions {
        static NONE: Partitions = Partitions::new();
        self.states
            .get(index)
            .map_or(&NONE, |state| &state.partitions)
    }

    /// The partitions of an index in the known document.
    pub(crate) fn stored_partitions(&self, index: &str) -> Partitions {
        Partitions::deserialize(&self.stored("indices")[index]["partitions"]).unwrap_or_default()
    }

    /// A field of the known document. Null if the field or the document is absent.
    pub(super) fn stored(&self, field: &str) -> &Value {
        match &self.known {
            Some(known) => &known.source[field],
            None => &Value::Null,
        }
    }

    /// The entries of an object in the known document.
    fn stored_entries(&self, field: &'static str) -> impl Iterator<Item = (&String, &Value)> {
        self.stored(field).as_object().into_iter().flatten()
    }

    /// Whether a snapshot will replace what is in the indices, even if they cannot be used any more.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        *self.stored("awaits_snapshot") == true
    }

    /// The active indices in the known document, including those of views that are no longer configured.
    pub(crate) fn indices(&self) -> impl Iterator<Item = String> {
        let entries = self.stored_entries("active");
        entries.filter_map(|(_, index)| index.as_str().map(str::to_owned))
    }

    /// The aliases that only earlier configurations had, each with the name of its view. Readers may still
    /// use them. The alias of a view depends on whether the sink has one view or several.
    pub(crate) fn former_aliases(&self) -> BTreeMap<String, String> {
        let mut aliases = BTreeMap::new();
        for (alias, view) in self.stored_entries("aliases") {
            if let Some(view) = view.as_str() {
                aliases.insert(alias.clone(), view.to_owned());
            }
        }
        let stored_views = self.stored_entries("active").count();
        for (view, _) in self.stored_entries("active") {
            let stored_alias = config::alias(&self.index, view, stored_views);
            aliases.insert(stored_alias, view.clone());
        }
        for view in &self.views {
            let current_alias = config::alias(&self.index, &view.name, self.views.len());
            aliases.remove(&current_alias);
        }
        aliases
    }
}
