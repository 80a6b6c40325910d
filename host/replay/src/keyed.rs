//! Finds the current rows of keys in the stream of their view.

mod aliases;
mod first_rows;
mod key_filter;
mod selected;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mz_sink_compare::normal_key;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::dead_letter::{Entry, KEY_VIOLATION};
use mz_sink_core::decode::{Decoded, Decoder, Fields};
use mz_sink_core::delivery::POSSIBLE_LEFTOVER;
use mz_sink_core::release::{StreamError, resume_as_of};
use mz_sink_core::types::{Envelope, Frontier, Op, Timestamp, View};
use mz_sink_core::{keys, netting};

use crate::follow_up::is_placeholder;
use crate::{Entries, ReplayError, Replayed, Stays, kept};
use aliases::Aliases;
pub(crate) use first_rows::FirstRows;
use selected::SelectedKeys;

/// Returns the ordinal of the first row that a command with this `epoch` sends as a new event. No timestamp
/// has so many changes, and each of a thousand commands at one frontier gets other idempotency keys.
fn first_new_ordinal(epoch: u64) -> u32 {
    (1 << 30) + (((epoch % 1024) as u32) << 20)
}

/// The size from which the rows of packed keys leave the memory.
const SEGMENT_BYTES: usize = 1 << 20;

/// Determines the rows to write for the selected dead letters of one view.
#[derive(Debug)]
pub struct ViewReplay {
    sink_id: String,
    index: u32,
    view: View,
    envelope: Envelope,
    /// The last committed timestamp, which replayed rows carry under the upsert envelope.
    last: Timestamp,
    /// The time of the snapshot that is read.
    pub(crate) as_of: Timestamp,
    /// See [`ReplayOptions::keeps_deleted_rows`](crate::read::ReplayOptions::keeps_deleted_rows).
    pub(crate) keeps_deleted_rows: bool,
    /// See [`ReplayOptions::resends_rows`](crate::read::ReplayOptions::resends_rows).
    pub(crate) omits_deletes: bool,
    /// Whether the target replaces a row even by one with the same timestamp, as a transactional one does.
    pub(crate) ignores_timestamps: bool,
    /// The ordinal of the first row.
    first_ordinal: u32,
    started: bool,
    /// The timestamp of the last progress row. All changes below it have been read.
    pub(crate) progress: Frontier,
    /// Whether the stream has had a change after its snapshot.
    has_changes: bool,
    entries: Entries,
    selected: SelectedKeys,
    /// Maps normalized keys to the correlation keys of their entries. Used only when repairing a target
    /// with typed values, because a key read back from such a target may have lost array bounds or a JSON
    /// null.
    inexact: BTreeMap<Vec<Option<String>>, String>,
    aliases: Aliases,
    /// The keys that have a key-violation dead letter at the last committed timestamp. They are
    /// tracked here because the upsert stream shows such a duplicate as an ordinary update.
    just_duplicated: BTreeSet<String>,
    rows: Chunk,
    /// The number of rows that [`Self::take_rows`] has returned.
    taken_rows: u32,
    stays: BTreeMap<String, Stays>,
    /// The keys in `stays` whose first rows are in `rows` all the same, to follow replayed events.
    followed: BTreeSet<String>,
}

