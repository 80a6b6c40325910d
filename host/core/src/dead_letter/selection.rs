//! Selects dead letters by id prefix, view, category and sink id.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_message::{Message, short_command};

use super::Entry;

/// A filter for dead letters. An entry must match every field that is set.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Id prefixes, each of which must match exactly one dead letter. Empty matches all entries.
    pub ids: Vec<String>,
    /// The view name to match.
    pub view: Option<String>,
    /// The category to match.
    pub category: Option<String>,
    /// The sink id to match.
    pub sink_id: Option<String>,
}

/// An id prefix does not identify exactly one dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum SelectionError {
    /// The prefix is empty, and so would match every id.
    Empty,
    /// No id starts with this prefix.
    Unknown(String),
    /// Several ids start with this prefix.
    Ambiguous(String),
}

impl SelectionError {
    /// Returns the error message with its remedy.
    pub fn message(&self) -> Message {
        match self {
            Self::Empty => Message::new("an id is empty")
                .advise_with("{} shows the ids", [short_command("dlq list")]),
            Self::Unknown(id) => Message::new(format!("there is no dead letter {id}"))
                .advise_with("{} shows the ids", [short_command("dlq list")]),
            Self::Ambiguous(id) => {
                Message::new(format!("several ids begin with {id}")).advise("use a longer prefix")
            }
        }
    }
}

impl Selection {
    /// Starts to apply this filter to a series of dead letters.
    pub fn matcher(&self) -> Matcher<'_> {
        // Ignore case, because ids are hexadecimal and some programs display them in upper case.
        let prefixes = self.ids.iter().map(|id| (id.to_ascii_lowercase(), 0));
        Matcher {
            selection: self,
            matches: prefixes.collect(),
            lengths: self.ids.iter().map(String::len).collect(),
        }
    }

    /// Returns the entries that match this filter.
    ///
    /// # Errors
    /// Returns a [`SelectionError`] for the first prefix that does not match exactly one id.
    pub fn of<'a>(&self, entries: &'a [Entry]) -> Result<Vec<&'a Entry>, SelectionError> {
        let mut matcher = self.matcher();
        let selected = Vec::from_iter(entries.iter().filter(|entry| matcher.selects(entry)));
        matcher.finish().map(|()| selected)
    }
}

/// Applies a [`Selection`] to one dead letter at a time. Call [`Self::finish`] after the last one.
pub struct Matcher<'a> {
    selection: &'a Selection,
    /// The number of ids that have begun with each prefix, which is in lower case here.
    matches: BTreeMap<String, usize>,
    /// The lengths of the prefixes.
    lengths: BTreeSet<usize>,
}

impl Matcher<'_> {
    /// Returns whether `entry` is selected. An ambiguous prefix selects only its first dead letter.
    pub fn selects(&mut self, entry: &Entry) -> bool {
        let mut has_id = self.matches.is_empty();
        for length in &self.lengths {
            let head = entry.id.get(..*length).map(str::to_ascii_lowercase);
            if let Some(count) = head.and_then(|head| self.matches.get_mut(&head)) {
                *count += 1;
                has_id |= *count == 1;
            }
        }
        let allows = |filter: &Option<String>, value: &str| {
            filter.as_ref().is_none_or(|wanted| wanted == value)
        };
        has_id
            && allows(&self.selection.view, &entry.view)
            && allows(&self.selection.category, &entry.category)
            && allows(&self.selection.sink_id, &entry.sink_id)
    }

    /// Checks the prefixes.
    ///
    /// # Errors
    /// Returns a [`SelectionError`] for the first prefix that has not matched exactly one id.
    pub fn finish(self) -> Result<(), SelectionError> {
        for prefix in &self.selection.ids {
            match self.matches[&prefix.to_ascii_lowercase()] {
                _ if prefix.is_empty() => return Err(SelectionError::Empty),
                0 => return Err(SelectionError::Unknown(prefix.clone())),
                1 => {}
                _ => return Err(SelectionError::Ambiguous(prefix.clone())),
            }
        }
        Ok(())
    }
}
