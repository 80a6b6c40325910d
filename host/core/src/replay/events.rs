//! Repeats the events of dead letters, with their payloads and idempotency keys. Internal
//! to the host; not a stable API.

use std::collections::BTreeMap;

use super::{Replayed, Stays, kept};
use crate::chunk::Chunk;
use crate::dead_letter::{Entry, IN_RESYNC, KEY_VIOLATION};
use crate::pairing;
use crate::typed::add_element_types;
use crate::types::{Envelope, View};

/// The kind of batch that an event was in. Its key and its payload depend on that.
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

/// What consecutive events must share to be sent in one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventForm {
    /// The kind of their batch.
    pub kind: EventKind,
    /// Their view as it was then.
    pub view: View,
    is_paired: bool,
}

impl EventForm {
    fn of(entry: &Entry, now: &View) -> Result<Self, Stays> {
        let (shape, values) = (entry.shape(), entry.text.as_ref().ok_or(Stays::NoValues)?);
        // An older dead letter has only names. Their types are known while the view has them all.
        let mut columns = shape.columns.unwrap_or_else(|| {
            let mut columns = match pairing::reserved_column(now) {
                None => pairing::extended(now).columns,
                Some(_) => now.columns.clone(),
            };
            columns.retain(|column| values.contains_key(&column.name));
            columns
        });
        if columns.len() != values.len() {
            return Err(Stays::OtherColumns);
        }
        // The event may have been rejected before typed values were turned on.
        for column in &now.columns {
            add_element_types(&mut columns, &column.name, column.ty.sql_name());
        }
        let key = shape.key_columns.unwrap_or_else(|| now.key_names());
        Ok(Self {
            kind: EventKind::of(entry),
            is_paired: pairing::reserved_column(now).is_none() && pairing::strip(&mut columns),
            view: View::with_key(&now.name, columns, &key).ok_or(Stays::OtherColumns)?,
        })
    }
}

/// Rebuilds the event of a dead letter as a chunk of one row.
fn event(
    entry: &Entry,
    (index, now): (u32, &View),
    envelope: Envelope,
    pairs_rows: bool,
) -> Result<(EventForm, Chunk), Stays> {
    let form = EventForm::of(entry, now)?;
    let is_update = form.is_paired && entry.text.as_ref().is_some_and(pairing::is_update);
    // As a plain event, an update would be its addition without its retraction.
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

/// Takes the dead letters that are events out of `entries`, and returns them in their original order, as
/// runs of one form. One that cannot be rebuilt stays, because it is the only copy of its event.
pub fn take(
    entries: &mut Vec<Entry>,
    view @ (index, _): (u32, &View),
    envelope: Envelope,
    pairs_rows: bool,
) -> Vec<Replayed> {
    entries.sort_by_key(|entry| (entry.change.time, entry.change.ordinal));
    let is_event = |it: &mut Entry| !matches!(it.category.as_str(), KEY_VIOLATION | kept::WRONG);
    let mut runs: Vec<(EventForm, Chunk, Vec<Entry>)> = Vec::new();
    let (mut left, mut stays) = (Vec::new(), BTreeMap::new());
    for entry in entries.extract_if(.., is_event) {
        match (event(&entry, view, envelope, pairs_rows), runs.last_mut()) {
            (Ok((form, row)), Some((last, rows, entries))) if form == *last => {
                rows.push_from(&row, 0);
                entries.push(entry);
            }
            (Ok((form, row)), _) => runs.push((form, row, vec![entry])),
            (Err(why), _) => {
                stays.insert(entry.id.clone(), why);
                left.push(entry);
            }
        }
    }
    let runs = runs.into_iter().map(|(form, rows, entries)| {
        let mut replayed = Replayed::new(index, entries, vec![rows], BTreeMap::new());
        replayed.events = Some(form);
        replayed
    });
    let left = (!left.is_empty()).then(|| Replayed::new(index, left, Vec::new(), stays));
    runs.chain(left).collect()
}
