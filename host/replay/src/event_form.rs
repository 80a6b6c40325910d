//! Reconstructs the original form of a dead-lettered event: its columns, and the kind of batch that
//! contained it.

use mz_sink_core::dead_letter::{Entry, IN_RESYNC};
use mz_sink_core::pairing::{extended, reserved_column, strip};
use mz_sink_core::typed::add_element_types;
use mz_sink_core::types::View;

use super::Stays;

/// The kind of batch that an event was in, which affects its idempotency key and its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The event was an ordinary change.
    Change,
    /// The event was a row of a snapshot.
    Snapshot,
    /// The event was part of a resync, which sends the difference between the view and the ledger.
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

/// The properties that consecutive events must share to be sent in one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventForm {
    /// The kind of batch that the events were originally in.
    pub kind: EventKind,
    /// The view's columns and key at the time when the events were rejected.
    pub view: View,
    pub(super) is_paired: bool,
}

impl EventForm {
    pub(super) fn of(entry: &Entry, now: &View) -> Result<Self, Stays> {
        let shape = entry.shape();
        let values = entry.text.as_ref().ok_or(Stays::NoValues)?;
        // Older dead letters store column names without types. Take the types from the current
        // view, which works as long as it still has all of those columns.
        let mut columns = shape.columns.unwrap_or_else(|| {
            let mut columns = match reserved_column(now) {
                None => extended(now).columns,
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
            is_paired: reserved_column(now).is_none() && strip(&mut columns),
            view: View::with_key(&now.name, columns, &key).ok_or(Stays::OtherColumns)?,
        })
    }
}
