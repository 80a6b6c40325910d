//! What a replay or a repair is asked to write.

use std::borrow::Cow;
use std::sync::Arc;

use mz_sink_core::dead_letter::Entry;

use crate::kept::{WRONG, wrong_entry};

/// The dead letters of a replay, or the wrong keys of a repair.
#[derive(Clone, Debug, Default)]
pub struct Entries {
    /// The stored dead letters.
    pub letters: Vec<Entry>,
    /// The keys for which the target differs.
    pub wrong: WrongKeys,
}

impl Entries {
    /// Iterates over the dead letters, and then over the wrong keys.
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, Entry>> {
        let letters = self.letters.iter().map(Cow::Borrowed);
        letters.chain(self.wrong.iter().map(Cow::Owned))
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.letters.len() + self.wrong.len()
    }

    /// Returns whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns each entry as a dead letter, which takes far more memory for a wrong key.
    pub(crate) fn into_letters(mut self) -> Vec<Entry> {
        self.letters.extend(self.wrong.iter());
        self.letters
    }

    /// Removes the entries of a view.
    pub fn remove_view(&mut self, name: &str) {
        self.letters.retain(|entry| entry.view != name);
        self.wrong.views.retain(|keys| keys.view != name);
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(mut letters: Vec<Entry>) -> Self {
        let wrong = letters
            .extract_if(.., |entry| entry.category == WRONG)
            .collect();
        Self { letters, wrong }
    }
}

impl From<WrongKeys> for Entries {
    fn from(wrong: WrongKeys) -> Self {
        let letters = Vec::new();
        Self { letters, wrong }
    }
}

/// A list of [`wrong_row`](crate::wrong_row)s that takes about 100 bytes for each. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct WrongKeys {
    views: Vec<Arc<ViewKeys>>,
}

#[derive(Clone, Debug)]
pub(crate) struct ViewKeys {
    pub(crate) sink_id: String,
    pub(crate) view: String,
    columns: Vec<String>,
    /// Each is a JSON array of the correlation key, whether the view has the row, and the key's values.
    keys: Vec<Box<str>>,
}

type Packed = (String, bool, Vec<Option<String>>);

impl WrongKeys {
    /// Adds a [`wrong_row`](crate::wrong_row).
    pub fn push(&mut self, entry: Entry) {
        let (columns, values) = entry.text.unwrap_or_default().into_iter().unzip();
        let packed: Packed = (entry.key, entry.change.op == "put", values);
        let packed = serde_json::json!(packed).to_string().as_str().into();
        match self.views.iter_mut().find(|keys| keys.view == entry.view) {
            Some(keys) => Arc::make_mut(keys).keys.push(packed),
            None => self.views.push(Arc::new(ViewKeys {
                sink_id: entry.sink_id,
                view: entry.view,
                columns,
                keys: vec![packed],
            })),
        }
    }

    /// Unpacks the entries, one at a time.
    pub fn iter(&self) -> impl Iterator<Item = Entry> {
        self.views.iter().flat_map(|keys| keys.entries())
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.views.iter().map(|keys| keys.keys.len()).sum()
    }

    /// Returns whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// Keeps the entries for which `keeps` returns true.
    pub fn retain(&mut self, keeps: impl FnMut(&Entry) -> bool) {
        *self = self.iter().filter(keeps).collect();
    }

    /// Iterates over the keys of each view.
    pub(crate) fn by_view(&self) -> impl Iterator<Item = (&ViewKeys, Self)> {
        let alone = |keys: &Arc<ViewKeys>| Self {
            views: vec![keys.clone()],
        };
        self.views.iter().map(move |keys| (&**keys, alone(keys)))
    }
}

impl ViewKeys {
    fn entries(&self) -> impl Iterator<Item = Entry> {
        self.keys.iter().map(|packed| {
            let (key, is_in_view, values): Packed =
                serde_json::from_str(packed).expect("`push` has written this JSON");
            let text = self.columns.iter().cloned().zip(values).collect();
            let mut entry = wrong_entry(&self.sink_id, &self.view, key, text);
            if is_in_view {
                entry.change.op = "put".into();
            }
            entry
        })
    }
}

impl Extend<Entry> for WrongKeys {
    fn extend<I: IntoIterator<Item = Entry>>(&mut self, entries: I) {
        entries.into_iter().for_each(|entry| self.push(entry));
    }
}

impl FromIterator<Entry> for WrongKeys {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut keys = Self::default();
        keys.extend(entries);
        keys
    }
}
