//! Chooses the row that a repair writes for a duplicated key, or that follows the replay of a withheld
//! row. It picks the row whose text form sorts first, as a running sink does when it watches for
//! duplicate keys.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_core::chunk::{Chunk, Value};
use mz_sink_core::dead_letter::WITHHELD;
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::release::StreamError;
use mz_sink_core::types::{Envelope, Timestamp, View};
use mz_sink_core::{keys, text};

use super::{ReplayError, Stays, ViewReplay, kept};
use crate::follow_up::is_placeholder;

/// Collects the first row of each duplicated key of a [`ViewReplay`]. The caller reads the same
/// timestamps again with the diff envelope, which shows every row of a key.
#[derive(Debug)]
pub(crate) struct FirstRows {
    sink_id: String,
    view: View,
    as_of: Timestamp,
    scratch: Chunk,
    /// Maps each correlation key to the text values of its first row in sort order, among the rows
    /// read so far.
    rows: BTreeMap<String, Option<Vec<Option<String>>>>,
    /// Whether the rows only follow replayed events, so that their keys keep their dead letters.
    only_follows: bool,
}

impl FirstRows {
    /// Processes one row of the view's snapshot, or of the changes that follow it.
    ///
    /// # Errors
    /// Returns an error if the row cannot be decoded.
    pub(crate) fn accept(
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
            // The key changed after the snapshot, so the row chosen from the snapshot may be gone.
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

impl ViewReplay {
    /// Returns a collector for the duplicated keys that the replay found, or `None` if there are
    /// none.
    pub(crate) fn duplicates(&self) -> Option<FirstRows> {
        let duplicated = self
            .stays
            .iter()
            .filter(|(_, reason)| **reason == Stays::KeyViolation);
        let rows = BTreeMap::from_iter(duplicated.map(|(key, _)| (key.clone(), None)));
        (!rows.is_empty()).then(|| FirstRows {
            sink_id: self.sink_id.clone(),
            view: self.view.clone(),
            as_of: self.as_of,
            scratch: self.rows.empty_like(),
            rows,
            only_follows: false,
        })
    }

    /// Like [`Self::duplicates`], but only for the keys whose last replayed event is a withheld row.
    pub(crate) fn duplicates_to_follow(&self) -> Option<FirstRows> {
        let mut first = self.duplicates()?;
        let withheld = self.entries.letters.iter();
        let withheld = withheld.filter(|entry| is_placeholder(entry) && entry.message == WITHHELD);
        let keys = BTreeSet::from_iter(withheld.map(|entry| &entry.key));
        first.rows.retain(|key, _| keys.contains(key));
        first.only_follows = true;
        (!first.rows.is_empty()).then_some(first)
    }

    /// Adds the collected rows to the replay. A key for which no row was collected keeps its dead
    /// letter, and is not deleted from the target.
    pub(crate) fn add_first_rows(&mut self, first: FirstRows) {
        for (key, texts) in first.rows {
            let Some(texts) = texts else { continue };
            let names = self.view.columns.iter().map(|column| column.name.clone());
            let texts = BTreeMap::from_iter(names.zip(texts));
            let rows = &mut self.rows;
            let view = &self.view;
            if kept::push(rows, view, Envelope::Upsert, &texts, self.last, "upsert").is_err() {
                continue;
            }
            if first.only_follows {
                self.followed.insert(key);
            } else {
                self.stays.remove(&key);
            }
        }
    }
}
