//! Replays dead letters: decides what is written after an operator has fixed their cause.
//!
//! With the upsert envelope, the key of a dead letter may have changed since. A replay therefore
//! does not write the row that was kept. It writes the row that the object has for the key just
//! below the committed frontier `F`, so that the target then equals `SELECT ... AS OF F - 1` for
//! this key. A key that changed at `F - 1` itself has to wait, unless that change is the dead
//! letter. With the diff envelope, [`CountedReplay`] corrects the row's count in the same way. An event
//! sink gets the [events] themselves, with their own times, ordinals and ids.
//!
//! In all cases the frontier does not move. The replay takes an epoch as a worker does, and gives the
//! sink back with its last write, so that a running worker goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::checkpoint::CheckpointError;
use crate::chunk::Chunk;
use crate::dead_letter::{Entry, KEY_VIOLATION};
use crate::decode::{DecodeError, Decoded, Decoder, Fields};
use crate::keys;
use crate::message::Message;
use crate::netting;
use crate::release::{StreamError, resume_as_of};
use crate::types::{Envelope, Frontier, Timestamp, View};
use crate::verify::PageError;
use crate::verify::typed::normal_key;

mod aliases;
mod counted;
mod event_form;
#[doc(hidden)]
pub mod events;
mod first_rows;
mod kept;
mod key_filter;
mod outcome;
#[cfg(test)]
mod tests;
mod writes;

use aliases::Aliases;
pub use counted::CountedReplay;
#[doc(hidden)]
pub use first_rows::FirstRows;
pub use kept::wrong_row;
pub use outcome::{Refusal, Replayed};
pub use writes::Writes;

/// Why dead letters cannot be replayed. Never contains values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{}", self.message())]
pub enum ReplayError {
    /// The target has no checkpoint, or one without a commit.
    NothingCommitted,
    /// Its batch is not committed, so its row comes again.
    TooEarly {
        /// Of the checkpoint.
        frontier: Frontier,
        /// Of the dead letter.
        time: Timestamp,
    },
    /// The view is not one of this configuration.
    OtherView {
        /// Of the dead letter.
        view: String,
    },
    /// The deployment is not that of this configuration.
    OtherSink {
        /// Of the dead letter.
        found: String,
        /// Configured.
        expected: String,
    },
    /// The stream is not what was asked for.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The sink has read back something else than rows.
    #[doc(hidden)]
    Page(#[from] PageError),
    /// The checkpoint cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

impl ReplayError {
    /// What is wrong, and what to do. Internal.
    #[doc(hidden)]
    pub fn message(&self) -> Message {
        match self {
            Self::NothingCommitted => Message::new(
                "nothing is committed in the target yet, so the first snapshot will deliver these \
                 rows",
            )
            .advise("run the sink instead"),
            Self::TooEarly { frontier, time } => Message::new(format!(
                "the target is only committed up to {frontier}, but a dead letter is from {time}"
            ))
            .advise("run the sink until it has committed that time, then try again"),
            Self::OtherView { view } => Message::new(format!(
                "a dead letter belongs to the view {view:?}, which this configuration does not have"
            ))
            .advise("select others with --view, or discard it"),
            Self::OtherSink { found, expected } => Message::new(format!(
                "a dead letter belongs to the sink id {found:?}, but the configuration has \
                 {expected:?}"
            ))
            .advise("select others with --sink-id"),
            Self::Stream(error) => Message::new(error),
            Self::Page(error) => {
                Message::new(format!("a page of the target cannot be read: {error}"))
            }
            Self::Checkpoint(error) => error.message(),
        }
    }
}

impl From<DecodeError> for ReplayError {
    fn from(error: DecodeError) -> Self {
        Self::Stream(error.into())
    }
}

/// Why a dead letter is kept although it was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Stays {
    /// Several rows still have its key.
    KeyViolation,
    /// It was kept without the values that are needed now, by an older version.
    NoValues,
    /// Its values are not of the columns that the view has now.
    OtherColumns,
    /// The sink refused it again.
    Refused,
    /// The sink refused it again, and the object still holds a row without a whole key.
    NullKey,
    /// Its key has a newer change at the same time that the replay gives to its rows.
    JustChanged,
    /// The sink refused the same event again.
    #[doc(hidden)]
    EventRefused,
    /// The target counts rows and cannot be read back, and its count of the row is unknown.
    #[doc(hidden)]
    CountUnknown,
    /// It is an update with its previous row, and the sink no longer asks for those.
    #[doc(hidden)]
    PairedUpdate,
}

impl std::fmt::Display for Stays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::KeyViolation => "several rows still have its key",
            Self::NoValues => "an older version wrote it without values that are now required",
            Self::OtherColumns => "its columns no longer match the view",
            Self::Refused => {
                "the sink rejected the row again; fix it in the view, and run the sink until it has \
                 committed that change"
            }
            Self::EventRefused => {
                "the sink rejected the event again; fix the receiver, or discard the event if a \
                 later one has replaced it"
            }
            Self::CountUnknown => {
                "the sink cannot read its target back, and the row may have been deleted or replayed \
                 since, so a replay could duplicate it; remove it with `mz-wasm-sink dlq discard` and run \
                 `mz-wasm-sink resnapshot`, which writes the current rows"
            }
            Self::PairedUpdate => {
                "it is an update with its previous row, which a plain event cannot express; replay \
                 it with the former `event_format`"
            }
            Self::NullKey => {
                "the object still holds a row with NULL in its key; change that, or discard it"
            }
            Self::JustChanged => {
                "its key changed just before the sink stopped: run the sink until it has \
                 committed more, then try again"
            }
        })
    }
}

