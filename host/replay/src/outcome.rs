//! Tracks which dead letters a replay has resolved, and which must remain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::keys;
use mz_sink_core::release::Segment;
use mz_sink_core::types::{Envelope, Op, Timestamp, View};

use super::event_form::EventForm;
use super::kept::WRONG;
use super::{PackedKeys, Stays};

/// The result of a replay for the dead letters of one view.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// The dead letters that were selected for the replay.
    pub entries: Vec<Entry>,
    /// The selected entries that have only their keys.
    pub keys: PackedKeys,
    /// The rows to write to the sink, after the `spilled` ones.
    pub rows: Vec<Arc<Chunk>>,
    /// The rows from [`ViewRead::take_rows`](crate::read::ViewRead::take_rows), which the caller adds.
    pub spilled: Vec<Segment>,
    /// The correlation keys whose rows the caller must leave out of `spilled`.
    pub outdated: BTreeSet<String>,
    /// Why dead letters must remain, by correlation key (upsert) or by id (diff).
    pub(super) stays: BTreeMap<String, Stays>,
    /// The form of the events, if `rows` are the dead letters' original events. Such rows need a
    /// separate write.
    pub events: Option<EventForm>,
    /// Whether `rows` are current rows that already have the columns of previous rows.
    pub is_paired: bool,
    /// Maps each written row to the dead letters that it resolves. Both are identified by id or by
    /// correlation key.
    pub(super) stands_for: BTreeMap<String, Vec<String>>,
    /// The view's name and the timestamp range of the dead letters that must not be replayed again,
    /// because the target would count their rows twice.
    pub(super) unrepeatable: Option<(String, (Timestamp, Timestamp))>,
    pub(super) view: u32,
    refused: usize,
}

/// A replayed row that the sink rejected again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub(super) view: u32,
    /// The row's correlation key (upsert), or the idempotency keys that it may have (diff).
    pub(super) names: Vec<String>,
    pub(super) has_null_key: bool,
    pub(super) is_delete: bool,
}

impl Refusal {
    /// Describes the rejection of the row at index `row` of `chunk`.
    pub fn new(sink_id: &str, view: &View, envelope: Envelope, chunk: &Chunk, row: usize) -> Self {
        let id = |is_snapshot| keys::idempotency_key(sink_id, view, chunk, row, is_snapshot);
        let is_null = |column: &usize| matches!(chunk.columns[*column].get(row), Value::Null);
        let is_upsert = envelope == Envelope::Upsert;
        Self {
            view: chunk.view,
            names: match envelope {
                Envelope::Upsert if view.keeps_history => {
                    vec![keys::correlation_key(sink_id, view, chunk, row), id(false)]
                }
                Envelope::Upsert => vec![keys::correlation_key(sink_id, view, chunk, row)],
                // The idempotency key depends on whether the row was part of a snapshot. That is
                // unknown here, so compute both variants.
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
            keys: PackedKeys::default(),
            spilled: Vec::new(),
            outdated: BTreeSet::new(),
            rows: chunks.map(Arc::new).collect(),
            stays,
            events: None,
            is_paired: false,
            stands_for: BTreeMap::new(),
            unrepeatable: None,
            view,
            refused: 0,
        }
    }

    /// Links each view row in `aliases` to the dead letters that spell its key differently. Those
    /// dead letters are then resolved or kept according to the outcome for that row.
    pub(super) fn add_aliases(&mut self, aliases: BTreeMap<String, BTreeSet<String>>) {
        for (key, names) in aliases {
            if let Some(stays) = self.stays.get(&key).copied() {
                self.stays
                    .extend(names.iter().map(|name| (name.clone(), stays)));
            }
            self.stands_for.entry(key).or_default().extend(names);
        }
    }

    /// Records that the sink rejected a replayed row, so that the matching dead letters remain.
    pub fn refuse(&mut self, refused: &Refusal) {
        if refused.view != self.view {
            return;
        }
        self.refused += 1;
        let stays = match (refused.has_null_key, refused.is_delete) {
            _ if self.events.is_some() => Stays::EventRefused,
            (false, _) => Stays::Refused,
            (true, false) => Stays::NullKey,
            // The replay sent a delete for a key that contains NULL, so the view has no such row.
            // If the sink rejects even the delete, it cannot have stored the row either. The dead
            // letter is therefore resolved.
            (true, true) => return,
        };
        for name in &refused.names {
            let ids = self.stands_for.get(name).into_iter().flatten();
            let names = ids.chain([name]).map(|name| (name.clone(), stays));
            self.stays.extend(names);
        }
    }

    /// Keeps only the dead letters of `rows`, which a failed write has delivered or rejected.
    pub fn retain(&mut self, rows: &[Refusal]) {
        let rows = rows.iter().filter(|row| row.view == self.view);
        let aliases = |name| self.stands_for.get(name).into_iter().flatten();
        let names: BTreeSet<_> = (rows.flat_map(|row| &row.names))
            .flat_map(|name| aliases(name).chain([name]))
            .collect();
        let is_kept = |entry: &Entry| names.contains(&entry.key) || names.contains(&entry.id);
        self.entries.retain(is_kept);
        self.keys.retain(is_kept);
    }

    /// Whether the entries come from a comparison with the target.
    pub fn is_repair(&self) -> bool {
        self.keys.has_category(WRONG) || self.entries.iter().any(|entry| entry.category == WRONG)
    }

    /// Iterates over all selected entries, each with the reason why it was not written, if any.
    pub fn outcomes(&self) -> impl Iterator<Item = (Entry, Option<Stays>)> {
        let entries = self.entries.iter().cloned().chain(self.keys.iter());
        entries.map(|entry| {
            let stays = self.stays(&entry);
            (entry, stays)
        })
    }

    /// Returns all rows to write, in their order.
    pub fn segments(&self) -> impl Iterator<Item = Segment> {
        let in_memory = self.rows.iter().cloned().map(Segment::alone);
        self.spilled.iter().cloned().chain(in_memory)
    }

    /// Whether every entry has a row to write.
    pub(super) fn is_complete(&self) -> bool {
        self.stays.is_empty()
    }

    /// Returns the number of rows that the sink accepted. Only meaningful after the write.
    pub fn rows_written(&self) -> usize {
        let rows: usize = self.segments().map(|segment| segment.rows).sum();
        rows.saturating_sub(self.refused)
    }

    /// Returns why a dead letter must remain, or `None` if the replay has resolved it.
    pub fn stays(&self, entry: &Entry) -> Option<Stays> {
        let of = |name| self.stays.get(name).copied();
        if entry.version {
            return match of(&entry.id) {
                Some(Stays::Refused) => Some(Stays::VersionRefused),
                stays => stays,
            };
        }
        of(&entry.key).or_else(|| of(&entry.id))
    }
}
