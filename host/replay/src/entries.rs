//! What a replay or a repair is asked to write.

use std::borrow::Cow;
use std::sync::Arc;

use mz_sink_core::dead_letter::Entry;
use mz_sink_core::types::Timestamp;

use crate::kept::{WRONG, wrong_entry};

/// The dead letters of a replay, or the wrong keys of a repair.
#[derive(Clone, Debug, Default)]
pub struct Entries {
    /// The dead letters with all their values.
    pub letters: Vec<Entry>,
    /// The entries of which only the keys are needed.
    pub keys: PackedKeys,
}

impl Entries {
    /// Iterates over the whole dead letters, and then over the packed entries.
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, Entry>> {
        let letters = self.letters.iter().map(Cow::Borrowed);
        letters.chain(self.keys.iter().map(Cow::Owned))
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.letters.len() + self.keys.len()
    }

    /// Returns whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a dead letter whose key is to be written as its view has it now, and drops its other values.
    pub fn push_key(&mut self, mut letter: Entry) {
        match letter.row_key() {
            Some(key) => {
                letter.text = Some(key);
                self.keys.push(letter);
            }
            None => self.letters.push(letter),
        }
    }

    /// Returns each entry unpacked, which takes far more memory.
    pub(crate) fn into_letters(mut self) -> Vec<Entry> {
        self.letters.extend(self.keys.iter());
        self.letters
    }

    /// Removes the entries of a view.
    pub fn remove_view(&mut self, name: &str) {
        self.letters.retain(|entry| entry.view != name);
        self.keys.groups.retain(|keys| keys.view != name);
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(mut letters: Vec<Entry>) -> Self {
        let keys = letters
            .extract_if(.., |entry| entry.category == WRONG)
            .collect();
        Self { letters, keys }
    }
}

impl From<PackedKeys> for Entries {
    fn from(keys: PackedKeys) -> Self {
        let letters = Vec::new();
        Self { letters, keys }
    }
}

/// A list of entries that have only the values of their keys, such as [`wrong_row`](crate::wrong_row)s.
/// Each entry takes about 100 bytes, and clones of the list share them.
#[derive(Clone, Debug, Default)]
pub struct PackedKeys {
    groups: Vec<Arc<KeyGroup>>,
}

/// The entries of one view that have the same category and key columns.
#[derive(Clone, Debug)]
pub(crate) struct KeyGroup {
    pub(crate) sink_id: String,
    pub(crate) view: String,
    category: String,
    columns: Vec<String>,
    /// Each line is a [`Packed`] in JSON.
    lines: String,
    len: usize,
}

/// An entry's correlation key, its id unless that is the same, its timestamp, whether it is a put, and the
/// values of its key.
type Packed = (String, Option<String>, Timestamp, bool, Vec<Option<String>>);

impl PackedKeys {
    /// Adds an entry whose `text` has only its key.
    pub fn push(&mut self, entry: Entry) {
        let (columns, values) = entry.text.unwrap_or_default().into_iter().unzip();
        let id = (entry.id != entry.key).then_some(entry.id);
        let is_put = entry.change.op == "put";
        let packed: Packed = (entry.key, id, entry.change.time, is_put, values);
        let found = self.groups.iter().position(|group| {
            group.sink_id == entry.sink_id
                && group.view == entry.view
                && group.category == entry.category
                && group.columns == columns
        });
        let at = found.unwrap_or_else(|| {
            self.groups.push(Arc::new(KeyGroup {
                sink_id: entry.sink_id,
                view: entry.view,
                category: entry.category,
                columns,
                lines: String::new(),
                len: 0,
            }));
            self.groups.len() - 1
        });
        let group = Arc::make_mut(&mut self.groups[at]);
        group.lines += &serde_json::to_string(&packed).expect("strings and numbers are JSON");
        group.lines.push('\n');
        group.len += 1;
    }

    /// Unpacks the entries, one at a time.
    pub fn iter(&self) -> impl Iterator<Item = Entry> {
        self.groups.iter().flat_map(|group| group.entries())
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.groups.iter().map(|group| group.len).sum()
    }

    /// Returns whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Keeps the entries for which `keeps` returns true.
    pub fn retain(&mut self, keeps: impl FnMut(&Entry) -> bool) {
        *self = self.iter().filter(keeps).collect();
    }

    /// Returns whether any entry has this category.
    pub(crate) fn has_category(&self, category: &str) -> bool {
        self.groups.iter().any(|group| group.category == category)
    }

    pub(crate) fn into_groups(self) -> Vec<Arc<KeyGroup>> {
        self.groups
    }

    pub(crate) fn push_group(&mut self, group: Arc<KeyGroup>) {
        self.groups.push(group);
    }
}

impl KeyGroup {
    fn entries(&self) -> impl Iterator<Item = Entry> {
        self.lines.lines().map(|packed| {
            let (key, id, time, is_put, values): Packed =
                serde_json::from_str(packed).expect("`push` has written this JSON");
            let text = self.columns.iter().cloned().zip(values).collect();
            let mut entry = wrong_entry(&self.sink_id, &self.view, key, text);
            entry.id = id.unwrap_or(entry.id);
            entry.category.clone_from(&self.category);
            entry.change.time = time;
            if is_put {
                entry.change.op = "put".into();
            }
            entry
        })
    }
}

impl Extend<Entry> for PackedKeys {
    fn extend<I: IntoIterator<Item = Entry>>(&mut self, entries: I) {
        entries.into_iter().for_each(|entry| self.push(entry));
    }
}

impl FromIterator<Entry> for PackedKeys {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut keys = Self::default();
        keys.extend(entries);
        keys
    }
}