/// What is to be written for the chosen dead letters of one view.
#[derive(Debug)]
pub struct ViewReplay {
    sink_id: String,
    index: u32,
    view: View,
    envelope: Envelope,
    /// The last committed time. The rows are written with this time.
    last: Timestamp,
    /// The time of the snapshot that is read.
    as_of: Timestamp,
    started: bool,
    entries: Vec<Entry>,
    /// Keys whose row is not found yet.
    missing: BTreeSet<String>,
    /// Keys, and whether one of their dead letters is of the last committed time.
    wanted: BTreeMap<String, bool>,
    /// Indexes into `entries` by normal key, for repairs whose key may lack array bounds or a JSON null.
    inexact: BTreeMap<Vec<Option<String>>, usize>,
    aliases: Aliases,
    /// Keys that a watch found duplicated at the last committed time. The stream shows that as an update.
    just_duplicated: BTreeSet<String>,
    rows: Chunk,
    stays: BTreeMap<String, Stays>,
}

impl ViewReplay {
    /// For the entries of view number `index`.
    ///
    /// # Errors
    /// [`ReplayError::TooEarly`] when one of them is not below what is committed.
    pub fn new(
        sink_id: &str,
        index: u32,
        view: &View,
        envelope: Envelope,
        frontier: Frontier,
        entries: Vec<Entry>,
    ) -> Result<Self, ReplayError> {
        let last = resume_as_of(frontier);
        let (mut wanted, mut inexact) = (BTreeMap::new(), BTreeMap::new());
        for (at, entry) in entries.iter().enumerate() {
            inexact.extend(kept::inexact_key(view, entry).map(|key| (key, at)));
            let time = entry.change.time;
            if time >= frontier {
                return Err(ReplayError::TooEarly { frontier, time });
            }
            *wanted.entry(entry.key.clone()).or_default() |= time == last;
        }
        let just_duplicated = entries
            .iter()
            .filter(|it| it.category == KEY_VIOLATION && it.change.time == last);
        Ok(Self {
            just_duplicated: just_duplicated.map(|it| it.key.clone()).collect(),
            sink_id: sink_id.into(),
            index,
            envelope,
            last,
            as_of: last.saturating_sub(1),
            started: false,
            missing: wanted.keys().cloned().collect(),
            wanted,
            inexact,
            aliases: Aliases::new(view, &entries),
            rows: Chunk::new(index, view.columns.iter().map(|c| &c.ty)),
            view: view.clone(),
            entries,
            stays: BTreeMap::new(),
        })
    }

    /// The AS OF at which the object is read, with its changes up to the committed frontier. `None`
    /// if the changes themselves are written.
    ///
    /// This is one millisecond before the last committed time. A convergent target may hold a row
    /// with the last committed time, and would not replace it by a row with the same time. Such
    /// keys are found because they appear as changes after the snapshot.
    pub fn reads_at(&self) -> Option<Timestamp> {
        (self.envelope == Envelope::Upsert).then_some(self.as_of)
    }

    /// Reads the snapshot no later than `time`. The committed frontier of a view with a refresh
    /// schedule lies in the future.
    pub fn read_no_later_than(&mut self, time: Timestamp) {
        self.as_of = self.as_of.min(time);
    }

