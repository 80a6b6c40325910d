//! Repeats the events of dead letters, with their payloads and idempotency keys.

use std::collections::BTreeMap;

use super::{Replayed, Stays, kept};
use crate::chunk::Chunk;
use crate::dead_letter::{Entry, IN_RESYNC};
use crate::pairing;
use crate::types::{Envelope, View};

/// The kind of batch that an event was in. Its key and its payload depend on that. Internal.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// Ordinary changes.
    Change,
    /// A snapshot.
    Snapshot,
    /// A resync.
    Resync,
}

impl EventKind {
    fn of(entry: &Entry) -> Self {
        match (entry.snapshot, entry.message.ends_with(IN_RESYNC)) {
            (false, false) => Self::Change,
            (true, false) => Self::Snapshot,
            (_, true) => Self::Resync,
        }
    }
}

/// Returns the events of one view in their original order, as runs of one kind. Also returns the dead
/// letters that have no event to repeat, whose keys get their current rows instead. Internal.
#[doc(hidden)]
pub fn events(
    index: u32,
    view: &View,
    envelope: Envelope,
    mut entries: Vec<Entry>,
) -> (Vec<Replayed>, Vec<Entry>) {
    entries.sort_by_key(|entry| (entry.change.time, entry.change.ordinal));
    if envelope == Envelope::Diff && !view.key.is_empty() {
        for values in entries.iter_mut().filter_map(|entry| entry.text.as_mut()) {
            pairing::fill_added_columns(view, values);
        }
    }
    let (mut runs, mut others) = (Vec::new(), Vec::new());
    if envelope == Envelope::Diff && pairing::reserved_column(view).is_none() {
        // As a plain event, an update would be its addition without its retraction.
        let is_update = |entry: &mut Entry| entry.text.as_ref().is_some_and(pairing::is_update);
        let updates: Vec<_> = entries.extract_if(.., is_update).collect();
        let stays = updates
            .iter()
            .map(|it| (it.id.clone(), Stays::PairedUpdate));
        let stays: BTreeMap<_, _> = stays.collect();
        runs.extend((!stays.is_empty()).then(|| Replayed::new(index, updates, Vec::new(), stays)));
    }
    for run in entries.chunk_by(|a, b| EventKind::of(a) == EventKind::of(b)) {
        let mut rows = Chunk::new(index, view.columns.iter().map(|c| &c.ty));
        let mut repeated = Vec::new();
        for entry in run {
            let is_event = !matches!(entry.category.as_str(), "key-violation" | kept::WRONG);
            if is_event && kept::push_change(&mut rows, view, envelope, entry).is_ok() {
                repeated.push(entry.clone());
            } else {
                others.push(entry.clone());
            }
        }
        if let Some(kind) = repeated.first().map(EventKind::of) {
            let mut replayed = Replayed::new(index, repeated, vec![rows], BTreeMap::new());
            replayed.events = Some(kind);
            runs.push(replayed);
        }
    }
    (runs, others)
}
