//! Follows a replayed event that is outdated by the current row of its key, or by a delete.
//!
//! A receiver that stores rows would otherwise keep the old row, or get a deleted one back.
//!
//! ```text
//!   the last event of each key ──> read the key ──> differs? ──> send the event ──> send the row
//! ```
//!
//! A *placeholder* stands for the key in that read and that write. It has the id of the event, whose
//! dead letter stays until the receiver has accepted the row. A replay that fails in between can
//! therefore be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::types::{Envelope, Op, View};
use mz_sink_core::{keys, pairing};

use super::{Replayed, Stays, kept};

/// The category of a placeholder.
const PLACEHOLDER: &str = "mz:follow-up";

pub(super) fn is_placeholder(entry: &Entry) -> bool {
    entry.category == PLACEHOLDER
}

/// Returns the placeholder for the key of `event`.
pub(super) fn placeholder(event: &Entry) -> Entry {
    Entry {
        category: PLACEHOLDER.into(),
        ..event.clone()
    }
}

/// Describes `current` as a change of the row that `event` leaves at the receiver. A condition on
/// previous rows then treats it like any other change.
fn paired(event: &Entry, view: &View, mut current: Chunk) -> Chunk {
    if event.change.op == "delete" && current.op(0) == Op::Put {
        return pairing::of_change(view, None, current);
    }
    let mut before = current.empty_like();
    match kept::push_change(&mut before, view, Envelope::Upsert, event) {
        Ok(()) => {
            // With previous rows, a delete has all values of its row.
            if current.op(0) == Op::Delete {
                current.columns.clone_from(&before.columns);
            }
            pairing::of_change(view, Some(&before), current)
        }
        // The view has other columns now.
        Err(_) => pairing::of_unknown_kind(&current),
    }
}

/// The rows that must follow the outdated events of one replay.
#[derive(Default)]
pub struct FollowUps {
    /// Each row with its placeholder, by the id of the event that it follows.
    rows: BTreeMap<String, (Entry, Chunk)>,
    /// The ids of the events whose keys have no single current row.
    unread: BTreeSet<String>,
    /// The correlation keys of the events that were sent.
    sent: BTreeSet<String>,
    /// The views, if the sink gets previous rows.
    paired_views: Option<Vec<View>>,
    /// The last event of each key that such a sink has accepted.
    accepted: BTreeMap<String, Entry>,
}

impl FollowUps {
    /// Takes the placeholders and their rows out of `current`. The dead letter of each outdated event
    /// in `events` then stays until [`settle`] releases it.
    pub fn plan(
        sink_id: &str,
        views: &[View],
        events: &mut [Replayed],
        current: &mut [Replayed],
        pairs_rows: bool,
    ) -> Self {
        let mut follow_ups = Self {
            paired_views: pairs_rows.then(|| views.to_vec()),
            ..Self::default()
        };
        for group in current {
            follow_ups.take_from(group, sink_id, &views[group.view as usize]);
        }
        for group in events {
            for entry in &group.entries {
                // With plain events, a duplicated key's remaining row is sent once the key is unique.
                // With previous rows, later events assume that the receiver has the key's first row.
                let follows_later = entry.is_withheld() && !pairs_rows;
                let is_unread = follow_ups.unread.contains(&entry.id) && !follows_later;
                if is_unread || follow_ups.rows.contains_key(&entry.id) {
                    group.stays.insert(entry.id.clone(), Stays::NoFollowUp);
                }
            }
        }
        follow_ups
    }

    fn take_from(&mut self, group: &mut Replayed, sink_id: &str, view: &View) {
        let mut placeholders = BTreeMap::new();
        for entry in group.entries.extract_if(.., |entry| is_placeholder(entry)) {
            placeholders.insert(entry.key.clone(), entry);
        }
        if placeholders.is_empty() {
            return;
        }
        let letters = BTreeSet::from_iter(group.entries.iter().map(|entry| &entry.key));
        for chunk in std::mem::take(&mut group.rows) {
            let mut of_letters = chunk.empty_like();
            for row in 0..chunk.rows() {
                let key = keys::correlation_key(sink_id, view, &chunk, row);
                let aliases = group.stands_for.get(&key).into_iter().flatten();
                let names = Vec::from_iter(aliases.chain([&key]));
                let has_letter = names.iter().any(|name| letters.contains(name));
                if has_letter && !group.stays.contains_key(&key) {
                    of_letters.push_from(&chunk, row);
                }
                for mut event in names.iter().filter_map(|name| placeholders.remove(*name)) {
                    if !event.has_values(view, &chunk, row) {
                        // A rejection names the key as the view spells it now.
                        event.key.clone_from(&key);
                        let current = chunk.slice(row..row + 1);
                        self.rows.insert(event.id.clone(), (event, current));
                    }
                }
            }
            if of_letters.rows() > 0 {
                group.rows.push(Arc::new(of_letters));
            }
        }
        self.unread
            .extend(placeholders.into_values().map(|event| event.id));
    }

    /// Returns the rows that must follow the events that were just `sent`. A key needs none if the
    /// receiver has rejected its only event. A rejection does not show which of several it has hit.
    pub fn after(&mut self, sent: &Replayed) -> Option<Replayed> {
        let mut placeholders = Vec::new();
        let mut rows: Option<Chunk> = None;
        for event in &sent.entries {
            let is_first = self.sent.insert(event.key.clone());
            let is_refused = sent.stays(event) == Some(Stays::EventRefused);
            if self.paired_views.is_some() && !is_refused {
                self.accepted.insert(event.key.clone(), event.clone());
            }
            if let Some((placeholder, mut row)) = self.rows.remove(&event.id)
                && !(is_first && is_refused)
            {
                if let Some(views) = &self.paired_views {
                    let last = self.accepted.get(&event.key).unwrap_or(event);
                    row = paired(last, &views[sent.view as usize], row);
                }
                placeholders.push(placeholder);
                let rows = rows.get_or_insert_with(|| row.empty_like());
                rows.push_from(&row, 0);
            }
        }
        let mut following = Replayed::new(sent.view, placeholders, vec![rows?], BTreeMap::new());
        following.is_paired = self.paired_views.is_some();
        Some(following)
    }
}

/// Releases the dead letters of the events after which the receiver has accepted the current row, and
/// removes all placeholders from `written`.
pub fn settle(written: &mut [Replayed]) {
    let mut followed = BTreeSet::new();
    for group in written.iter_mut() {
        for entry in &group.entries {
            if is_placeholder(entry) && group.stays(entry).is_none() {
                followed.insert(entry.id.clone());
            }
        }
        group.entries.retain(|entry| !is_placeholder(entry));
    }
    for group in written {
        let is_released = |id: &String, why| why == Stays::NoFollowUp && followed.contains(id);
        group.stays.retain(|id, why| !is_released(id, *why));
    }
}