    /// Takes in one row of the snapshot, or of the changes that follow.
    ///
    /// # Errors
    /// When it is not what was asked for.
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
                Decoded::Progress(_) => {
                    self.started = true;
                    return Ok(());
                }
                Decoded::Change(time) => (time, false),
                Decoded::KeyViolation(time) => (time, true),
            };
        if !self.started {
            return Err(StreamError::NoStart.into());
        }
        let at = self.rows.rows() - 1;
        let key = keys::correlation_key(&self.sink_id, &self.view, &self.rows, at);
        self.resolve_aliases(&key, at);
        self.resolve_inexact(&key, at);
        let Some(refused_last) = self.wanted.get(&key).filter(|_| time <= self.last) else {
            self.rows.pop();
            return Ok(());
        };
        self.missing.remove(&key);
        let is_violation =
            is_violation || (time == self.last && self.just_duplicated.contains(&key));
        let was_violation = self.stays.contains_key(&key);
        let stays = match time < self.last {
            true => None,
            // The target may hold a row with that time. Or one of several rows with the key was
            // deleted, and the stream does not show the row that remains.
            false if !refused_last || was_violation => Some(Stays::JustChanged),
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

    /// Selects a row that a repair names only by the normal form of its key.
    fn resolve_inexact(&mut self, key: &str, row: usize) {
        if !self.inexact.is_empty()
            && !self.wanted.contains_key(key)
            && let Some(normal) = normal_key(&self.view, keys::key(&self.view, &self.rows, row))
            && let Some(&at) = self.inexact.get(&normal)
        {
            let mut entry = self.entries[at].clone();
            self.missing.remove(&entry.key);
            (entry.id, entry.key) = (key.into(), key.into());
            self.entries.push(entry);
            self.wanted.insert(key.into(), false);
        }
    }

    /// The rows to write, once the whole snapshot is read, and which dead letters have none.
    ///
    /// # Errors
    /// When the stream had no beginning.
    pub fn finish(mut self) -> Result<Replayed, ReplayError> {
        if self.reads_at().is_some() && !self.started {
            return Err(StreamError::EndedBeforeStart.into());
        }
        let entries = std::mem::take(&mut self.entries);
        let chunks = match self.envelope {
            Envelope::Upsert => {
                self.delete_missing(&entries);
                self.one_row_per_key()
            }
            Envelope::Diff => {
                self.repeat_changes(&entries);
                vec![self.rows]
            }
        };
        let mut replayed = Replayed::new(self.index, entries, chunks, self.stays);
        replayed.add_aliases(self.aliases.found);
        Ok(replayed)
    }

    /// The last row of each key that does not stay, at the last committed time.
    fn one_row_per_key(&mut self) -> Vec<Chunk> {
        let mut rows = self.rows.empty_like();
        for row in 0..self.rows.rows() {
            let key = keys::correlation_key(&self.sink_id, &self.view, &self.rows, row);
            if !self.stays.contains_key(&key) {
                rows.push_from(&self.rows, row);
            }
        }
        let mut chunks = netting::net(&[Arc::new(rows)], &self.view.key);
        for (place, ordinal) in chunks.iter_mut().flat_map(|c| &mut c.ordinals).zip(0..) {
            *place = ordinal;
        }
        let times = chunks.iter_mut().flat_map(|c| &mut c.timestamps);
        times.for_each(|time| *time = self.last);
        chunks
    }

    /// Adds a delete for each key that the object does not have any more.
    fn delete_missing(&mut self, entries: &[Entry]) {
        for key in std::mem::take(&mut self.missing) {
            let Some(entry) = entries.iter().find(|entry| entry.key == key) else {
                continue;
            };
            let at = self.rows.rows();
            if let Err(stays) = self.push(entry, self.last, "delete") {
                self.stays.insert(key, stays);
            } else if keys::correlation_key(&self.sink_id, &self.view, &self.rows, at) != key {
                // The view has another key now, so the row that this would delete was never looked for.
                self.rows.pop();
                self.stays.insert(key, Stays::OtherColumns);
            } else {
                self.delete_old_spelling(entry);
            }
        }
    }

    /// Adds the changes as they were, in the order in which they happened.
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

    /// Makes a row from the values that were kept.
    fn push(&mut self, entry: &Entry, time: Timestamp, does: &str) -> Result<(), Stays> {
        let text = entry.text.as_ref().ok_or(Stays::NoValues)?;
        kept::push(&mut self.rows, &self.view, self.envelope, text, time, does)
    }
}
