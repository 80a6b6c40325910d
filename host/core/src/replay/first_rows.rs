//! Finds the row that a repair writes for a duplicated key: the first by text, as the key watch does.

use std::collections::BTreeMap;

use super::{ReplayError, Stays, ViewReplay, kept};
use crate::chunk::{Chunk, Value};
use crate::decode::{Decoded, Decoder, Fields};
use crate::release::StreamError;
use crate::types::{Envelope, Timestamp, View};
use crate::{keys, text};

/// The first row of each duplicated key of a [`ViewReplay`]. It reads the same times again, with the
/// diff envelope.
#[derive(Debug)]
pub struct FirstRows {
    sink_id: String,
    view: View,
    as_of: Timestamp,
    scratch: Chunk,
    /// The texts of each key's first row so far.
    rows: BTreeMap<String, Option<Vec<Option<String>>>>,
}

impl FirstRows {
    /// Takes one row of the snapshot, or of the changes that follow.
    ///
    /// # Errors
    /// Returns an error if it is not a row of the view.
    pub fn accept(
        &mut self,
        decoder: &Decoder,
        row: &(impl Fields + ?Sized),
    ) -> Result<(), ReplayError> {
        self.scratch.truncate(0);
        let decoded = decoder.decode(row, &mut self.scratch);
        let Decoded::Change(time) = decoded.map_err(|e| StreamError::from(e).at(decoder, row))?
        else {
            return Ok(());
        };
        let key = keys::correlation_key(&self.sink_id, &self.view, &self.scratch, 0);
        if time > self.as_of {
            // Its row in the snapshot may be gone.
            self.rows.remove(&key);
        } else if let Some(first) = self.rows.get_mut(&key) {
            let columns = self.view.columns.iter().zip(&self.scratch.columns);
            let texts = columns.map(|(column, data)| match data.get(0) {
                Value::Null => None,
                value => Some(text::to_string(value, &column.ty)),
            });
            let texts = Vec::from_iter(texts);
            if first.as_ref().is_none_or(|first| texts < *first) {
                *first = Some(texts);
            }
        }
        Ok(())
    }
}

/// Internal.
#[doc(hidden)]
impl ViewReplay {
    /// `None` if no key was found duplicated.
    pub fn duplicates(&self) -> Option<FirstRows> {
        let duplicated = self.stays.iter().filter(|it| *it.1 == Stays::KeyViolation);
        let rows = BTreeMap::from_iter(duplicated.map(|(key, _)| (key.clone(), None)));
        (!rows.is_empty()).then(|| FirstRows {
            sink_id: self.sink_id.clone(),
            view: self.view.clone(),
            as_of: self.as_of,
            scratch: self.rows.empty_like(),
            rows,
        })
    }

    /// Writes these rows for their keys. A key without one stays, and is not deleted.
    pub fn add_first_rows(&mut self, first: FirstRows) {
        for (key, texts) in first.rows {
            let Some(texts) = texts else { continue };
            let names = self.view.columns.iter().map(|it| it.name.clone());
            let texts = BTreeMap::from_iter(names.zip(texts));
            let (rows, view) = (&mut self.rows, &self.view);
            if kept::push(rows, view, Envelope::Upsert, &texts, self.last, "upsert").is_ok() {
                self.stays.remove(&key);
            }
        }
    }
}
