//! Finds the row of a dead letter whose key the server now [spells](crate::spelling) in another way.

use std::collections::{BTreeMap, BTreeSet};

use super::ViewReplay;
use super::kept::{self, WRONG};
use crate::dead_letter::Entry;
use crate::duplicates::Key;
use crate::keys;
use crate::spelling::Spelling;
use crate::types::{Envelope, View};

/// The correlation keys of the dead letters whose keys have two spellings.
#[derive(Debug, Default)]
pub(super) struct Aliases {
    by_new_spelling: BTreeMap<Key, BTreeSet<String>>,
    /// By the correlation key of the view's row.
    pub(super) found: BTreeMap<String, BTreeSet<String>>,
}

impl Aliases {
    pub(super) fn new(view: &View, entries: &[Entry]) -> Self {
        let mut aliases = Self::default();
        for entry in entries {
            if let Some([_, new]) = spellings(view, entry) {
                let names = aliases.by_new_spelling.entry(new).or_default();
                names.insert(entry.key.clone());
            }
        }
        aliases
    }
}

/// The old and the new spelling of a dead letter's key, if they differ.
fn spellings(view: &View, entry: &Entry) -> Option<[Key; 2]> {
    let key = kept::key(view, entry)?;
    let [old, new] = [Spelling::Old, Spelling::New].map(|it| it.of_key(view, key.clone()));
    (old != new).then_some([old, new])
}

impl ViewReplay {
    /// Selects the row with the correlation key `key` if a dead letter names it in either spelling.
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
            .any(|name| self.wanted.get(name) == Some(&true));
        self.wanted.insert(key.into(), is_last);
        if names.iter().any(|name| self.just_duplicated.contains(name)) {
            self.just_duplicated.insert(key.into());
        }
        for name in names {
            self.missing.remove(name);
        }
        self.aliases.found.insert(key.into(), names.clone());
    }

    /// Also deletes an extra row under the old spelling of its key. A repair knows only the new one, and a
    /// target may derive its ids from either.
    pub(super) fn delete_old_spelling(&mut self, entry: &Entry) {
        if let Some([old, _]) = spellings(&self.view, entry).filter(|_| entry.category == WRONG) {
            let texts = self.view.key_names().into_iter().zip(old).collect();
            let (rows, envelope) = (&mut self.rows, Envelope::Upsert);
            // It has the columns of the delete before it.
            let _ = kept::push(rows, &self.view, envelope, &texts, self.last, "delete");
        }
    }
}
