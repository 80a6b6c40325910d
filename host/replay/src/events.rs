//! Replays dead letters as their original events, with the same payloads and idempotency keys.

use std::collections::{BTreeMap, BTreeSet};

pub use super::event_form::{EventForm, EventKind};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::pairing;
use mz_sink_core::types::{Envelope, View};

use super::{Replayed, Stays, follow_up, kept};

/// Rebuilds the event of a dead letter as a chunk of one row.
fn event(
    entry: &Entry,
    (index, now): (u32, &View),
    envelope: Envelope,
    pairs_rows: bool,
) -> Result<(EventForm, Chunk), Stays> {
    let form = EventForm::of(entry, now)?;
    let is_update = form.is_paired && entry.text.as_ref().is_some_and(pairing::is_update);
    // Without pairing, an update would be sent as only its addition, and the retraction would be
    // lost.
    if is_update && !pairs_rows && envelope == Envelope::Diff {
        return Err(Stays::PairedUpdate);
    }
    if envelope == Envelope::Upsert && form.view.key.is_empty() {
        return Err(Stays::OtherColumns);
    }
    let extended = (pairs_rows && form.is_paired).then(|| pairing::extended(&form.view));
    let view = extended.as_ref().unwrap_or(&form.view);
    let mut row = Chunk::new(index, view.columns.iter().map(|c| &c.ty));
    kept::push_change(&mut row, view, envelope, entry)?;
    if pairs_rows && !form.is_paired {
        row = pairing::of_unknown_kind(&row);
    }
    Ok((form, row))
}

/// Appends the change of a dead letter to `rows`, in the current columns of `view`. Returns false if
/// the dead letter lacks one of those columns, or has a value of another type.
pub fn push_change(rows: &mut Chunk, view: &View, envelope: Envelope, entry: &Entry) -> bool {
    kept::push_change(rows, view, envelope, entry).is_ok()
}

/// Removes the dead letters that are events from `entries`, and returns them in their original
/// order, grouped into runs with the same [`EventForm`]. A dead letter whose event cannot be
/// rebuilt is kept, because it is the only copy of that event.
///
/// Adds a [placeholder](follow_up) to `entries` for each key whose last event is not in `current`.
pub fn take(
    entries: &mut Vec<Entry>,
    view @ (index, now): (u32, &View),
    envelope: Envelope,
    pairs_rows: bool,
    current: &BTreeSet<String>,
) -> Vec<Replayed> {
    entries.sort_by_key(|entry| (entry.change.time, entry.change.ordinal));
    let is_event = |entry: &mut Entry| !entry.is_duplicated_key() && entry.category != kept::WRONG;
    let mut events = Vec::new();
    let mut left = Vec::new();
    let mut stays = BTreeMap::new();
    let mut last_of_key = BTreeMap::new();
    for entry in entries.extract_if(.., is_event) {
        match event(&entry, view, envelope, pairs_rows) {
            Ok((form, row)) => {
                last_of_key.insert(entry.key.clone(), events.len());
                events.push((form, row, entry));
            }
            Err(why) => {
                stays.insert(entry.id.clone(), why);
                left.push(entry);
            }
        }
    }
    // The order of events does not matter to a receiver that counts rows.
    let has_keys = (envelope == Envelope::Upsert || pairs_rows) && !now.key.is_empty();
    let mut runs: Vec<(EventForm, Chunk, Vec<Entry>)> = Vec::new();
    let mut placeholders = 0_usize;
    let mut has_ended = false;
    for (position, (form, row, entry)) in events.into_iter().enumerate() {
        let may_be_outdated =
            has_keys && last_of_key[&entry.key] == position && !current.contains(&entry.id);
        if may_be_outdated {
            entries.push(follow_up::placeholder(&entry));
            placeholders += 1;
        }
        match runs.last_mut() {
            Some((last, rows, run)) if form == *last && !has_ended => {
                rows.push_from(&row, 0);
                run.push(entry);
            }
            _ => runs.push((form, row, vec![entry])),
        }
        // Current rows follow their run. Runs start small, so that a quota lets some keys finish.
        has_ended = may_be_outdated && placeholders.is_power_of_two();
    }
    let runs = runs.into_iter().map(|(form, rows, entries)| {
        let mut replayed = Replayed::new(index, entries, vec![rows], BTreeMap::new());
        replayed.events = Some(form);
        replayed
    });
    let left = (!left.is_empty()).then(|| Replayed::new(index, left, Vec::new(), stays));
    runs.chain(left).collect()
}
