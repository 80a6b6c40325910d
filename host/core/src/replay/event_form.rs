//! The kind of batch and the columns that the event of a dead letter had.

use super::Stays;
use crate::dead_letter::{Entry, IN_RESYNC};
use crate::pairing::columns::{extended, reserved_column, strip};
use crate::typed::add_element_types;
use crate::types::View;

/// The kind of batch that an event was in. Its key and its payload depend on that.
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

/// What consecutive events must share to be sent in one batch.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventForm {
    /// The kind of their batch.
    pub kind: EventKind,
    /// Their view as it was then.
    pub view: View,
    pub(super) is_paired: bool,
}

impl EventForm {
    pub(super) fn of(entry: &Entry, now: &View) -> Result<Self, Stays> {
        let (shape, values) = (entry.shape(), entry.text.as_ref().ok_or(Stays::NoValues)?);
        // An older dead letter has only names. Their types are known while the view has them all.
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
