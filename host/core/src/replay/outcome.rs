//! Which dead letters a replay has settled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Stays;
use super::event_form::EventForm;
use crate::chunk::{Chunk, Value};
use crate::dead_letter::Entry;
use crate::keys;
use crate::types::{Envelope, Op, Timestamp, View};

/// The result of a replay for the dead letters of one view.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// Those that were chosen.
    pub entries: Vec<Entry>,
    /// What is to be written.
    pub rows: Vec<Arc<Chunk>>,
    /// By key (upsert) or id (diff).
    stays: BTreeMap<String, Stays>,
    /// Set if the rows are the original events, which need a write of their own. Internal.
    #[doc(hidden)]
    pub events: Option<EventForm>,
    /// By the id of a written row, the ids of the dead letters that it stands for.
    pub(super) stands_for: BTreeMap<String, Vec<String>>,
    /// The view and the range of dead letters whose rows would be doubled by a second write.
    pub(super) unrepeatable: Option<(String, (Timestamp, Timestamp))>,
    view: u32,
    refused: usize,
}

/// A row that the sink refused again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub(super) view: u32,
    /// Its key (upsert), or its possible ids (diff).
    pub(super) names: Vec<String>,
    pub(super) has_null_key: bool,
    pub(super) is_delete: bool,
}

impl Refusal {
    /// Of row `row` in `chunk`.
    pub fn new(sink_id: &str, view: &View, envelope: Envelope, chunk: &Chunk, row: usize) -> Self {
        let id = |is_snapshot| keys::idempotency_key(sink_id, view, chunk, row, is_snapshot);
        let is_null = |column: &usize| matches!(chunk.columns[*column].get(row), Value::Null);
        let is_upsert = envelope == Envelope::Upsert;
        Self {
            view: chunk.view,
            names: match envelope {
                Envelope::Upsert => vec![keys::correlation_key(sink_id, view, chunk, row)],
                // It is no longer known whether the row was part of a snapshot.
                Envelope::Diff => [false, true].map(id).to_vec(),
            },
            has_null_key: is_upsert && view.key.iter().any(is_null),
            is_delete: chunk.op(row) == Op::Delete,
        }
    }
}

impl Replayed {
    pub(super) fn new(
        view: u32,
        entries: Vec<Entry>,
        chunks: Vec<Chunk>,
        stays: BTreeMap<String, Stays>,
    ) -> Self {
        let chunks = chunks.into_iter().filter(|chunk| chunk.rows() > 0);
        Self {
            entries,
            rows: chunks.map(Arc::new).collect(),
            stays,
            events: None,
            stands_for: BTreeMap::new(),
            unrepeatable: None,
            view,
            refused: 0,
        }
    }

    /// Gives the dead letters with these other keys the outcome of each key's row.
    pub(super) fn add_aliases(&mut self, aliases: BTreeMap<String, BTreeSet<String>>) {
        for (key, names) in aliases {
            if let Some(stays) = self.stays.get(&key).copied() {
                self.stays
                    .extend(names.iter().map(|name| (name.clone(), stays)));
            }
            self.stands_for.entry(key).or_default().extend(names);
        }
    }

    /// The sink refused a row of this key, or with this id.
    pub fn refuse(&mut self, refused: &Refusal) {
        if refused.view != self.view {
            return;
        }
        self.refused += 1;
        let stays = match (refused.has_null_key, refused.is_delete) {
            _ if self.events.is_some() => Stays::EventRefused,
            (false, _) => Stays::Refused,
            (true, false) => Stays::NullKey,
            // The object has no row for the key. If the sink refuses even the delete, the target
            // has none either, so the dead letter is done.
            (true, true) => return,
        };
        for name in &refused.names {
            let ids = self.stands_for.get(name).into_iter().flatten();
            let names = ids.chain([name]).map(|name| (name.clone(), stays));
            self.stays.extend(names);
        }
    }

    /// How many rows were written, once they are.
    pub fn rows_written(&self) -> usize {
        let rows: usize = self.rows.iter().map(|chunk| chunk.rows()).sum();
        rows.saturating_sub(self.refused)
    }

    /// Why a dead letter is kept; `None` if it is done.
    pub fn stays(&self, entry: &Entry) -> Option<Stays> {
        let of = |name| self.stays.get(name).copied();
        of(&entry.key).or_else(|| of(&entry.id))
    }
}
