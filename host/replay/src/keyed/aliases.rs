//! Matches a dead letter to its row in the view when the current version of Materialize [prints the
//! key differently](mz_sink_core::spelling).

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::duplicates::Key;
use mz_sink_core::keys;
use mz_sink_core::spelling::Spelling;
use mz_sink_core::types::{Envelope, View};

use super::ViewReplay;
use super::kept::{self, WRONG};

/// Tracks the dead letters whose keys are printed differently by old and new versions of
/// Materialize.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    /// The dead letters' correlation keys, indexed by their key values in the new spelling.
    by_new_spelling: BTreeMap<Key, BTreeSet<String>>,
    /// Maps the correlation key of a row in the view to the correlation keys of the dead letters
    /// that match the row.
    pub(super) found: BTreeMap<String, BTreeSet<String>>,
}

impl Aliases {
    pub(super) fn add(&mut self, view: &View, entry: &Entry) {
        if let Some([_, new]) = spellings(view, entry) {
            let names = self.by_new_spelling.entry(new).or_default();
            names.insert(entry.key.clone());
        }
    }
}

/// Returns the old and the new spelling of a dead letter's key, if they differ.
fn spellings(view: &View, entry: &Entry) -> Option<[Key; 2]> {
    let key = kept::key(view, entry)?;
    let [old, new] =
        [Spelling::Old, Spelling::New].map(|spelling| spelling.of_key(view, key.clone()));
    (old != new).then_some([old, new])
}

impl ViewReplay {
    /// Adds the view's row at index `row` to the replay if its key matches a dead letter's key in
    /// the old or the new spelling. `key` is the row's correlation key.
    pub(super) fn resolve_aliases(&mut self, key: &str, row: usize) {
        if self.aliases.by_new_spelling.is_empty() {
            return;
        }
        let new = Spelling::New.of_key(&self.view, keys::key(&self.view, &self.rows, row));
        let Some(names) = self.aliases.by_new_spelling.get(&new) else {
            return;
        };
        let is_last = names
            .iter()
            .any(|name| self.selected.may_write_last(name) == Some(true));
        self.selected.add(key, is_last);
        if names.iter().any(|name| self.just_duplicated.contains(name)) {
            self.just_duplicated.insert(key.into());
        }
        for name in names {
            self.selected.find(name);
        }
        self.aliases.found.insert(key.into(), names.clone());
    }

    /// Adds a second delete, with the old spelling of the key, when a repair removes an extra row
    /// from the target. A repair knows only the new spelling, but the target may have derived the
    /// row's id from either spelling.
    pub(super) fn delete_old_spelling(&mut self, entry: &Entry) {
        if let Some([old, _]) = spellings(&self.view, entry)
            && entry.category == WRONG
        {
            let texts = self.view.key_names().into_iter().zip(old).collect();
            let rows = &mut self.rows;
            let envelope = Envelope::Upsert;
            // This cannot fail, because the preceding delete had the same columns.
            let _ = kept::push(rows, &self.view, envelope, &texts, self.last, "delete");
        }
    }
}
