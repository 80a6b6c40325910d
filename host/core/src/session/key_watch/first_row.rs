//! Reduces the rows of a duplicated key in a diff stream to the first one, in the order of their text.
//!
//! ```text
//!   the view      rows of key 1    what is paired
//!   +(1, new)     a, new           nothing
//!   -(1, a)       new              -(1, a) +(1, new)
//! ```
//!
//! Withholding all changes would need the last delivered row for the final update, and a restart loses
//! that. The first row depends only on the view, so snapshots, resyncs and repeated events all agree on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{KEY, KEYS_PER_QUERY, KeyWatch, Output, OwnedRow, Values};
use crate::catalog::Table;
use crate::duplicates::Key;
use crate::release::Role;
use crate::session::command::Command;

#[derive(Default)]
pub(super) struct FirstRows {
    /// The keys whose changes at the current time were withheld, and that are not looked up yet.
    pub(super) changed: BTreeSet<Key>,
    /// The first row of each looked-up key: just before the current time, and at it.
    found: BTreeMap<Key, (Option<Values>, Option<Values>)>,
    ready: VecDeque<Output>,
}

impl KeyWatch {
    /// Returns the next change, which is withheld if its key has several rows before or after it.
    pub(super) fn pop_diff(&mut self) -> Option<Output> {
        let (time, row) = self.queue.pop_front()?;
        self.advance(time);
        let text = |it: &Option<Vec<u8>>| Some(String::from_utf8_lossy(it.as_ref()?).into_owned());
        let key = self.key_in(&row.0.iter().skip(KEY).map(text).collect::<Values>());
        if !self.duplicated.contains(&key) && !self.recovered.contains(&key) {
            return Some(Output::Row(row, Role::Change));
        }
        self.first_rows.changed.insert(key);
        Some(Output::Row(row, Role::Withheld))
    }

    /// Once the current time is complete, looks up and returns what replaces its withheld changes.
    pub(super) fn pop_substitute(
        &mut self,
        names: &[String],
        is_ended: bool,
        out: &mut VecDeque<Command>,
    ) -> Option<Output> {
        if self.queries > 0 {
            return None;
        }
        while let Some((key, (before, after))) = self.first_rows.found.pop_first() {
            if self.duplicated.contains(&key) {
                let violation = Output::Violation(self.time, key);
                self.first_rows.ready.push_back(violation);
            }
            if before != after {
                let rows = [(before, "-1"), (after, "1")]
                    .map(|(values, diff)| Some(self.substitute(&values?, diff, names)));
                self.first_rows.ready.extend(rows.into_iter().flatten());
            }
        }
        let is_complete = self.queue.front().map_or(is_ended, |it| it.0 > self.time);
        let rows = &mut self.first_rows;
        if is_complete && rows.ready.is_empty() && !rows.changed.is_empty() {
            let keys = std::iter::from_fn(|| rows.changed.pop_first());
            let keys: Vec<_> = keys.take(KEYS_PER_QUERY).collect();
            rows.found = keys.iter().map(|key| (key.clone(), (None, None))).collect();
            // A snapshot has no rows before it.
            if self.time > self.as_of {
                self.query(&keys, self.time - 1, out);
            }
            self.query(&keys, self.time, out);
        }
        self.first_rows.ready.pop_front()
    }

    pub(super) fn store_first_rows(&mut self, table: Table) {
        for row in table.rows {
            let key = self.key_in(&row);
            if let Some((before, after)) = self.first_rows.found.get_mut(&key) {
                let first = if self.queries > 0 { before } else { after };
                if first.as_ref().is_none_or(|first| row < *first) {
                    *first = Some(row);
                }
            }
        }
    }

    fn substitute(&self, values: &[Option<String>], diff: &str, names: &[String]) -> Output {
        let time = self.time.to_string();
        let head = [time.as_str(), "f", diff].map(|it| Some(it.as_bytes().to_vec()));
        let mut row = OwnedRow(head.into());
        row.0.resize(names.len(), None);
        self.fill(&mut row, values, names);
        Output::Row(row, Role::Substitute)
    }
}
