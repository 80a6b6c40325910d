//! Decides which changes are withheld, and what replaces them.

use super::duplicates::KeyState;
use super::lookup::{KeyRequest, Withholds};
use super::row::{OwnedRow, values};
use super::{CHANGE, DATA, KeyWatch, Output, WatchMode, position};
use crate::decode::Fields;
use crate::ordinals::BucketOrdinals;
use crate::release::Role;

/// The ordinal for substitute rows that replace no particular change. These rows can share an
/// ordinal, because their keys distinguish them within a timestamp.
const SUBSTITUTE_ORDINAL: u32 = BucketOrdinals::FIRST - 1;

impl KeyWatch {
    pub(super) fn correct_diff(&mut self, row: OwnedRow) -> Output {
        let id = self.stream_key.id(&row);
        let state = self.duplicates.state(id);
        if state == KeyState::Unique {
            return Output::Row(row, Role::Change);
        }
        if self.lookup.get_mut(id).is_none() {
            self.lookup.add(KeyRequest {
                id,
                key: self.stream_key.key(&row),
                needs_letter: self.duplicates.change(id).needs_letter,
                needs_before: true,
                withholds: self.withholds(),
                remains: state == KeyState::Duplicated,
                ..KeyRequest::default()
            });
        }
        Output::Row(row, Role::Withheld)
    }

    pub(super) fn correct_upsert(&mut self, mut row: OwnedRow) -> Output {
        let id = self.stream_key.id(&row);
        let is_put = row.get(CHANGE) == Some(b"upsert");
        let is_delete = row.get(CHANGE) == Some(b"delete");
        let is_snapshot = self.duplicates.time == self.as_of;
        let state = self.duplicates.state(id);
        if state == KeyState::Duplicated && is_put && !is_snapshot && self.keeps_withheld_rows {
            let copy = OwnedRow::new(values(&row, row.len()));
            self.ready.push_back(Output::Withheld(copy));
        }
        let (needs_letter, needs_row) = match (state, self.mode) {
            (KeyState::Unique, _) => {
                let puts = if is_snapshot {
                    None
                } else {
                    self.puts.as_mut()
                };
                // The server prints times with microsecond precision. If a key changes by less than
                // a microsecond, the stream has an upsert and a delete with the same key text, in
                // either order. That delete must not remove the row.
                let has_moved = puts.is_some_and(|puts| {
                    puts.extend(is_put.then_some(id));
                    is_delete && puts.contains(&id)
                });
                let role = if has_moved {
                    Role::Withheld
                } else {
                    Role::Change
                };
                return Output::Row(row, role);
            }
            (KeyState::Recovered, _) => (false, true),
            (KeyState::Duplicated, WatchMode::Replace) => {
                let change = self.duplicates.change(id);
                // The upsert that first duplicates a key only adds a row, so the target's row is
                // still valid and needs no lookup.
                (change.needs_letter, !(change.is_first && is_put))
            }
            (KeyState::Duplicated, WatchMode::Withhold) => {
                // If several rows of the key have changed, the stream has none of their values.
                if !(is_put || is_delete || is_snapshot) && self.lookup.get_mut(id).is_none() {
                    self.lookup.add(KeyRequest {
                        id,
                        key: self.stream_key.key(&row),
                        needs_before: true,
                        withholds: Withholds::AllRows,
                        remains: true,
                        ..KeyRequest::default()
                    });
                }
                (false, false)
            }
            (KeyState::Duplicated, _) => {
                row.set(CHANGE, "key_violation");
                return Output::Row(row, Role::Change);
            }
        };
        let change = if needs_letter {
            "key_violation"
        } else {
            "delete"
        };
        row.set(CHANGE, change);
        if !needs_row {
            return Output::Row(row, Role::Withheld);
        }
        let is_duplicated = state == KeyState::Duplicated;
        if let Some(request) = self.lookup.get_mut(id) {
            // This key text has already changed at this timestamp, so several distinct server keys
            // print as the same text. A single change then does not show whether a row remains.
            request.remains = is_duplicated;
            request.needs_before = !is_duplicated;
            return Output::Row(row, Role::Withheld);
        }
        // A key that is still duplicated has rows left. So does a key that became unique through a
        // single delete, which removed one of its two rows.
        let remains = is_duplicated || is_delete;
        self.lookup.add(KeyRequest {
            id,
            key: self.stream_key.key(&row),
            needs_before: !remains,
            remains,
            ..KeyRequest::default()
        });
        Output::Replaced(row)
    }

    /// Converts the values that follow the leading columns into a row of the view's stream.
    fn stream_row<'a>(
        &self,
        change: &str,
        data: impl Iterator<Item = Option<&'a [u8]>> + Clone,
    ) -> OwnedRow {
        let mut buffer = itoa::Buffer::new();
        let head = [buffer.format(self.duplicates.time), "f", change];
        let head = head.map(|field| Some(field.as_bytes()));
        #[expect(
            clippy::map_identity,
            reason = "it shortens the lifetime of the values to that of `head`"
        )]
        let data = data.map(|value| -> Option<&[u8]> { value });
        OwnedRow::new(head.into_iter().chain(data))
    }

    /// Converts a row that a lookup has found into a row of the view's stream, whose columns have
    /// these `names`.
    fn found_row(&mut self, change: &str, row: &OwnedRow, names: &[String]) -> OwnedRow {
        if self.sources.is_empty() {
            let names = names.iter().skip(DATA);
            self.sources = names.map(|name| position(&self.object, name)).collect();
        }
        self.stream_row(change, self.sources.iter().map(|at| row.get((*at)?)))
    }

    /// Reports a row that a lookup has found, and that the sink does not get.
    pub(super) fn withheld(&mut self, row: &OwnedRow, names: &[String]) -> Output {
        let is_diff = self.mode == WatchMode::FirstRow;
        let put = if is_diff { "1" } else { "upsert" };
        Output::Withheld(self.found_row(put, row, names))
    }

    /// Queues the rows that a lookup has found for a key, as replacements for the key's withheld
    /// changes.
    pub(super) fn substitute(&mut self, found: KeyRequest, names: &[String]) {
        let mut rows = Vec::new();
        match (self.mode, &found.before, &found.after) {
            _ if found.withholds == Withholds::AllRows => {}
            (WatchMode::FirstRow, Some(before), Some(after))
                if values(before, before.len()).eq(values(after, after.len())) => {}
            (WatchMode::FirstRow, before, after) => {
                rows.extend(before.iter().map(|row| self.found_row("-1", row, names)));
                rows.extend(after.iter().map(|row| self.found_row("1", row, names)));
                if let Some(before) = before
                    && found.before_remains
                    && self.keeps_withheld_rows
                {
                    self.duplicates.note_displacement(found.id);
                    let displaced = self.found_row("1", before, names);
                    self.ready.push_back(Output::Displaced(displaced));
                }
            }
            (_, _, Some(after)) => rows.push(self.found_row("upsert", after, names)),
            (_, _, None) => {
                let key = |at: usize| found.key.get(at)?.as_deref().map(str::as_bytes);
                let columns = 0..names.len().saturating_sub(DATA);
                rows.push(self.stream_row("delete", columns.map(key)));
            }
        }
        let role = Role::Substitute(found.ordinal.unwrap_or(SUBSTITUTE_ORDINAL));
        let rows = rows.into_iter().map(|row| Output::Row(row, role));
        self.ready.extend(rows);
        if found.needs_letter {
            let violation = Output::Violation(self.duplicates.time, found.key);
            self.ready.push_back(violation);
        }
    }
}