impl ViewReplay {
    /// Prepares the replay of `entries`, which are dead letters of the view at `index`.
    ///
    /// # Errors
    /// Returns [`ReplayError::TooEarly`] if a dead letter is not below the committed `frontier`.
    pub fn new(
        sink_id: &str,
        index: u32,
        view: &View,
        envelope: Envelope,
        frontier: Frontier,
        entries: impl Into<Entries>,
    ) -> Result<Self, ReplayError> {
        let entries = entries.into();
        let last = resume_as_of(frontier);
        let mut selected = SelectedKeys::default();
        let mut inexact = BTreeMap::new();
        let mut aliases = Aliases::default();
        let mut just_duplicated = BTreeSet::new();
        for entry in entries.iter() {
            let time = entry.change.time;
            if time >= frontier {
                return Err(ReplayError::TooEarly { frontier, time });
            }
            selected.add(&entry.key, time == last);
            inexact.extend(kept::inexact_key(view, &entry).map(|key| (key, entry.key.clone())));
            aliases.add(view, &entry);
            if entry.category == KEY_VIOLATION && time == last {
                just_duplicated.insert(entry.key.clone());
            }
        }
        Ok(Self {
            just_duplicated,
            sink_id: sink_id.into(),
            index,
            envelope,
            last,
            as_of: last.saturating_sub(1),
            keeps_deleted_rows: false,
            omits_deletes: false,
            ignores_timestamps: false,
            first_ordinal: 0,
            started: false,
            progress: 0,
            has_changes: false,
            selected,
            inexact,
            aliases,
            taken_rows: 0,
            rows: Chunk::new(index, view.columns.iter().map(|c| &c.ty)),
            view: view.clone(),
            entries,
            stays: BTreeMap::new(),
            followed: BTreeSet::new(),
        })
    }

    /// Makes new events of the rows, if they are resent or follow outdated events. A receiver takes those
    /// whenever their keys have changed, so the snapshot is of the last committed timestamp. Unlike a change,
    /// it shows the row that remains of a duplicated key.
    pub(crate) fn make_new_events(&mut self, epoch: u64, is_resent: bool) {
        if is_resent || self.entries.letters.iter().any(is_placeholder) {
            self.first_ordinal = first_new_ordinal(epoch);
            self.as_of = self.last;
        }
    }

    /// Returns the AS OF of the snapshot that the caller must read. The caller must also read the
    /// changes from there up to the committed frontier. Returns `None` under the diff envelope,
    /// where the stored changes are written unmodified.
    ///
    /// The AS OF is one millisecond before the last committed timestamp. A convergent target may
    /// hold a row with the last committed timestamp, and would not replace it with a row that has
    /// the same timestamp. Reading earlier reveals such keys, as changes after the snapshot. Rows that
    /// become new events need no such care, and are read at the last committed timestamp.
    pub fn reads_at(&self) -> Option<Timestamp> {
        (self.envelope == Envelope::Upsert).then_some(self.as_of)
    }

    /// Lowers the snapshot's AS OF to at most `time`. This is needed for a view with a refresh
    /// schedule, whose committed frontier lies in the future.
    pub fn read_no_later_than(&mut self, time: Timestamp) {
        self.as_of = self.as_of.min(time);
    }

    /// Processes one row of the view's snapshot, or of the changes that follow it.
    ///
    /// # Errors
    /// Returns an error if the row cannot be decoded, or if the stream does not start at
    /// [`Self::reads_at`].
    pub fn accept(
        &mut self,
        decoder: &Decoder,
        row: &(impl Fields + ?Sized),
    ) -> Result<(), ReplayError> {
        let expected = self.as_of;
        let decoded = decoder.decode(row, &mut self.rows);
        let (time, is_violation) =
            match decoded.map_err(|e| StreamError::from(e).at(decoder, row))? {
                Decoded::Progress(found) if !self.started && found != expected => {
                    return Err(StreamError::WrongStart { expected, found }.into());
                }
                Decoded::Progress(time) => {
                    self.started = true;
                    self.progress = time;
                    return Ok(());
                }
                Decoded::Change(time) => (time, false),
                Decoded::KeyViolation(time) => (time, true),
            };
        if !self.started {
            return Err(StreamError::NoStart.into());
        }
        self.has_changes |= time > self.as_of;
        let at = self.rows.rows() - 1;
        let key = keys::correlation_key(&self.sink_id, &self.view, &self.rows, at);
        self.resolve_aliases(&key, at);
        self.resolve_inexact(&key, at);
        if time > self.last {
            self.rows.pop();
            return Ok(());
        }
        let Some(refused_last) = self.selected.find(&key) else {
            self.rows.pop();
            return Ok(());
        };
        let is_violation =
            is_violation || (time == self.last && self.just_duplicated.contains(&key));
        let was_violation = self.stays.contains_key(&key);
        let may_replace = refused_last || self.ignores_timestamps;
        let stays = match time < self.last || time == self.as_of {
            true => None,
            // The key cannot be replayed yet in two cases. First, the target may already hold a row
            // for it with the last committed timestamp. Second, one of several rows with this key
            // was deleted, and the stream does not show the remaining row.
            false if !may_replace || was_violation => Some(Stays::JustChanged),
            false => None,
        };
        match stays.or_else(|| is_violation.then_some(Stays::KeyViolation)) {
            None => {}
            Some(why) => {
                self.rows.pop();
                self.stays.insert(key, why);
            }
        }
        Ok(())
    }

    /// Adds the view's row at index `row` to the replay if its key matches an entry only after
    /// normalization. This applies to the entries that a repair creates.
    fn resolve_inexact(&mut self, key: &str, row: usize) {
        if !self.inexact.is_empty()
            && self.selected.may_write_last(key).is_none()
            && let values = keys::key(&self.view, &self.rows, row)
            && let Some(normal) = normal_key(&self.view, values.clone())
            && let Some(name) = self.inexact.get(&normal)
        {
            self.selected.find(name);
            self.selected.add(key, false);
            let text = self.view.key_names().into_iter().zip(values).collect();
            let mut entry = kept::wrong_entry(&self.sink_id, &self.view.name, key.into(), text);
            entry.change.op = "put".into();
            self.entries.letters.push(entry);
        }
    }

    /// Returns the snapshot's rows for packed keys once they are worth a segment, so that the caller can keep
    /// them on disk. Some may turn out to be [outdated](Replayed::outdated).
    pub(crate) fn take_rows(&mut self) -> Option<Chunk> {
        if self.entries.keys.is_empty() || self.has_changes || self.rows.byte_len() < SEGMENT_BYTES
        {
            return None;
        }
        let empty = self.rows.empty_like();
        let mut rows = std::mem::replace(&mut self.rows, empty);
        rows.timestamps.fill(self.last);
        for ordinal in &mut rows.ordinals {
            *ordinal = self.first_ordinal + self.taken_rows;
            self.taken_rows += 1;
        }
        Some(rows)
    }

    /// Returns the rows to write and the dead letters that must remain. Call this after the whole
    /// stream has been read.
    ///
    /// # Errors
    /// Returns an error if the view had to be read, but no progress row arrived.
    pub fn finish(mut self) -> Result<Replayed, ReplayError> {
        if self.reads_at().is_some() && !self.started {
            return Err(StreamError::EndedBeforeStart.into());
        }
        let entries = std::mem::take(&mut self.entries);
        let mut outdated = BTreeSet::new();
        let chunks = match self.envelope {
            Envelope::Upsert => {
                outdated = self.outdated();
                self.keep_absent(&entries);
                self.delete_missing(&entries);
                self.one_row_per_key()
            }
            Envelope::Diff => {
                self.repeat_changes(&entries.letters);
                vec![self.rows]
            }
        };
        let mut replayed = Replayed::new(self.index, entries.letters, chunks, self.stays);
        replayed.keys = entries.keys;
        replayed.outdated = outdated;
        replayed.add_aliases(self.aliases.found);
        Ok(replayed)
    }

    /// Returns the keys whose rows from [`Self::take_rows`] must not be written.
    fn outdated(&self) -> BTreeSet<String> {
        if self.taken_rows == 0 {
            return BTreeSet::new();
        }
        let changes = (0..self.rows.rows()).filter(|row| self.rows.timestamps[*row] > self.as_of);
        let key = |row| keys::correlation_key(&self.sink_id, &self.view, &self.rows, row);
        changes.map(key).chain(self.stays.keys().cloned()).collect()
    }

    /// Returns the latest row of each replayable key. Sets the timestamp of every row to the last
    /// committed timestamp.
    fn one_row_per_key(&mut self) -> Vec<Chunk> {
        let mut rows = self.rows.empty_like();
        let read = std::mem::replace(&mut self.rows, rows.clone());
        for row in 0..read.rows() {
            let key = keys::correlation_key(&self.sink_id, &self.view, &read, row);
            if !self.stays.contains_key(&key) || self.followed.contains(&key) {
                rows.push_from(&read, row);
            }
        }
        drop(read);
        let mut chunks = netting::net(&[Arc::new(rows)], &self.view.key);
        let first = self.first_ordinal + self.taken_rows;
        for (slot, ordinal) in chunks.iter_mut().flat_map(|c| &mut c.ordinals).zip(first..) {
            *slot = ordinal;
        }
        let times = chunks.iter_mut().flat_map(|c| &mut c.timestamps);
        times.for_each(|time| *time = self.last);
        chunks
    }

    /// Keeps the dead letters whose keys the view no longer has, and that no delete resolves: a possible
    /// leftover, and a rejected row if the target is meant to keep such rows. Writing the latter back
    /// could overwrite a later version of its row.
    fn keep_absent(&mut self, entries: &Entries) {
        // The stream shows a key that has left after its snapshot as a delete.
        let deletes = (0..self.rows.rows()).filter(|row| self.rows.op(*row) == Op::Delete);
        let key = |row| keys::correlation_key(&self.sink_id, &self.view, &self.rows, row);
        let deleted = BTreeSet::from_iter(deletes.map(key));
        let mut absent = Vec::new();
        for entry in entries.iter() {
            if !self.selected.is_missing(&entry.key) && !deleted.contains(&entry.key) {
                continue;
            }
            let stays = if entry.category == POSSIBLE_LEFTOVER {
                Stays::PossibleLeftover
            } else if self.omits_deletes {
                Stays::LeftView
            } else if self.keeps_deleted_rows && kept::has_row(&entry) {
                Stays::OnlyCopy
            } else {
                continue;
            };
            absent.push((entry.key.clone(), stays));
        }
        for (key, stays) in absent {
            self.selected.find(&key);
            self.stays.insert(key, stays);
        }
    }

    /// Adds a delete for each key that the view no longer has.
    fn delete_missing(&mut self, entries: &Entries) {
        for entry in entries.iter() {
            // Only the first entry of each key counts.
            if !self.selected.is_missing(&entry.key) {
                continue;
            }
            self.selected.find(&entry.key);
            let key = entry.key.clone();
            let at = self.rows.rows();
            let rows = &mut self.rows;
            let view = &self.view;
            let pushed = match &entry.text {
                Some(text) => kept::push(rows, view, self.envelope, text, self.last, "delete"),
                None => Err(Stays::NoValues),
            };
            if let Err(stays) = pushed {
                self.stays.insert(key, stays);
            } else if keys::correlation_key(&self.sink_id, &self.view, &self.rows, at) != key {
                // The view's key columns have changed since the dead letter was stored. Drop the
                // delete, because the replay has not checked whether the view has a row with this
                // key.
                self.rows.pop();
                self.stays.insert(key, Stays::OtherColumns);
            } else {
                self.delete_old_spelling(&entry);
            }
        }
    }

    /// Adds the stored changes unmodified, in their original order.
    fn repeat_changes(&mut self, entries: &[Entry]) {
        let mut entries: Vec<_> = entries.iter().collect();
        entries.sort_by_key(|entry| (entry.change.time, entry.change.ordinal));
        for entry in entries {
            if let Err(stays) = kept::push_change(&mut self.rows, &self.view, self.envelope, entry)
            {
                self.stays.insert(entry.id.clone(), stays);
            }
        }
    }
}
